"""What watches and directories have in common: a feed that runs in the client's loop."""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Sequence

from ..errors import RollcallError
from ..service import Change
from .feed import Feed


class Follower(ABC):
    """Follows a feed until it is closed, also in a forked child."""

    def __init__(self, feed: Feed) -> None:
        self.is_closed = False
        self._feed = feed
        self._task: asyncio.Task[None] | None = None

    @property
    def staleness(self) -> float | None:
        """The age of what it has received. None while a current node updates it."""
        return self._feed.staleness

    async def start(self) -> None:
        """Begins to follow, unless that has happened in this process. Runs in the client's loop."""
        if not (self._runs_here() or self.is_closed):
            self._task = asyncio.create_task(self._run())

    def close(self) -> None:
        """Ends it. Runs in the client's loop."""
        self.is_closed = True
        if self._task is not None and self._runs_here():
            self._task.cancel()

    def save(self) -> None:  # noqa: B027 - most followers have no file
        """Writes what must outlast the program. Any thread may call it."""

    async def flush(self) -> None:  # noqa: B027
        """Does as `save`, without blocking the caller's loop."""

    async def wait_for_room(self) -> None:  # noqa: B027 - most followers always have room
        """Delays the feed while the program reads more slowly than the registry changes."""

    @abstractmethod
    def receive(self, changes: Sequence[Change], point: str) -> None:
        """Gets changes, and the resume point after them. Without changes, nothing happened up to this point."""

    @abstractmethod
    def interrupted(self, error: RollcallError) -> None:
        """Learns why no changes arrive for now."""

    @abstractmethod
    async def _run(self) -> None:
        """Follows the feed."""

    def _runs_here(self) -> bool:
        # A forked child has a copy of its parent's task, which never runs.
        return self._task is not None and self._task.get_loop() is asyncio.get_running_loop()
