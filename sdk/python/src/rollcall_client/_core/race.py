"""Connects to several nodes if the first is slow, but sends a request to only one at a time.

A slow node and a vanished one look alike. So after a head start the client also connects to the next, and the first
connection that is ready gets the request.
"""

import asyncio
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from typing import Any

from .staleness import Answer
from .tasks import discard
from .transport import Gate

HEAD_START = 1.0
"""Nodes share a network, and a vanished one must not use up the whole time of a request."""


@dataclass(frozen=True)
class _Entry:
    task: asyncio.Task[Answer]
    connected: asyncio.Future[None]
    may_send: asyncio.Event


class Race:
    """The attempts of one request that have not been sent yet."""

    def __init__(self) -> None:
        self._entries: dict[str, _Entry] = {}

    @property
    def endpoints(self) -> tuple[str, ...]:
        """Where the client still connects."""
        return tuple(self._entries)

    def enter(self, endpoint: str, attempt: Callable[[Gate], Coroutine[Any, Any, Answer]]) -> None:
        """Begins an attempt, unless that of an earlier round still connects."""
        if endpoint in self._entries:
            return
        connected: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        may_send = asyncio.Event()

        async def gate() -> None:
            if not connected.done():
                connected.set_result(None)
            await may_send.wait()

        self._entries[endpoint] = _Entry(asyncio.create_task(attempt(gate)), connected, may_send)

    async def ready(self, timeout: float) -> str | None:
        """Waits for an attempt that has a connection or has failed, and returns its endpoint."""
        entries = self._entries.items()
        events: list[asyncio.Future[Any]] = [each for _, entry in entries for each in (entry.task, entry.connected)]
        await asyncio.wait(events, timeout=min(timeout, HEAD_START), return_when=asyncio.FIRST_COMPLETED)
        return next((endpoint for endpoint, entry in entries if entry.task.done() or entry.connected.done()), None)

    async def finish(self, endpoint: str) -> Answer:
        """Lets this attempt send the request, and returns its outcome."""
        entry = self._entries[endpoint]
        entry.may_send.set()
        await asyncio.wait([entry.task])
        return self._entries.pop(endpoint).task.result()

    async def aclose(self) -> None:
        """Ends the other attempts."""
        await discard(entry.task for entry in self._entries.values())
