"""Follows the matching instances over many connections, and delivers each change once and in order."""

import asyncio
import json
import logging
import math
import random
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import aclosing
from dataclasses import replace
from time import monotonic
from typing import Any, NoReturn, Protocol

import httpx2

from ..arguments import Params
from ..errors import HistoryGoneError, RefusedError, RollcallError, UnavailableError
from ..service import GONE, Change, Service
from . import answers, fork
from .known import Known, SharingKnown
from .limits import EVENT_BYTES_MAX, too_large
from .nodes import Nodes
from .request import Request
from .staleness import Answer, Position, age, is_same_cluster, stale_since
from .tasks import discard
from .transport import first_cause

log = logging.getLogger("rollcall_client")

SILENCE_MAX = 10.0
"""A node sends something at least every 8 s. After this time, the connection is dead."""

TICK = 1.0
"""How often a feed counts silence, and at a stale node looks whether the probes have found a better one."""

PAUSE_MIN = 0.05
PAUSE_MAX = 5.0

VOLATILE = ("lease", "heartbeat", "status_since", "status_since_or_earlier", "phase", "phase_ends_at", "removed_at")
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

    def __init__(self, nodes: Nodes, filters: Params, after: str | None = None, *, is_short: bool = False) -> None:
        """`is_short` is for a directory. It asks for short events, so an instance that is gone may arrive in part."""
        self._nodes = nodes
        self._is_short = is_short
        self._filters = filters
        self._point = after
        """The point after the last delivered change. None until a snapshot is complete."""
        self._known = SharingKnown() if is_short else Known()
        """The delivered instances. It stays empty if the program began after a point."""
        self._began_after_point = after is not None
        self._endpoint = nodes.endpoints.given[0]
        """That of the last connection."""
        self._cluster: str | None = None
        """The cluster of the last connection, if its node named one."""
        self._reached: tuple[str | None, Position] | None = None
        """The cluster and position of what was delivered. Unlike the point, it outlasts a new snapshot."""
        self._stale_since: float | None = None
        """Of the last connection's node."""
        self.current_at: float | None = None
        """When the delivered instances last were known to be current."""
        self.token: str | None = None
        """The token with which they were read."""
        self._stream_token: str | None = None
        self._is_current = False
        self._delivered_at = -math.inf
        self._silence = 0.0

    @property
    def staleness(self) -> float | None:
        """The age of the delivered instances in seconds. None while a current node updates them."""
        return None if self._is_current else age(self.current_at)

    def forget_point(self) -> None:
        """Lets the next connection begin with a snapshot, and deliver all differences at once."""
        self._point, self._is_current = None, False

    async def run(self, receiver: Receiver) -> None:
        """Delivers changes until a node refuses the search, or the nodes no longer keep what the feed needs."""
        pause = PAUSE_MIN
        while True:
            before, began, wait = self._point, monotonic(), 0.0
            error: RollcallError | None = None
            try:
                await self._follow(receiver)
            except _LostError as lost:
                self._nodes.avoid(self._endpoint)
                error = UnavailableError(f"the connection to {self._endpoint} is lost: {lost}")
            except HistoryGoneError:
                if self._began_after_point or self._point is None:
                    raise
                self._point = None
                continue
            except RollcallError as refusal:
                if not answers.is_transient(refusal):
                    raise
                error, wait = refusal, answers.retry_after(refusal)
            if error is not None:
                log.debug("a watch is interrupted: %s", error)
                receiver.interrupted(error)
            if self._point != before or self._delivered_at > began + PAUSE_MAX:
                pause = PAUSE_MIN
            # Random, so that the watchers of a dead node do not reach the next one all at once.
            await asyncio.sleep(max(random.uniform(0, pause), wait))
            pause = min(pause * 2, PAUSE_MAX)

    async def _follow(self, receiver: Receiver) -> None:
        """Reads from the best node until it ends the stream, as nodes without a leader do from time to time."""
        stream: Answer | None = await self._nodes.find(self._request())
        while stream is not None:
            async with aclosing(stream.response):
                stream = await self._stay(stream, receiver)

    async def _stay(self, stream: Answer, receiver: Receiver) -> Answer | None:
        """Reads one stream until it ends, or until that of a better node is open. Returns that one."""
        if self._reached is not None and self._endpoint is not stream.endpoint:
            log.info("a watch continues at %s", stream.endpoint)
        self._endpoint, self._stale_since, self._silence = stream.endpoint, stream.stale_since, 0.0
        work = self._read(stream, receiver), self._open_better(stream), self._count_silence()
        tasks: set[asyncio.Task[Answer | None]] = {asyncio.create_task(each) for each in work}
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            tasks.remove(first := done.pop())
            return first.result()
        finally:
            self._is_current = False
            await discard(tasks)

    async def _read(self, stream: Answer, receiver: Receiver) -> None:
        self._check_cluster(stream.cluster)
        self._stream_token = stream.response.request.headers.get("Authorization", "").removeprefix("Bearer ") or None
        if self._point is None and "rollcall-epoch" in stream.response.headers:
            # This saves reading a snapshot that its last event would rule out.
            self._check_not_behind(stream.position)
        events = aiter(httpx2.EventSource(stream.response, max_event_size=EVENT_BYTES_MAX))
        snapshot = self._known.successor()
        resumed, has_delivered = self._point, False
        while (event := await self._next(events)) is not None:
            if event.event == "snapshot":
                snapshot.put(event_data(event))
            elif event.event in ("synced", "change", "bookmark"):
                self._check_epoch(event.id)
                if not _is_repeated(event, resumed):
                    await self._deliver(event, snapshot, receiver)
                    has_delivered = True
                # At a bookmark, no snapshot is under way.
                if event.event == "bookmark" and self._nodes.endpoints.has_left(stream.endpoint):
                    return
            elif event.event == "members":
                self._nodes.learn(stream.endpoint, event.data)
            elif event.event == "resync":
                raise _LostError("this client read too slowly")
            self._silence = 0.0
        if not has_delivered:
            raise _LostError("the node ended it")

    async def _next(self, events: AsyncIterator[httpx2.ServerSentEvent]) -> httpx2.ServerSentEvent | None:
        try:
            return await anext(events, None)
        except httpx2.SSEError as error:
            # The media type is checked already, so only the size is left. A new stream would bring the same event.
            self._nodes.avoid(self._endpoint)
            detail = too_large(f"an event from {self._endpoint}", EVENT_BYTES_MAX)
            raise RefusedError(200, answers.NOT_FROM_NODE, detail) from error
        except httpx2.TransportError as error:
            raise _LostError(first_cause(error)) from error

    async def _deliver(self, event: httpx2.ServerSentEvent, snapshot: Known, receiver: Receiver) -> None:
        position = _position(event.id)
        self._check_not_behind(position)
        if event.event == "bookmark":
            was_stale = self._stale_since is not None
            self._stale_since = stale_since(event_data(event).get("staleness_ms"))
            # A stream that was current all along must not hide that another node is stale.
            if was_stale and self._stale_since is None:
                self._nodes.staleness.note(self._endpoint.url, None)
        # The wait for the program is no silence of the node.
        self._silence = -math.inf
        await receiver.wait_for_room()
        with fork.lock:
            receiver.receive(self._changes(event, snapshot), event.id)
            self._point, self._reached, self._delivered_at = event.id, (self._cluster, position), monotonic()
            self.current_at, self._is_current = self._stale_since or monotonic(), self._stale_since is None
            self.token = self._stream_token

    async def _open_better(self, stream: Answer) -> Answer:
        while True:
            await asyncio.sleep(TICK)
            if self._stale_since is None or self._point is None:
                continue
            own = replace(stream, position=_position(self._point), is_current=False, stale_since=self._stale_since)
            if better := await self._nodes.find_better(self._request(), own):
                return better
            self._nodes.staleness.note(self._endpoint.url, self._stale_since)

    async def _count_silence(self) -> NoReturn:
        """Counts ticks instead of reading a clock, so that a pause of this process is only one of them."""
        while self._silence <= SILENCE_MAX:
            await asyncio.sleep(TICK)
            self._silence += TICK
        raise _LostError(f"the node sent nothing for {SILENCE_MAX:g} s")

    def _check_not_behind(self, position: Position) -> None:
        """Only a current node may lead back to an earlier epoch, and none to an earlier revision of the same."""
        if self._reached is None:
            # Before the first delivery, only a cache file gives a time.
            if self._stale_since is not None and self.current_at is not None and self._stale_since < self.current_at:
                raise _LostError("the node has an older state than the cache file")
            return
        cluster, reached = self._reached
        is_behind = is_same_cluster(cluster, self._cluster) and position < reached
        if is_behind and (position[0] == reached[0] or self._stale_since is not None):
            raise _LostError("the node has an older state than this client")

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
        if self._is_short:
            headers["Rollcall-Events"] = "short"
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
            resumes_in=self._point and self._cluster,
        )

    def _changes(self, event: httpx2.ServerSentEvent, snapshot: Known) -> list[Change]:
        """Returns what an event changes, and remembers it."""
        if event.event == "synced":
            known = None if self._reached is None else self._known.services
            changes = list(_differences(known, snapshot.services))
            self._known = snapshot
            # A watch that continues before the last of these changes would miss some, so only the last has a point.
            return [*changes[:-1], *(replace(change, resume_point=event.id) for change in changes[-1:])]
        if event.event == "bookmark":
            return []
        data = event_data(event)
        kind = data["update_type"]
        if self._began_after_point:
            return [Change(kind, Service.from_raw(data["service"]), event.id)]
        return [Change(kind, self._known.remove(data) if kind in GONE else self._known.put(data), event.id)]


def event_data(event: httpx2.ServerSentEvent) -> Any:
    """Parses the content of an event."""
    try:
        return json.loads(event.data)
    except (ValueError, RecursionError) as error:
        raise _LostError("an event is not JSON") from error


def _position(point: str) -> Position:
    epoch, _, revision = point.partition("-")
    if not (epoch.isdecimal() and revision.isdecimal()):
        raise _LostError("an event has no resume point")
    return int(epoch), int(revision)


def _is_repeated(event: httpx2.ServerSentEvent, resumed: str | None) -> bool:
    """Whether the last stream delivered this event while the present one was being opened."""
    if resumed is None or event.event == "synced":
        return False
    return _position(event.id) < _position(resumed) or (event.event, event.id) == ("change", resumed)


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
