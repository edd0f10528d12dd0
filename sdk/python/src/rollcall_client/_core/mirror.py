"""Keeps the matching instances of a directory in memory."""

import asyncio
import random
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from ..arguments import Params
from ..errors import DeadlineError, NobodyFitsError, RollcallError
from ..service import Change, Service
from . import fork
from .avoidance import Avoidance
from .balancing import Balancer
from .feed import Feed
from .follower import Follower
from .nodes import Nodes
from .outline import outline
from .recent import Recent
from .replicas import Followed
from .selection import Chooser, Strategy, offered, selectable, server_of, tiers
from .urls import base_url
from .wire import POLL_PAUSE

REFUSED_PAUSE = 5.0
"""A refusal may end, such as that of an expired token. So a complete directory tries again."""

Fits = Callable[[Service], bool]


class Views(NamedTuple):
    """One state of a directory. Each list is sorted by id."""

    all: tuple[Service, ...]
    offered: list[Service]
    """Those that may get calls."""
    selectable: list[Service]
    """Those that get them while nothing fails."""


class Mirror(Follower):
    """The client's loop writes it, and any thread reads it."""

    def __init__(self, nodes: Nodes, filters: Params, followed: Followed | None) -> None:
        super().__init__(Feed(nodes, filters, is_short=True))
        self.error: RollcallError | None = None
        """Why no updates arrive now."""
        self.avoidance = Avoidance()
        self.balancer = Balancer()
        self.is_searching = "task" in dict(filters)
        """Whether it still lacks the match for its task. Until `follow`, its feed must not start."""
        self.is_starting = False
        """Whether the first attempt to open it in the background is under way."""
        is_named = followed is None and not self.is_searching
        self.names = {text.lower() for name, text in filters if name == "name" and is_named}
        """The names by which the program opened it."""
        self._nodes = nodes
        self._filters = filters
        self._fill: Callable[[], Coroutine[Any, Any, None]] | None = None
        """What opens it in the background. None if the program waits for that."""
        self._filling: asyncio.Task[None] | None = None
        self._addresses: Recent[Service] | None = None
        self._chooser = Chooser()
        self._followed = followed
        self._any_status = "status" in dict(filters)
        self._services: dict[str, Service] = {}
        self._left_out: set[str] = set()
        """The ids of the instances that `followed` does not admit."""
        self._views: Views | None = None
        """None after a change."""
        self._complete = asyncio.Event()
        self._answered = asyncio.Event()
        """Whether the feed has delivered data or an error in this process."""

    def follow(self, filters: Params, followed: Followed | None) -> None:
        """Ends the search for its task."""
        with fork.lock:
            self._filters, self._followed, self._feed = filters, followed, Feed(self._nodes, filters, is_short=True)
            self.is_searching, self.error = False, None
            self._answered.clear()

    async def open(self, timeout: float) -> None:
        """Waits for all matching instances. In the background, the first error ends the wait, but not the feed."""
        await self._start_until(self._answered if self._fill else self._complete, timeout)
        if self.error is not None:
            raise self.error

    def open_later(self, fill: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Lets `fill` open it in the background. It runs again in a child that is forked before it has ended."""
        self._fill, self.is_starting = fill, True
        self._filling = asyncio.create_task(fill())

    async def catch_up(self, timeout: float) -> None:
        """Waits in a forked child until the instances are up to date, or `error` says why they are not."""
        is_filling = self._filling is not None and not self._filling.done()
        if not (self._runs_here() or self._fills_here()):
            self._answered = asyncio.Event()
            self._feed.forget_point()
            if self._fill and is_filling:
                self.open_later(self._fill)
        if not is_filling:
            await self._start_until(self._answered, timeout)
        while self.is_starting:  # noqa: ASYNC110 - programs' threads read it too, so it is no event
            await asyncio.sleep(POLL_PAUSE)

    def close(self) -> None:
        """Also ends the attempts to open it."""
        super().close()
        self.is_starting = False
        if self._filling is not None and self._fills_here():
            self._filling.cancel()

    def _fills_here(self) -> bool:
        return self._filling is not None and self._filling.get_loop() is asyncio.get_running_loop()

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
        """Outlines of the instances since the first call, by name and by the prefix of their URL. For transports."""
        with fork.lock:
            if self._addresses is None:
                self._addresses = Recent()
                self._replace(self.views().all)
            return self._addresses

    def has_had(self, name: str) -> bool:
        """Whether one of `addresses` has this name, in lower case."""
        return self.addresses().get(f"name {name}") is not None

    def views(self) -> Views:
        """Returns the present state."""
        with fork.lock:
            if self._views is None:
                services = tuple(self._services[id] for id in sorted(self._services))
                self._views = Views(
                    services, offered(services, self._any_status), selectable(services, self._any_status)
                )
            return self._views

    def pick(self, strategy: Strategy, fits: Fits | None) -> Service:
        """Chooses an instance for the program. Only one strategy heeds failures, and only within the best status."""
        services = self.views().selectable
        if strategy == "least_recently_failed" and self.avoidance.recent():
            ranked = tiers(self._untried((), fits), self._any_status)
            services = self.avoidance.candidates(ranked[0] if ranked else (), self._any_status, is_retry=False)
            return self._choose_unavoided(services, strategy)
        if fits is not None:
            services = selectable(self._untried((), fits), self._any_status)
        return self._choose(services, strategy)

    def pick_for_call(self, strategy: Strategy | None, tried: Sequence[Service], fits: Fits | None = None) -> Service:
        """Chooses one of the `candidates`."""
        candidates = self.candidates(tried, fits)
        if strategy is None and candidates and not self.avoidance.has_failed(*candidates):
            return self.balancer.choose(candidates)
        return self._choose_unavoided(candidates, strategy or "least_recently_failed")

    def candidates(self, tried: Sequence[Service], fits: Fits | None) -> list[Service]:
        """The instances for the next attempt of a call. Here a failure outweighs status and strategy."""
        best = self.views().selectable
        if not tried and not self.avoidance.recent() and (fits is None or all(map(fits, best))):
            return best
        left, servers = self._untried(tried, fits), set(map(server_of, tried))
        if tried:
            left = [service for service in left if server_of(service) not in servers] or left
        return self.avoidance.candidates(left, self._any_status, is_retry=bool(tried))

    def _untried(self, tried: Sequence[Service], fits: Fits | None) -> list[Service]:
        """The offered instances that fit and were not tried."""
        ids, services = {(service.id, service.url) for service in tried}, list(filter(fits, self.views().all))
        return [service for service in offered(services, self._any_status) if (service.id, service.url) not in ids]

    def _choose_unavoided(self, candidates: list[Service], strategy: Strategy) -> Service:
        # Broken instances displace each other from the avoided half. By turns, load or weight, they get all calls.
        if self.avoidance.has_failed(*candidates):
            return random.choice(candidates)
        return self._choose(candidates, strategy)

    def _choose(self, candidates: Sequence[Service], strategy: Strategy) -> Service:
        if candidates:
            return self._chooser.choose(candidates, strategy)
        raise self.why_empty()

    def why_empty(self) -> NobodyFitsError:
        """The error for a pick or a call that finds no instance."""
        if self.is_searching or (self.is_starting and not self._services):
            reason = self.error or "no node has answered yet"
            return NobodyFitsError(404, "nobody_fits", f"the directory is not filled yet: {reason}")
        services, serving, _ = self.views()
        fault = "is left: they are excluded, or their URLs have another scheme" if serving else "is active"
        found = f"none of the {len(services)} matching instances {fault}" if services else "no instance matches"
        if self._left_out and not serving:
            found += (
                f"; {len(self._left_out)} of the same name cannot stand in for the search result, because their"
                " provider, skills or release differ (open the directory again for a new search)"
            )
        outage = f", and the directory gets no updates: {self.error}" if self.error else ""
        return NobodyFitsError(404, "nobody_fits", found + outage)

    def receive(self, changes: Sequence[Change], point: str) -> None:
        """Applies changes."""
        for change in changes:
            known = self._services.pop(change.service.id, None)
            self._left_out.discard(change.service.id)
            if not change.is_gone:
                self._add(change.service, known)
            elif known and change.kind == "left":
                # This is all that a directory with a filter for the status sees of a drain.
                self._keep_address(replace(known, status="maintenance"))
        if changes:
            self._views = None
        self.error = None
        self._complete.set()
        self._answered.set()

    def interrupted(self, error: RollcallError) -> None:
        """Remembers why no updates arrive."""
        self.error = error
        self._answered.set()

    def _add(self, service: Service, before: Service | None = None) -> None:
        if self._followed is None or self._followed.admits(service, before):
            self._services[service.id] = service
            self._keep_address(service)
        else:
            self._left_out.add(service.id)

    def _keep_address(self, service: Service) -> None:
        if self._addresses is not None and (base := base_url(service.url)):
            kept = outline(service)
            self._addresses.put(base.prefix, kept)
            self._addresses.put(f"name {service.name.lower()}", kept)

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
                if not (self._complete.is_set() or self._fill):
                    self._complete.set()
                    return
            await asyncio.sleep(REFUSED_PAUSE * random.uniform(0.5, 1))
