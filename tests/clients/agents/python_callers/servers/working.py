"""What the tool and the agent of each replica do with a word."""

import asyncio
from collections import Counter
from contextlib import suppress
from pathlib import Path

turns = Counter[str]()


async def work(port: int, word: str, conversation: str = "") -> str:
    """Says which replica has answered, and how many turns of the conversation it has seen."""
    print(f"began {word}.")
    if word.startswith("hang"):
        await asyncio.Event().wait()
    with suppress(FileNotFoundError):
        await asyncio.sleep(float(Path(f"slow-{port}").read_text()))  # noqa: ASYNC240 - a few bytes
    turns[conversation] += 1
    return f"{word} at {port} in turn {turns[conversation]}"
