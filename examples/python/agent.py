"""An agent with an HTTP interface. It registers itself while it runs.

PORT=8080 python agent.py
"""

import os
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from urllib.parse import urlsplit

import uvicorn
from fastapi import FastAPI
from pydantic import BaseModel
from rollcall_client import AsyncClient, stop_on_sigterm

PORT = int(os.environ.get("PORT", "8080"))


class Task(BaseModel):
    text: str


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    stop_on_sigterm()
    async with (
        AsyncClient() as client,
        client.register(
            "word-counter",
            client.own_url(PORT),
            type="agent",
            capabilities=["count-words"],
            ttl=10,
            wait=False,
            on_state=tell,
        ),
    ):
        yield


def tell(state: str) -> None:
    print(f"word-counter is {state}", flush=True)


app = FastAPI(lifespan=lifespan)


@app.post("/tasks")
def count_words(task: Task) -> str:
    counts = Counter(task.text.lower().split()).most_common(3)
    return ", ".join(f"{word}: {count}" for word, count in counts)


if __name__ == "__main__":
    # It listens at the address that it registers.
    host = urlsplit(AsyncClient().own_url(PORT)).hostname or "127.0.0.1"
    uvicorn.run(app, host=host, port=PORT, log_level="warning")
