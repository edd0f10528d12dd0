"""Keeps the matching instances of a directory in memory."""

import asyncio
import random
from collections.abc import Callable, Sequence

from ..arguments import Params
from ..errors import DeadlineError, NobodyFitsError, RollcallError
from ..service import Change, Service
from . import fork
from .feed import Feed
from .follower import Follower
from .nodes import Nodes
from .recent import Recent
from .replicas import is_replica
from .selection import Chooser, Strategy, selectable, server_of
from .urls import base_url

REFUSED_PAUSE = 5.0
"""A refusal may end, such as that of an expired token. So a complete directory tries again."""


class Mirror(Follower):
    """The client's loop writes it, and any thread reads it."""

    def __init__(self, nodes: Nodes, filters: Params, result: Service | None) -> None:
        super().__init__(Feed(nodes, filters))
        self.error: RollcallError | None = None
        """Why no updates arrive now."""
        self.chooser = Chooser()
        self.names = {text.lower() for name, text in filters if name == "name" and result is None}
        """The names by which the program opened it."""
        self.sessions: Recent[Service] = Recent()
        """The instance of each MCP session."""
        self._addresses: Recent[Service] | None = None
        self._result = result
        self._any_status = "status" in dict(filters)
        self._services: dict[str, Service] = {}
        self._views: tuple[tuple[Service, ...], list[Service]] | None = None
        """All instances, sorted by id, and those to choose from. None after a change."""
        self._complete = asyncio.Event()
        self._answered = asyncio.Event()
        """Whether the feed has delivered data or an error in this process."""

    async def open(self, timeout: float) -> None:
        """Waits for all matching instances."""
        await self._start_until(self._complete, timeout)
        if self.error is not None:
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
        with fork.lock:
            return self._services.get(id)

    def addresses(self) -> Recent[Service]:
        """The instances since the first call, by name and by the prefix of their URL. Only transports need them."""
        with fork.lock:
            if self._addresses is None:
                self._addresses = Recent()
                self._replace(self.views()[0])
            return self._addresses

    def has_had(self, name: str) -> bool:
        """Whether one of `addresses` has this name, in lower case."""
        return self.addresses().get(f"name {name}") is not None

    def views(self) -> tuple[tuple[Service, ...], list[Service]]:
        """Returns all instances, sorted by id, and those to choose from."""
        with fork.lock:
            if self._views is None:
                services = tuple(self._services[id] for id in sorted(self._services))
                self._views = services, selectable(services, self._any_status)
            return self._views

    def pick(
        self,
        strategy: Strategy,
        tried: Sequence[Service] = (),
        fits: Callable[[Service], bool] | None = None,
        *,
        for_call: bool = True,
    ) -> Service:
        """Chooses an instance that fits and was not tried, if possible at another server.

        For a call, a failure outweighs status and strategy.
        """
        services, candidates = self.views()
        if candidates and not tried and not self.chooser.avoids_any and (fits is None or all(map(fits, candidates))):
            return self.chooser.choose(candidates, strategy)
        ids, servers = {(service.id, service.url) for service in tried}, {server_of(service) for service in tried}
        offered = (service for service in services if self._any_status or service.status in ("active", "degraded"))
        left = [
            service for service in offered if (service.id, service.url) not in ids and (fits is None or fits(service))
        ]
        if not left:
            fault = "is left: they are excluded, or their URLs have another scheme" if candidates else "is active"
            found = f"none of the {len(services)} matching instances {fault}" if services else "no instance matches"
            outage = f", and the directory gets no updates: {self.error}" if self.error else ""
            raise NobodyFitsError(404, "nobody_fits", found + outage)
        if tried:
            left = [service for service in left if server_of(service) not in servers] or left
        if for_call:
            left = self.chooser.least_recently_failed(left)
        left = selectable(left, self._any_status)
        if strategy == "least_recently_failed":
            left = self.chooser.least_recently_failed(left)
        return self.chooser.choose(left, strategy)

    def receive(self, changes: Sequence[Change], point: str) -> None:
        """Applies changes."""
        for change in changes:
            self._services.pop(change.service.id, None)
            if not change.is_gone:
                self._add(change.service)
        if changes:
            self._views = None
        self.error = None
        self._complete.set()
        self._answered.set()

    def interrupted(self, error: RollcallError) -> None:
        """Remembers why no updates arrive."""
        self.error = error
        self._answered.set()

    def _add(self, service: Service) -> None:
        if self._result is None or is_replica(service, self._result):
            self._services[service.id] = service
            if self._addresses is not None and (base := base_url(service.url)):
                self._addresses.put(base.prefix, service)
                self._addresses.put(f"name {service.name.lower()}", service)

    def _replace(self, services: Sequence[Service]) -> None:
        self._services, self._views = {}, None
        for service in services:
            self._add(service)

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
