"""Runs the agent of `agent.py`, and registers its card by the Python SDK, so that any client finds it."""

import argparse
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import uvicorn
from agent import app, card
from rollcall_client import AsyncClient, stop_on_sigterm
from starlette.applications import Starlette


def main() -> None:
    """Serves until SIGTERM."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--registry", default="http://127.0.0.1:7900", help="the URL of any node [%(default)s]")
    parser.add_argument("--pause", type=float, default=6.5, help="seconds for callers to move away [%(default)s]")
    options = parser.parse_args()
    node, _, tenant = options.registry.rstrip("/").partition("/ns/")
    listener = socket.create_server(("127.0.0.1", 0))
    url = f"http://127.0.0.1:{listener.getsockname()[1]}"
    own_card = card(url)

    @asynccontextmanager
    async def registered(_app: Starlette) -> AsyncIterator[None]:
        stop_on_sigterm(options.pause)
        async with (
            AsyncClient(node, tenant=tenant or None) as client,
            client.register(own_card.name, url, card=own_card, ttl=15) as me,
        ):
            print(f"registered: {options.registry}/a2a/agents/{me.id}/.well-known/agent-card.json", flush=True)
            yield
        print("deregistered", flush=True)

    uvicorn.Server(uvicorn.Config(app(own_card, registered), log_level="warning")).run(sockets=[listener])


if __name__ == "__main__":
    main()
