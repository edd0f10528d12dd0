"""Waits for a slow node without waiting for one that is gone (rules 6 and 8).

Both look alike. So after a head start the client also connects to the next, and the first connection that is ready
gets the request. If the request may be repeated and its answer is overdue, the next one gets it too. A lookup goes
on sooner: see `hedging`.
"""

import asyncio
import math
from collections.abc import Callable, Coroutine
from contextlib import suppress
from dataclasses import dataclass
from time import monotonic
from typing import Any

from .endpoints import Endpoint, Endpoints
from .hedging import WAIT_MIN, Hedging
from .request import Request
from .staleness import Answer
from .tasks import discard
from .transport import Gate

HEAD_START = 1.0
"""Nodes share a network, and a vanished one must not use up the whole time of a request."""

SHORT_HEAD_START = 0.25
"""Between the addresses of one name, and for learned endpoints."""

WATCH_SHARE_MAX = 2.0
"""A watch notices a frozen node after 10 s, may ask it once more, and must have left it after 15 s (P19)."""

HEDGE_CHECK = 0.1
"""How often a lookup asks again whether it may go on. Other lookups change the answer meanwhile."""


class Round:
    """One attempt at each endpoint. The endpoints can change meanwhile, as when a name has more addresses."""

    def __init__(self, endpoints: Endpoints, hedging: Hedging, request: Request, deadline: float) -> None:
        self.is_hedged = request.is_hedged
        self._endpoints = endpoints
        self._hedging = hedging
        self._request = request
        self._deadline = deadline
        self._begun: list[Endpoint] = []
        self._begun_at = monotonic()

    def begin_next(self) -> Endpoint | None:
        """Returns the next endpoint. None at the end of the round."""
        if not (rest := self._rest()):
            return None
        self._begun.append(rest[0])
        self._begun_at = monotonic()
        return rest[0]

    def has_next(self) -> bool:
        """Whether an endpoint is left."""
        return bool(self._rest())

    def head_start_ends_at(self) -> float:
        """Until when the last endpoint may connect alone."""
        last = self._begun[-1]
        is_short = last.is_learned or any(each.url == last.url for each in self._rest()[:1])
        return self._begun_at + min(self._share(), SHORT_HEAD_START if is_short else HEAD_START)

    def patience(self) -> float:
        """How long a node may have the request alone."""
        if not self._request.can_repeat:
            return math.inf
        if self._request.is_stream:
            return min(self._share(), WATCH_SHARE_MAX)
        # A long poll is not overdue while it waits as it should.
        wait = self._request.wait if self._begun_at + self._request.wait < self._deadline else 0.0
        return wait + self._share(wait)

    def take_extra(self, endpoint: Endpoint, since: float, has_spare: bool) -> bool:
        """Whether a lookup goes on now. With `has_spare`, an attempt that has begun could take it."""
        return (has_spare or self.has_next()) and self._hedging.take_extra(endpoint, since)

    def _rest(self) -> list[Endpoint]:
        endpoints = self._endpoints.given if self._request.is_for_given_node else self._endpoints.in_order()
        return [endpoint for endpoint in endpoints if endpoint not in self._begun]

    def _share(self, reserved: float = 0.0) -> float:
        """The last endpoint's share of the time that is left. For a given one, all learned ones count as one."""
        rest = self._rest()
        others, learned = len(rest), sum(endpoint.is_learned for endpoint in rest)
        if learned and self._begun and not self._begun[-1].is_learned:
            others -= learned - 1
        return (self._deadline - self._begun_at - reserved) / (others + 1)


@dataclass(frozen=True)
class _Entry:
    endpoint: Endpoint
    task: asyncio.Task[Answer]
    connected: asyncio.Future[None]
    may_send: asyncio.Event


class Race:
    """The attempts of one request that have not ended."""

    def __init__(self) -> None:
        self._entries: dict[Endpoint, _Entry] = {}
        self._awaited: _Entry | None = None
        """The attempt that has sent the request and is not overdue. No other may send it meanwhile."""
        self._due_at: float | None = -math.inf
        """When the next attempt is due. None for the end of the last one's head start."""
        self._latest: tuple[Endpoint, float] | None = None
        """The last attempt that began or sent the request, and when it did. None during a pause."""
        self._share_ends_at: float | None = None
        """The end of the share of the first slow endpoint that a lookup has passed."""
        self._has_hedged = False

    @property
    def is_early(self) -> bool:
        """Whether a lookup has sent an extra request, and the slow endpoint may still answer within its share."""
        return self._has_hedged and self._share_left() > 0

    @property
    def is_empty(self) -> bool:
        """Whether all attempts have ended."""
        return not self._entries

    @property
    def is_hopeless(self) -> bool:
        """Whether only attempts are left that will probably never get a connection."""
        return all(endpoint.hangs for endpoint in self._entries)

    def waits_for(self, endpoint: Endpoint) -> bool:
        """Whether an attempt at this endpoint has not ended."""
        return endpoint in self._entries

    def enter(self, endpoint: Endpoint, attempt: Callable[[Gate], Coroutine[Any, Any, Answer]]) -> None:
        """Begins an attempt, unless that of an earlier round has not ended."""
        if self.waits_for(endpoint):
            return
        connected: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        may_send = asyncio.Event()

        async def gate() -> None:
            if not connected.done():
                connected.set_result(None)
            await may_send.wait()

        self._entries[endpoint] = _Entry(endpoint, asyncio.create_task(attempt(gate)), connected, may_send)
        self._due_at = None
        self._latest = endpoint, monotonic()

    def pause(self, seconds: float) -> None:
        """Delays the next attempt. Those that have begun go on."""
        self._due_at = monotonic() + seconds
        self._latest = None

    async def next(self, this_round: Round) -> tuple[Endpoint, asyncio.Task[Answer]] | None:
        """Returns the next attempt that ends. None if another attempt is due."""
        while (ended := self._take_ended()) is None:
            if self._due_at is not None and self._due_at <= monotonic():
                self._awaited = None
            unsent = [] if self._awaited else [each for each in self._entries.values() if not each.may_send.is_set()]
            if ready := next((each for each in unsent if each.connected.done()), None):
                ready.may_send.set()
                self._awaited, self._due_at, unsent = ready, monotonic() + this_round.patience(), []
                self._latest = ready.endpoint, monotonic()
            wait = self._time_to_wait(this_round)
            if self._due_at is None:
                # The head start gets shorter if a name turns out to have more addresses.
                wait = min(wait, SHORT_HEAD_START)
            if wait <= 0:
                self._awaited, self._due_at = None, -math.inf
                return None
            await _wait([*(each.task for each in self._entries.values()), *(each.connected for each in unsent)], wait)
        return ended

    async def outwait_stale(self, answer: Answer, this_round: Round, enter: Callable[[Endpoint], None]) -> Answer:
        """A stale node must not win a lookup by being quicker than a slow one, which still gets its share."""
        if answer.stale_since is None or (share_left := self._share_left()) <= 0:
            return answer
        with suppress(TimeoutError):
            async with asyncio.timeout(share_left):
                while self._entries:
                    if ended := await self.next(this_round):
                        if ended[1].exception() is None and ended[1].result().is_current_for(answer):
                            return ended[1].result()
                    elif endpoint := this_round.begin_next():
                        enter(endpoint)
                    else:
                        self.pause(HEDGE_CHECK)
        return answer

    def _share_left(self) -> float:
        return self._share_ends_at - monotonic() if self._entries and self._share_ends_at is not None else 0.0

    def _time_to_wait(self, this_round: Round) -> float:
        """How long until it must look again whether the next attempt is due. Not positive if it is."""
        now = monotonic()
        due_at = this_round.head_start_ends_at() if self._due_at is None else self._due_at
        if not this_round.is_hedged or self._latest is None:
            return due_at - now
        endpoint, since = self._latest
        if now < due_at:
            if now < since + WAIT_MIN:
                return min(due_at, since + WAIT_MIN) - now
            has_spare = bool(self._awaited) and not all(each.may_send.is_set() for each in self._entries.values())
            if not this_round.take_extra(endpoint, since, has_spare):
                return min(due_at - now, HEDGE_CHECK)
            self._has_hedged = True
        elif self._due_at is not None or not this_round.has_next() or endpoint.hangs:
            return 0.0
        # The slow endpoint keeps its share, whether hedging or the end of its head start lets the lookup go on.
        self._share_ends_at = self._share_ends_at or since + this_round.patience()
        return 0.0

    def _take_ended(self) -> tuple[Endpoint, asyncio.Task[Answer]] | None:
        for endpoint, entry in self._entries.items():
            if entry.task.done():
                if self._awaited in (None, entry):
                    self._awaited, self._due_at = None, -math.inf
                return endpoint, self._entries.pop(endpoint).task
        return None

    async def aclose(self) -> None:
        """Ends the other attempts."""
        await discard(entry.task for entry in self._entries.values())


async def _wait(events: list[asyncio.Future[Any]], timeout: float) -> None:
    if events:
        await asyncio.wait(events, timeout=timeout, return_when=asyncio.FIRST_COMPLETED)
    else:
        await asyncio.sleep(timeout)
