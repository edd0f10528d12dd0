"""Keeps the matching instances of a directory in memory."""

import asyncio
import random
from collections.abc import Sequence

from ..errors import DeadlineError, NobodyFitsError, RollcallError
from ..service import Change, Service
from . import fork
from .feed import Feed
from .follower import Follower
from .selection import Chooser, Strategy, selectable, server_of

REFUSED_PAUSE = 5.0
"""A refusal may end, such as that of an expired token. So a complete directory tries again."""


class Mirror(Follower):
    """The client's loop writes it, and any thread reads it."""

    def __init__(self, feed: Feed, any_status: bool) -> None:
        super().__init__(feed)
        self.error: RollcallError | None = None
        """Why no updates arrive now."""
        self._any_status = any_status
        self._services: dict[str, Service] = {}
        self._views: tuple[tuple[Service, ...], list[Service]] | None = None
        """All instances, sorted by id, and those to choose from. None after a change."""
        self._complete = asyncio.Event()
        self._answered = asyncio.Event()
        """Whether the feed has delivered data or an error in this process."""
        self._chooser = Chooser()

    async def open(self, timeout: float) -> None:
        """Waits for all matching instances."""
        await self._start_until(self._complete, timeout)
        if self.error is not None:
            self.close()
            raise self.error

    async def catch_up(self, timeout: float) -> None:
        """Waits in a forked child until the instances are up to date, or `error` says why they are not."""
        if not self._runs_here():
            self._answered = asyncio.Event()
            self._feed.forget_point()
        await self._start_until(self._answered, timeout)

    async def _start_until(self, event: asyncio.Event, timeout: float) -> None:
        await self.start()
        try:
            async with asyncio.timeout(timeout):
                await event.wait()
        except TimeoutError:
            self.error = self.error or DeadlineError(f"no node answers within {round(timeout, 2):g} s")

    def get(self, id: str) -> Service | None:
        """Returns the instance with this id."""
        return self._services.get(id)

    def views(self) -> tuple[tuple[Service, ...], list[Service]]:
        """Returns all instances, sorted by id, and those to choose from."""
        with fork.lock:
            if self._views is None:
                services = tuple(self._services[id] for id in sorted(self._services))
                self._views = services, selectable(services, self._any_status)
            return self._views

    def pick(self, strategy: Strategy) -> Service:
        """Chooses one instance."""
        services, candidates = self.views()
        if not candidates:
            found = f"none of the {len(services)} matching instances is active" if services else "no instance matches"
            raise NobodyFitsError(404, "nobody_fits", found)
        return self._chooser.choose(candidates, strategy)

    def pick_other(self, tried: Sequence[Service]) -> Service | None:
        """Chooses an instance that is not among these, if possible at another server. None if there is no other."""
        ids, servers = {service.id for service in tried}, {server_of(service) for service in tried}
        untried = [service for service in self.views()[0] if service.id not in ids]
        elsewhere = [service for service in untried if server_of(service) not in servers]
        others = selectable(elsewhere, self._any_status) or selectable(untried, self._any_status)
        return self._chooser.choose(others, "least_recently_failed") if others else None

    def report(self, service: Service, failed: bool) -> None:
        """Learns how a call to an instance ended."""
        (self._chooser.failed if failed else self._chooser.succeeded)(service)

    def receive(self, changes: Sequence[Change], point: str) -> None:
        """Applies changes."""
        for change in changes:
            if change.is_gone:
                self._services.pop(change.service.id, None)
            else:
                self._services[change.service.id] = change.service
        if changes:
            self._views = None
        self.error = None
        self._complete.set()
        self._answered.set()

    def interrupted(self, error: RollcallError) -> None:
        """Remembers why no updates arrive."""
        self.error = error
        self._answered.set()

    async def _run(self) -> None:
        while True:
            try:
                await self._feed.run(self)
            except RollcallError as error:
                self.interrupted(error)
                if not self._complete.is_set():
                    self._complete.set()
                    return
            await asyncio.sleep(REFUSED_PAUSE * random.uniform(0.5, 1))
