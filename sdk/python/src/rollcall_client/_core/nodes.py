"""Sends a request to a node that can answer it.

The client tries its endpoints in the given order, beginning with the one that answered last. It goes on to the next

- if it cannot connect or that takes long (see `race`), or the node cannot process the request now (502, 503, 504);
- if the connection breaks or the node does not answer in its share of the time, but only if the request may be
  repeated.

After a round without an answer the client pauses, a little longer each time, until the timeout has passed. If every
endpoint refused the connection in a round, the request fails at once.

If the answer to a read is stale, the client asks a better node, if there is one (see `comparison`).

The Rust SDK has the same rules (`crates/client/src/request.rs`). Tests with the same names keep both equal.
"""

import asyncio
import logging
import math
import random
import re
from collections.abc import Iterator, Mapping
from contextlib import aclosing
from dataclasses import dataclass, field, replace
from functools import partial
from time import monotonic
from urllib.parse import urlencode

import httpx2

from .._version import __version__
from ..arguments import Params
from ..errors import DeadlineError, LimitError, RollcallError, UnavailableError
from ..settings import Settings, check_timeout
from . import transport
from .answers import Refusal, refuses_token
from .comparison import Comparison
from .granting_cluster import HEADER, GrantingCluster
from .own_writes import REVISION_WAIT, OwnWrite, OwnWrites
from .race import Race
from .staleness import Answer, Staleness
from .token import RENEWAL_PAUSE, TokenSource
from .transport import AttemptError, Budget, Gate
from .turns import Lane, Turns

log = logging.getLogger("rollcall_client")

PAUSE_MIN = 0.05
PAUSE_MAX = 1.0

PROBE_TIMEOUT = 10.0
"""Long enough for a slow connection, and short enough to notice that a vanished node is back."""

ABOUT_ONE_NODE = re.compile(
    r"(/ns/[^/]+)?/(api/cluster/(status|connections|digest|backup)|metrics|livez|readyz|healthz?)(\?|$)"
)
"""At another node, these paths would answer another question."""

NODE_TIMEOUT_MS_MAX = 60_000
"""The longest timeout that a node accepts."""

USER_AGENT = f"rollcall-client-python/{__version__}"


@dataclass(frozen=True)
class Request:
    """What to send. It does not depend on the node."""

    method: str
    path: str
    """Percent-encoded."""
    params: Params = ()
    body: bytes | None = None
    headers: Mapping[str, str] = field(default_factory=dict[str, str])
    can_repeat: bool = False
    """Whether the client may send it again after a node may have received it."""
    only_renews: bool = False
    """Whether it renews leases and changes nothing else."""
    after_own_writes: bool = False
    """Whether the answer must include what this client wrote last."""
    is_stream: bool = False
    lane: Lane = "calls"
    cluster: GrantingCluster | None = None
    """The only cluster that may answer. If it is not known yet, the first that accepts the request. None for any."""
    node_timeout: float = math.inf
    """How long a node may wait, if that is less than the client does."""

    @property
    def is_read(self) -> bool:
        """Whether it changes nothing."""
        return self.method in ("GET", "HEAD")

    @property
    def is_lookup(self) -> bool:
        """Whether it reads the registry, which every node can show."""
        return self.is_read and not ABOUT_ONE_NODE.match(self.path)

    @property
    def awaits_revision(self) -> bool:
        """Whether a node that is behind lets it wait."""
        names = ("min_revision", "after_revision", "cursor")
        return "Last-Event-ID" in self.headers or any(name in names for name, _ in self.params)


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

    def begin_round(self) -> None:
        self.reached = self.behind = False

    def add(self, endpoint: str, error: AttemptError) -> None:
        self.reasons[endpoint] = error.reason
        self.answered |= bool(error.code)
        self.timed_out |= error.timed_out
        self.may_have_been_applied |= not error.not_applied
        self.reached |= error.reached
        self.behind |= error.code == "revision_not_reached"
        if isinstance(error.__cause__, LimitError):
            self.limits[endpoint] = error.__cause__
        elif error.code:
            self.limits.pop(endpoint, None)

    def error(self, timeout: float) -> RollcallError:
        if self.limits and self.limits.keys() == self.reasons.keys():
            return next(iter(self.limits.values()))
        reasons = "; ".join(f"{endpoint}: {reason}" for endpoint, reason in self.reasons.items())
        if self.answered:
            return UnavailableError(f"no node can process the request at {reasons}", self.may_have_been_applied)
        if self.timed_out or not reasons:
            where = f" at {reasons}" if reasons else ""
            return DeadlineError(f"no node answers within {round(timeout, 2):g} s{where}", self.may_have_been_applied)
        return UnavailableError(f"no node answers at {reasons}", self.may_have_been_applied)


class Nodes:
    """The endpoints of a client, and its connections to them."""

    def __init__(self, settings: Settings) -> None:
        self.timeout = settings.timeout
        self._endpoints = settings.endpoints
        self._tenant = settings.tenant
        self.is_in_memory = transport.is_in_memory()
        """Whether the cluster is a `FakeCluster`, which needs no network."""
        self.token = TokenSource(settings.token, None if self.is_in_memory else settings.token_file)
        self._create_transport = transport.factory(settings)
        self._transport: httpx2.AsyncBaseTransport | None = None
        self._preferred = 0
        self._own_writes = OwnWrites()
        self._turns = Turns()
        self._comparison = Comparison(self._endpoints)
        self.staleness = Staleness()

    def leave_to_parent(self) -> object:
        """Forgets the connections in a forked child, and returns them."""
        parents = self._transport, self._turns, self._comparison
        self._transport, self._turns, self._comparison = None, Turns(), Comparison(self._endpoints)
        self.token.unlock()
        return parents

    async def close(self) -> None:
        """Closes all connections."""
        await self._comparison.close()
        if self._transport is not None:
            await self._transport.aclose()
            self._transport = None

    def limit(self, timeout: float | None) -> float:
        """Returns how long a call may take, in seconds."""
        return self.timeout if timeout is None else check_timeout(timeout)

    def avoid(self, endpoint: str) -> None:
        """Lets the next request begin at another endpoint than this one."""
        self._comparison.forget(endpoint)
        if self._endpoints[self._preferred] == endpoint:
            self._preferred = (self._preferred + 1) % len(self._endpoints)

    async def send(self, request: Request, timeout: float | None = None) -> httpx2.Response:
        """Returns the answer of the first node that processes the request."""
        return (await self.find(request, timeout)).response

    async def find(self, request: Request, timeout: float | None = None) -> Answer:
        """Does as `send`, and also returns what is known about the node."""
        timeout = self.limit(timeout)
        deadline = monotonic() + timeout
        async with self._turns.take(request.lane, timeout):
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
        if request.is_lookup and answer.shows_registry:
            self.staleness.note(answer.endpoint, answer.stale_since)
        if not answer.response.is_success:
            error = Refusal.read(answer.response).error()
            if refuses_token(error) and self.token.may_be_renewed:
                error.retry_after = RENEWAL_PAUSE
            raise error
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
                    self._preferred = self._endpoints.index(endpoint)
                    return answer
                await answer.response.aclose()
            self._comparison.forget(endpoint)
        return None

    async def _probe(self, like: Request, endpoint: str) -> Answer | None:
        """Asks for next to nothing, to get the headers. A token may allow only lookups, or only watches."""
        path = like.path if like.is_stream else "/api/services"
        request = Request("GET", path, (("name", "rollcall-probe"),), is_stream=like.is_stream)
        answer = await self._try(endpoint, request, monotonic() + PROBE_TIMEOUT, PROBE_TIMEOUT)
        if answer is not None:
            await answer.response.aclose()
        return answer

    async def _try(self, endpoint: str, request: Request, deadline: float, share: float) -> Answer | None:
        """Makes an attempt whose failure does not concern the program."""
        own_write = self._own_writes.last if request.after_own_writes else None
        try:
            return await self._attempt(endpoint, request, own_write, deadline, share)
        except (AttemptError, RollcallError) as error:
            log.debug("%s %s failed at %s: %s", request.method, request.path, endpoint, error)
            return None

    async def _rounds(self, request: Request, timeout: float, deadline: float, race: Race) -> Answer:
        pause, failures, first = PAUSE_MIN, _Failures(), self._endpoints[self._preferred]
        own_write = self._own_writes.last if request.after_own_writes else None
        # In the first round, a node that is cut off must not hold the request while another has the revision.
        asked = replace(request, node_timeout=REVISION_WAIT) if request.awaits_revision else request
        while True:
            failures.begin_round()
            for entered, share in self._shares(request, deadline):
                race.enter(entered, partial(self._attempt, entered, asked, own_write, deadline, share))
                while entered in race.endpoints and (endpoint := await race.ready(share)):
                    try:
                        answer = await race.finish(endpoint)
                    except AttemptError as error:
                        log.debug("%s %s failed at %s: %s", request.method, request.path, endpoint, error)
                        failures.add(endpoint, error)
                        self._comparison.forget(endpoint)
                        if not (request.can_repeat or error.not_applied):
                            self.avoid(endpoint)
                            raise failures.error(timeout) from error
                    else:
                        # A late answer of the first node must not undo a move that another request has made.
                        if endpoint != first and (answer.response.is_success or answer.shows_registry):
                            self._preferred = self._endpoints.index(endpoint)
                        return answer
            asked = request
            if own_write is not None and failures.behind:
                self._own_writes.forget(own_write)
                own_write = None
                continue
            left = deadline - monotonic()
            if left < PAUSE_MIN or not (failures.reached or race.endpoints):
                late = AttemptError("no connection in time", reached=False, not_applied=True, timed_out=True)
                for endpoint in race.endpoints:
                    failures.add(endpoint, late)
                raise failures.error(timeout)
            if not race.endpoints:
                # Otherwise the wait for those connections is the pause.
                await asyncio.sleep(min(pause * random.uniform(0.5, 1), left / 2))
            pause = min(pause * 2, PAUSE_MAX)

    def _shares(self, request: Request, deadline: float) -> Iterator[tuple[str, float]]:
        """The endpoints of one round, and how long each may take."""
        order = self._endpoints[self._preferred :] + self._endpoints[: self._preferred]
        for step, endpoint in enumerate(order):
            left = deadline - monotonic()
            if left > 0:
                # If the request may be repeated, a node that hangs uses up only its share of the time.
                yield endpoint, left / (len(order) - step) if request.can_repeat else left

    async def _attempt(
        self,
        endpoint: str,
        request: Request,
        own_write: OwnWrite | None,
        deadline: float,
        share: float,
        gate: Gate | None = None,
    ) -> Answer:
        """Sends the request to one node. If the node refuses the token, tries once more with a new one."""
        budget = Budget(deadline, share, gate)

        async def exchange(token: str | None) -> httpx2.Response:
            built = self._build(endpoint, request, budget.left, own_write, token)
            return await transport.exchange(self._connections(), built, budget, request.is_stream)

        token = await self.token.current(deadline - monotonic())
        response = await exchange(token)
        self.token.is_refused |= response.status_code == 401 and refuses_token(Refusal.read(response).error())
        if response.status_code == 401 and (newer := await self.token.after(token, deadline - monotonic())):
            response = await exchange(newer)
        answer = Answer.read(endpoint, response)
        self._comparison.note(answer)
        if response.is_success:
            self.token.was_accepted, self.token.is_refused = True, False
            if request.cluster is not None:
                request.cluster.learn(answer.cluster)
            return answer
        refusal = Refusal.read(response)
        if own_write is not None and (instead := self._own_writes.after_refusal(own_write, refusal)) != own_write:
            return await self._attempt(endpoint, request, instead, deadline, share, gate)
        if not refusal.may_succeed_elsewhere:
            return answer
        error = refusal.error()
        not_applied = request.is_read or not refusal.may_have_been_applied
        raise AttemptError(str(error), reached=True, not_applied=not_applied, code=refusal.code) from error

    def _connections(self) -> httpx2.AsyncBaseTransport:
        if self._transport is None:
            self._transport = self._create_transport()
        return self._transport

    def _build(
        self, endpoint: str, request: Request, timeout: float, own_write: OwnWrite | None, token: str | None
    ) -> httpx2.Request:
        # The node gets a little less time, so that its own answer arrives before the client gives up.
        node_timeout = min(timeout * 0.9, request.node_timeout)
        params = request.params
        if own_write is not None:
            params = (*params, *own_write.params)
            node_timeout = min(node_timeout, REVISION_WAIT / len(self._endpoints))
        headers = {
            "User-Agent": USER_AGENT,
            "X-Request-Timeout-Ms": str(min(max(int(node_timeout * 1000), 1), NODE_TIMEOUT_MS_MAX)),
            **request.headers,
        }
        if request.body is not None:
            headers["Content-Type"] = "application/json"
        if token is not None:
            headers["Authorization"] = f"Bearer {token}"
        if self._tenant is not None:
            headers["X-Tenant-ID"] = self._tenant
        if request.cluster is not None and request.cluster.name is not None:
            headers[HEADER] = request.cluster.name
        url = f"{endpoint}{request.path}" + (f"?{urlencode(params)}" if params else "")
        return httpx2.Request(request.method, url, headers=headers, content=request.body)
