"""Sends a request to a node that can answer it.

The client tries its endpoints in the given order, beginning with the one that answered last. It goes on to the next

- if it cannot connect, or the node cannot process the request now (502, 503, 504);
- if the connection breaks or the node does not answer in its share of the time, but only if the request may be
  repeated.

After a round without an answer the client pauses, a little longer each time, until the timeout has passed. If no
endpoint accepted a connection in a round, the request fails at once.

The Rust SDK has the same rules (`crates/client/src/request.rs`). Tests with the same names keep both equal.
Only here a connection that was not made in time gets more rounds, because the program itself can delay the loop.
"""

import asyncio
import logging
import random
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from time import monotonic
from urllib.parse import urlencode

import httpx2

from .._version import __version__
from ..arguments import Params
from ..errors import DeadlineError, LimitError, RollcallError, UnavailableError
from ..settings import Settings, check_timeout
from . import transport
from .answers import Refusal, refuses_token
from .granting_cluster import HEADER, GrantingCluster
from .own_writes import REVISION_WAIT, OwnWrite, OwnWrites
from .token import RENEWAL_PAUSE, TokenSource
from .transport import AttemptError
from .turns import Lane, Turns

log = logging.getLogger("rollcall_client")

PAUSE_MIN = 0.05
PAUSE_MAX = 1.0

SLOW_ROUNDS_MAX = 3
"""A request fails after so many rounds without a connection in time. That time also runs while the loop is busy."""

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

    @property
    def is_read(self) -> bool:
        """Whether it changes nothing."""
        return self.method in ("GET", "HEAD")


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
    slow: bool = False
    """Whether an attempt of the present round ran out of time."""
    rounds: int = 0

    def begin_round(self) -> None:
        self.reached = self.behind = self.slow = False
        self.rounds += 1

    @property
    def may_pass(self) -> bool:
        """Whether another round is worth its time."""
        return self.reached or (self.slow and self.rounds < SLOW_ROUNDS_MAX)

    def add(self, endpoint: str, error: AttemptError) -> None:
        self.reasons[endpoint] = error.reason
        self.answered |= bool(error.code)
        self.timed_out |= error.timed_out
        self.may_have_been_applied |= not error.not_applied
        self.slow |= error.timed_out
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

    def leave_to_parent(self) -> object:
        """Forgets the connections in a forked child, and returns them."""
        parents = self._transport, self._turns
        self._transport, self._turns = None, Turns()
        self.token.unlock()
        return parents

    async def close(self) -> None:
        """Closes all connections."""
        if self._transport is not None:
            await self._transport.aclose()
            self._transport = None

    def limit(self, timeout: float | None) -> float:
        """Returns how long a call may take, in seconds."""
        return self.timeout if timeout is None else check_timeout(timeout)

    def avoid(self, endpoint: str) -> None:
        """Lets the next request begin at another endpoint than this one."""
        if self._endpoints[self._preferred] == endpoint:
            self._preferred = (self._preferred + 1) % len(self._endpoints)

    async def send(self, request: Request, timeout: float | None = None) -> httpx2.Response:
        """Returns the answer of the first node that processes the request."""
        _, response = await self.find(request, timeout)
        return response

    async def find(self, request: Request, timeout: float | None = None) -> tuple[str, httpx2.Response]:
        """Does as `send`, and also returns the endpoint of the node."""
        timeout = self.limit(timeout)
        deadline = monotonic() + timeout
        async with self._turns.take(request.lane, timeout):
            return await self._rounds(request, timeout, deadline)

    async def _rounds(self, request: Request, timeout: float, deadline: float) -> tuple[str, httpx2.Response]:
        pause, failures = PAUSE_MIN, _Failures()
        own_write = self._own_writes.last if request.after_own_writes else None
        while True:
            failures.begin_round()
            for endpoint, share in self._shares(request, deadline):
                try:
                    response = await self._attempt(endpoint, request, share, own_write)
                except AttemptError as error:
                    log.debug("%s %s failed at %s: %s", request.method, request.path, endpoint, error)
                    failures.add(endpoint, error)
                    if not (request.can_repeat or error.not_applied):
                        raise failures.error(timeout) from error
                else:
                    self._preferred = self._endpoints.index(endpoint)
                    self._own_writes.note(response, is_write=not (request.is_read or request.only_renews))
                    return endpoint, response
            if own_write is not None and failures.behind:
                self._own_writes.forget(own_write)
                own_write = None
                continue
            left = deadline - monotonic()
            if left < PAUSE_MIN or not failures.may_pass:
                raise failures.error(timeout)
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
        self, endpoint: str, request: Request, timeout: float, own_write: OwnWrite | None
    ) -> httpx2.Response:
        """Sends the request to one node. If the node refuses the token, tries once more with a new one."""
        deadline = monotonic() + timeout

        def left() -> float:
            return max(deadline - monotonic(), 0.0)

        async def exchange(token: str | None) -> httpx2.Response:
            built = self._build(endpoint, request, left(), own_write, token)
            return await transport.exchange(self._connections(), built, left(), request.is_stream)

        token = await self.token.current(timeout)
        response = await exchange(token)
        if response.status_code == 401 and (newer := await self.token.after(token, left())):
            response = await exchange(newer)
        if response.is_success:
            self.token.was_accepted = True
            if request.cluster is not None:
                request.cluster.learn(response.headers.get(HEADER))
            return response
        refusal = Refusal.read(response)
        if own_write is not None and (instead := self._own_writes.after_refusal(own_write, refusal)) != own_write:
            return await self._attempt(endpoint, request, left(), instead)
        error = refusal.error()
        if refuses_token(error) and self.token.may_be_renewed:
            error.retry_after = RENEWAL_PAUSE
        if not refusal.may_succeed_elsewhere:
            raise error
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
        node_timeout = timeout * 0.9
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
