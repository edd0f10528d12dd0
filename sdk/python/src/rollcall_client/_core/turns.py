"""Limits how many requests of a client are under way.

Each needs a connection, and opening hundreds at once takes longer than sending all requests through a few.
"""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager
from typing import Literal, get_args

from ..errors import DeadlineError

Lane = Literal["calls", "other_routes", "registrations", "heartbeats", "streams"]
"""A request waits only behind those of its own lane. A stream needs its turn only until it is open."""

REQUESTS_MAX = 20
"""For each lane. More only cost processor time, because httpx2 looks at every connection for each request."""

CONNECTIONS_KEPT = REQUESTS_MAX * len(get_args(Lane))


class Turns:
    """Belongs to the client's loop."""

    def __init__(self) -> None:
        self._lanes = {lane: asyncio.Semaphore(REQUESTS_MAX) for lane in get_args(Lane)}

    @asynccontextmanager
    async def take(self, lane: Lane, timeout: float) -> AsyncGenerator[None]:
        """Waits for a turn, in the order of arrival."""
        try:
            async with asyncio.timeout(timeout):
                await self._lanes[lane].acquire()
        except TimeoutError:
            reason = f"the request was not sent within {round(timeout, 2):g} s"
            raise DeadlineError(f"{reason}: earlier calls of this client still wait for their answers") from None
        try:
            yield
        finally:
            self._lanes[lane].release()
