"""Holds the changes of a watch until the program takes them."""

import asyncio
from collections import deque
from collections.abc import Sequence

from ..errors import RollcallError
from ..service import Change
from . import fork
from .feed import Feed
from .follower import Follower

ROOM = 1000
"""With more waiting changes, the watch stops reading. The cluster keeps the later ones until the program is ready."""


class Inbox(Follower):
    """The program takes changes in its own thread, so a program that stops waiting loses none."""

    def __init__(self, feed: Feed, point: str | None) -> None:
        super().__init__(feed)
        self.point = point
        """The resume point after the last change that the program took."""
        self._waiting: deque[tuple[Change | None, str | None]] = deque()
        """Changes, and the points after them. An entry without a change only moves the point."""
        self._error: RollcallError | None = None
        self._moved = asyncio.Event()

    def take(self) -> Change | None:
        """Returns the next change. None if the program must wait for it."""
        fork.notice()
        with fork.lock:
            while self._waiting:
                change, self.point = self._waiting.popleft()
                if change is not None:
                    return change
        if self._error is not None:
            self.is_closed = True
            raise self._error
        return None

    async def wait(self) -> None:
        """Waits until there is something to take. Runs in the client's loop."""
        if not self._runs_here():
            self._moved = asyncio.Event()
            await self.start()
        # The program has taken everything, so there is room.
        self._moved.set()
        while not (self._waiting or self._error or self.is_closed):
            self._moved.clear()
            await self._moved.wait()

    def close(self) -> None:
        """Also ends the loop that reads the watch."""
        super().close()
        self._moved.set()

    async def wait_for_room(self) -> None:
        """Waits until the program has taken all changes."""
        while len(self._waiting) >= ROOM:
            self._moved.clear()
            await self._moved.wait()

    def receive(self, changes: Sequence[Change], point: str) -> None:
        """Keeps changes for the program."""
        if changes:
            self._waiting.extend((change, change.resume_point) for change in changes)
        else:
            if self._waiting and self._waiting[-1][0] is None:
                self._waiting.pop()
            self._waiting.append((None, point))
        self._moved.set()

    def interrupted(self, error: RollcallError) -> None:
        """The program need not know, because no change is lost."""

    async def _run(self) -> None:
        try:
            await self._feed.run(self)
        except RollcallError as error:
            self._error = error
            self._moved.set()
