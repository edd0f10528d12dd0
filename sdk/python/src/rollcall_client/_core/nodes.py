"""Sends a request to one endpoint after the other, until a node answers it (rules 5, 6 and 8).

If the answer to a read is stale, the client asks a better node, if there is one (see `comparison`).
"""

import logging
import random
from contextlib import aclosing, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from time import monotonic

import httpx2

from ..errors import DeadlineError, LimitError, RefusedError, RollcallError, UnavailableError
from ..settings import Settings, check_timeout
from . import transport
from .answers import NOT_FROM_NODE
from .comparison import Comparison
from .endpoints import MEMBERS_HEADER, Endpoint, Endpoints
from .fallback import PROBE_TIME, Fallback
from .hedging import Hedging
from .own_writes import REVISION_NOT_REACHED, REVISION_WAIT, OwnWrite
from .pools import Pools
from .race import SHORT_HEAD_START, Race, Round
from .request import PROBE, Request
from .sender import Attempt, ForeignError, Sender
from .staleness import Answer, Staleness
from .transport import AttemptError, Budget, Gate, HandshakeError
from .turns import Turns

log = logging.getLogger("rollcall_client")

PAUSE_MIN = 0.05
PAUSE_MAX = 1.0

PROBE_TIMEOUT = 10.0
"""Long enough for a slow connection, and short enough to notice that a vanished node is back."""

RESPONSE_TIME = 0.1
"""What a response takes on its way from a busy node."""


@dataclass
class _Failures:
    """Why each endpoint failed, and what that means for the request."""

    reasons: dict[str, str] = field(default_factory=dict)
    answered: bool = False
    timed_out: bool = False
    may_have_been_applied: bool = False
    reached: bool = False
    """Whether the present round reached a node."""
    behind: bool = False
    """Whether a node of the present round has not reached the revision that the client wrote last."""
    limits: dict[str, LimitError] = field(default_factory=dict)
    """The endpoints whose nodes have reached a limit of their own."""
    foreign: RefusedError | None = None
    """A refusal that was not from the client's cluster."""
    was_lost: bool = False
    """Whether a node may have got the request without answering, which a proxy's 404 would deny."""

    def begin_round(self) -> None:
        self.reached = self.behind = False

    def add(self, endpoint: Endpoint, error: AttemptError) -> None:
        if endpoint.is_learned and not error.reached and error.not_applied and not isinstance(error, HandshakeError):
            # The user has not named this address, and it may never have been reachable from here.
            return
        if error.reached or endpoint.url not in self.reasons:
            self.reasons[endpoint.url] = error.reason
        if isinstance(error, ForeignError) and (self.foreign is None or not _is_refusal_of_proxy(error.refusal)):
            self.foreign = error.refusal
        self.was_lost |= not (error.not_applied or isinstance(error, ForeignError))
        self.answered |= bool(error.code)
        self.timed_out |= error.timed_out
        self.may_have_been_applied |= not error.not_applied
        self.reached |= error.reached
        self.behind |= error.code == REVISION_NOT_REACHED
        if isinstance(error.__cause__, LimitError):
            self.limits[endpoint.url] = error.__cause__
        elif error.code:
            self.limits.pop(endpoint.url, None)

    def error(self, timeout: float) -> RollcallError:
        if self.limits and self.limits.keys() == self.reasons.keys():
            return next(iter(self.limits.values()))
        reasons = "; ".join(f"{endpoint}: {reason}" for endpoint, reason in self.reasons.items())
        if self.answered:
            return UnavailableError(f"no node can process the request at {reasons}", self.may_have_been_applied)
        if self.foreign is not None and not (self.was_lost and _is_refusal_of_proxy(self.foreign)):
            return self.foreign
        if self.timed_out or not reasons:
            where = f" at {reasons}" if reasons else ""
            return DeadlineError(f"no node answers within {round(timeout, 2):g} s{where}", self.may_have_been_applied)
        return UnavailableError(f"no node answers at {reasons}", self.may_have_been_applied)


def _is_refusal_of_proxy(error: RefusedError) -> bool:
    return error.code == NOT_FROM_NODE and error.status < 500


class Nodes:
    """The endpoints of a client, and its connections to them."""

    def __init__(self, settings: Settings) -> None:
        self.timeout = settings.timeout
        self.is_in_memory = transport.is_in_memory()
        """Whether the cluster is a `FakeCluster`, which needs no network."""
        self.endpoints = Endpoints(settings)
        self._pools = Pools(settings, self.endpoints)
        self._fallback = Fallback(self.endpoints, self._pools)
        self._sender = Sender(settings, self.endpoints, self._pools, self._fallback)
        self.token = self._sender.token
        self._own_writes = self._sender.own_writes
        self._turns = Turns()
        self._hedging = Hedging()
        self._comparison = Comparison(self.endpoints)
        self.staleness = Staleness()

    def leave_to_parent(self) -> object:
        """Forgets the connections in a forked child, and returns them."""
        parents = self._pools.leave_to_parent(), self._fallback.leave_to_parent(), self._turns, self._comparison
        self._turns, self._comparison = Turns(), Comparison(self.endpoints)
        self.token.unlock()
        self.endpoints.shuffle()
        return parents

    async def close(self) -> None:
        """Closes all connections."""
        await self._comparison.close()
        await self._fallback.close()
        await self._pools.close()

    def limit(self, timeout: float | None) -> float:
        """Returns how long a call may take, in seconds."""
        return self.timeout if timeout is None else check_timeout(timeout)

    def avoid(self, endpoint: Endpoint) -> None:
        """Lets the next request begin at another endpoint than this one."""
        self._comparison.forget(endpoint)
        self.endpoints.avoid(endpoint)

    def learn(self, source: Endpoint, members: str | None) -> None:
        """Takes a list of members as a node sent it."""
        self.endpoints.learn(source, members)
        self._pools.find_members()

    async def send(self, request: Request, timeout: float | None = None) -> httpx2.Response:
        """Returns the answer of the first node that processes the request."""
        return (await self.find(request, timeout)).response

    async def find(self, request: Request, timeout: float | None = None) -> Answer:
        """Does as `send`, and also returns what is known about the node."""
        timeout = self.limit(timeout)
        deadline = monotonic() + timeout
        async with self._turns.take(request.lane, timeout):
            if not request.can_repeat:
                await self._find_ready_node(min(PROBE_TIME, timeout / 4))
            async with aclosing(Race()) as race:
                answer = await self._rounds(request, timeout, deadline, race)
            # A stale node of an earlier epoch refuses a resume point, and does not say that it is stale.
            is_gone = request.is_stream and answer.response.status_code == 410
            if request.is_lookup and (answer.stale_since is not None or is_gone):
                answer = await self._best(request, answer, deadline)
        return self._accept(request, answer)

    async def find_better(self, request: Request, stale: Answer) -> Answer | None:
        """Returns the answer of a node that is current, or newer than a stale one. None if there is none."""
        answer = await self._ask_better(request, stale, self.timeout)
        return answer and self._accept(request, answer)

    def _accept(self, request: Request, answer: Answer) -> Answer:
        """Learns from the answer that the program gets. Raises it if it is a refusal."""
        self.endpoints.follow(answer.endpoint, answer.cluster)
        self.learn(answer.endpoint, answer.response.headers.get(MEMBERS_HEADER))
        self._fallback.keep_returning()
        if request.is_lookup and answer.shows_registry:
            self.staleness.note(answer.endpoint.url, answer.stale_since)
        if not answer.response.is_success:
            raise self._sender.error_for(answer.response)
        if request.cluster is not None:
            request.cluster.learn(answer.cluster)
        self._own_writes.note(answer.response, is_write=not (request.is_read or request.only_renews))
        return answer

    async def _best(self, request: Request, first: Answer, deadline: float) -> Answer:
        best = None
        try:
            # The other half is for what follows, such as later pages or a snapshot.
            best = await self._ask_better(request, first, (deadline - monotonic()) / 2) or first
            return best
        finally:
            if best is not first:
                await first.response.aclose()

    async def _ask_better(self, request: Request, own: Answer, timeout: float) -> Answer | None:
        now, timeout = monotonic(), min(timeout, PROBE_TIMEOUT)
        # A long poll has waited already.
        params = tuple(param for param in request.params if param[0] not in ("wait_ms", "after_revision"))
        request = replace(request, params=params)
        better = await self._comparison.better_than(own, partial(self._probe, request), now + timeout / 2)
        for endpoint in better:
            answer = await self._try(endpoint, request, now + timeout, timeout / len(better))
            if answer is not None:
                is_as_new = answer.stale_since is not None and answer.position >= own.position
                if answer.is_current_for(own) or is_as_new or answer.response.status_code == 410:
                    self.endpoints.prefer(endpoint)
                    return answer
                await answer.response.aclose()
            self._comparison.forget(endpoint)
        return None

    async def _probe(self, like: Request, endpoint: Endpoint) -> Answer | None:
        """Asks for next to nothing, to get the headers. A token may allow only lookups, or only watches."""
        path = like.path if like.is_stream else "/api/services"
        request = Request("GET", path, (("name", "rollcall-probe"),), is_stream=like.is_stream)
        answer = await self._try(endpoint, request, monotonic() + PROBE_TIMEOUT, PROBE_TIMEOUT)
        if answer is not None:
            await answer.response.aclose()
        return answer

    async def _try(self, endpoint: Endpoint, request: Request, deadline: float, share: float) -> Answer | None:
        """Makes an attempt whose failure does not concern the program."""
        own_write = self._own_writes.last if request.after_own_writes else None
        try:
            return await self._attempt(endpoint, request, own_write, deadline, share)
        except (AttemptError, RollcallError) as error:
            log.debug("%s %s failed at %s: %s", request.method, request.path, endpoint, error)
            return None

    async def _find_ready_node(self, timeout: float) -> None:
        """Leaves a node that is frozen or cut off, because the outcome of a write would be unknown there."""
        first, now = self.endpoints.in_order()[0], monotonic()
        # If the name cannot be resolved, or no node is ready, the write itself finds out why.
        with suppress(AttemptError):
            await self._pools.find_host(first, now + min(SHORT_HEAD_START, timeout))
        if not first.has_just_answered and len(self.endpoints.in_order()) > 1:
            with suppress(RollcallError):
                async with aclosing(Race()) as race:
                    await self._rounds(PROBE, timeout, now + timeout, race)

    async def _rounds(self, request: Request, timeout: float, deadline: float, race: Race) -> Answer:
        pause, failures, first = PAUSE_MIN, _Failures(), self.endpoints.in_order()[0]
        own_write = self._own_writes.last if request.after_own_writes else None
        # In the first round, a node that is cut off must not hold the request while another has the revision.
        asked = replace(request, node_timeout=REVISION_WAIT) if request.awaits_revision else request
        while (answer := await self._round(asked, own_write, timeout, deadline, race, failures)) is None:
            asked = request
            # The slow node may be the only one that has the write.
            if own_write is not None and failures.behind and not race.is_early:
                self._own_writes.forget(own_write)
                own_write = None
                continue
            left = deadline - monotonic()
            # Unfinished attempts end by themselves at the deadline. Behind a tunnel that is down, each lookup would
            # wait that long for members that it can never reach.
            is_over = race.is_hopeless if request.is_read and not request.is_stream else race.is_empty
            if is_over and (left < PAUSE_MIN or not failures.reached or request is PROBE):
                raise failures.error(timeout)
            race.pause(min(pause * random.uniform(0.5, 1), max(left, PAUSE_MIN) / 2))
            pause = min(pause * 2, PAUSE_MAX)
        if race.is_early and race.waits_for(first):
            self.endpoints.note_overtaken(first)
        # A late answer of the first node must not undo a move that another request has made.
        if answer.endpoint is not first:
            self.endpoints.prefer(answer.endpoint)
        return answer

    async def _round(
        self,
        request: Request,
        own_write: OwnWrite | None,
        timeout: float,
        deadline: float,
        race: Race,
        failures: _Failures,
    ) -> Answer | None:
        """Tries each endpoint once. Slow attempts go on in the next round."""
        failures.begin_round()
        this_round = Round(self.endpoints, self._hedging, request, deadline)

        def enter(endpoint: Endpoint) -> None:
            race.enter(endpoint, partial(self._attempt_in_race, endpoint, request, own_write, deadline, timeout))

        while True:
            while ended := await race.next(this_round):
                endpoint, attempt = ended
                try:
                    return await race.outwait_stale(attempt.result(), this_round, enter)
                except AttemptError as error:
                    log.debug("%s %s failed at %s: %s", request.method, request.path, endpoint, error)
                    failures.add(endpoint, error)
                    # The next attempt follows at once, and is an extra request too.
                    if race.is_early and error.reached:
                        self._hedging.count_extra()
                    self._comparison.forget(endpoint)
                    if not (request.can_repeat or error.not_applied):
                        self.avoid(endpoint)
                        raise failures.error(timeout) from error
            if (entered := this_round.begin_next()) is None:
                return None
            # A node could not answer a later attempt in time. So a known outcome would become unknown.
            if deadline - monotonic() > (min(RESPONSE_TIME, timeout / 10) if failures.reasons else 0):
                enter(entered)

    async def _attempt_in_race(
        self,
        endpoint: Endpoint,
        request: Request,
        own_write: OwnWrite | None,
        deadline: float,
        share: float,
        gate: Gate,
    ) -> Answer:
        began = monotonic()
        answer = await self._attempt(endpoint, request, own_write, deadline, share, gate)
        if request.is_hedged:
            self._hedging.note_answer(monotonic() - began)
        return answer

    async def _attempt(
        self,
        endpoint: Endpoint,
        request: Request,
        own_write: OwnWrite | None,
        deadline: float,
        share: float,
        gate: Gate | None = None,
    ) -> Answer:
        answer = await self._sender.send(Attempt(endpoint, request, own_write, Budget(deadline, share, gate)))
        self._comparison.note(answer)
        return answer
