"""Follows the matching instances over many connections, and delivers each change once and in order."""

import asyncio
import json
import logging
import random
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, NoReturn, Protocol

import httpx2

from ..arguments import Params
from ..errors import HistoryGoneError, RollcallError, UnavailableError
from ..service import Change, Service
from . import answers, fork, granting_cluster
from .nodes import Nodes, Request
from .transport import first_cause

log = logging.getLogger("rollcall_client")

SILENCE_MAX = 30.0
"""A node sends something at least every 8 s. After this time, the connection is dead."""

EVENT_BYTES_MAX = 4 << 20
"""The largest event that a node sends: a registration and its metadata, with every character escaped."""

PAUSE_MIN = 0.05
PAUSE_MAX = 5.0

VOLATILE = ("lease", "heartbeat", "status_since", "status_since_or_earlier", "removed_at")
"""Heartbeats change these members, or nodes know them more or less exactly. They cause no event."""


class Receiver(Protocol):
    """What gets the changes: see `follower`."""

    async def wait_for_room(self) -> None: ...
    def receive(self, changes: Sequence[Change], point: str) -> None: ...
    def interrupted(self, error: RollcallError) -> None: ...


class _LostError(Exception):
    """The connection delivers no more changes, but another one can."""


class Feed:
    """Remembers what it has delivered, so that it can continue at any node, and in a forked child."""

    def __init__(self, nodes: Nodes, filters: Params, after: str | None = None) -> None:
        self._nodes = nodes
        self._filters = filters
        self._point = after
        """The point after the last delivered change. None until a snapshot is complete."""
        self._known: dict[str, Service] | None = None
        """The delivered instances. None before the first snapshot, and if the program began after a point."""
        self._began_after_point = after is not None
        self._endpoint = ""
        self._cluster: str | None = None
        """The cluster of the last connection, if its node named one."""

    def forget_point(self) -> None:
        """Lets the next connection begin with a snapshot, and deliver all differences at once."""
        self._point = None

    async def run(self, receiver: Receiver) -> None:
        """Delivers changes until a node refuses the search, or the nodes no longer keep what the feed needs."""
        pause = PAUSE_MIN
        while True:
            before, wait = self._point, 0.0
            try:
                await self._follow(receiver)
            except _LostError as lost:
                self._nodes.avoid(self._endpoint)
                error: RollcallError = UnavailableError(f"the connection to {self._endpoint} is lost: {lost}")
            except HistoryGoneError:
                if self._began_after_point or self._point is None:
                    raise
                self._point = None
                continue
            except RollcallError as refusal:
                if not answers.is_transient(refusal):
                    raise
                error, wait = refusal, answers.retry_after(refusal)
            log.debug("a watch is interrupted: %s", error)
            receiver.interrupted(error)
            if self._point != before:
                pause = PAUSE_MIN
            # Random, so that the watchers of a dead node do not reach the next one all at once.
            await asyncio.sleep(max(random.uniform(0, pause), wait))
            pause = min(pause * 2, PAUSE_MAX)

    async def _follow(self, receiver: Receiver) -> NoReturn:
        """Reads from one node until the connection ends."""
        endpoint, response = await self._nodes.find(self._request())
        if self._endpoint not in ("", endpoint):
            log.info("a watch continues at %s", endpoint)
        self._endpoint = endpoint
        events = aiter(httpx2.EventSource(response, max_event_size=EVENT_BYTES_MAX))
        snapshot: dict[str, Service] = {}
        try:
            self._check_cluster(response.headers.get(granting_cluster.HEADER))
            while True:
                event = await _next(events)
                if event.event == "snapshot":
                    service = Service.from_raw(event_data(event)["service"])
                    snapshot[service.id] = service
                elif event.event in ("synced", "change", "bookmark"):
                    self._check_epoch(event.id)
                    await receiver.wait_for_room()
                    with fork.lock:
                        receiver.receive(self._changes(event, snapshot), event.id)
                        self._point = event.id
                elif event.event == "resync":
                    raise _LostError("this client read too slowly")
        finally:
            await response.aclose()

    def _check_cluster(self, cluster: str | None) -> None:
        """In another cluster, the same revision means another change."""
        last, self._cluster = self._cluster, cluster or self._cluster
        if None not in (self._point, last) and last != self._cluster:
            raise HistoryGoneError(410, "revision_compacted", "the endpoint leads to another cluster")

    def _check_epoch(self, point: str) -> None:
        """After a restore of the registry, the same revision means another change."""
        if self._point is not None and self._point.partition("-")[0] != point.partition("-")[0]:
            raise HistoryGoneError(410, "revision_compacted", "the registry was restored from a backup")

    def _request(self) -> Request:
        headers = {"Accept": "text/event-stream"}
        if self._point is not None:
            headers["Last-Event-ID"] = self._point
        return Request(
            "GET",
            "/api/services/watch",
            self._filters,
            headers=headers,
            can_repeat=True,
            after_own_writes=self._point is None,
            is_stream=True,
            lane="streams",
        )

    def _changes(self, event: httpx2.ServerSentEvent, snapshot: dict[str, Service]) -> list[Change]:
        """Returns what an event changes, and remembers it."""
        if event.event == "synced":
            changes = list(_differences(self._known, snapshot))
            self._known = snapshot
            # A watch that continues before the last of these changes would miss some, so only the last has a point.
            return [*changes[:-1], *(replace(change, resume_point=event.id) for change in changes[-1:])]
        if event.event == "bookmark":
            return []
        data = event_data(event)
        change = Change(data["update_type"], Service.from_raw(data["service"]), event.id)
        if self._known is not None:
            if change.is_gone:
                self._known.pop(change.service.id, None)
            else:
                self._known[change.service.id] = change.service
        return [change]


def event_data(event: httpx2.ServerSentEvent) -> Any:
    """Parses the content of an event."""
    try:
        return json.loads(event.data)
    except ValueError as error:
        raise _LostError("an event is not JSON") from error


async def _next(events: AsyncIterator[httpx2.ServerSentEvent]) -> httpx2.ServerSentEvent:
    try:
        async with asyncio.timeout(SILENCE_MAX):
            return await anext(events)
    except StopAsyncIteration:
        raise _LostError("the node ended it") from None
    except TimeoutError:
        raise _LostError(f"the node sent nothing for {SILENCE_MAX:g} s") from None
    except httpx2.TransportError as error:
        raise _LostError(first_cause(error)) from error


def _differences(known: Mapping[str, Service] | None, present: Mapping[str, Service]) -> Iterator[Change]:
    """Compares a new snapshot with the delivered instances."""
    if known is None:
        yield from (Change("present", service, None) for service in present.values())
        return
    for id, service in known.items():
        if id not in present:
            yield Change("left", service, None)
    for id, service in present.items():
        if id not in known:
            yield Change("registered", service, None)
        elif _content(service) != _content(known[id]):
            yield Change("updated", service, None)


def _content(service: Service) -> dict[str, Any]:
    """What a watcher sees of an instance. Heartbeats change more, and cause no event."""
    return {name: value for name, value in service.raw.items() if name not in VOLATILE}
