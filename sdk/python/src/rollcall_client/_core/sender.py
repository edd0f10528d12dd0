"""Sends a request to one endpoint, and decides whether the response is an answer (rules 3, 4 and 7)."""

from dataclasses import dataclass
from time import monotonic
from urllib.parse import urlencode

import httpx2

from ..errors import HistoryGoneError, InvalidRequestError, RefusedError
from ..settings import Settings
from . import transport
from .answers import NOT_FROM_NODE, Refusal, foreign_error, is_foreign, refuses_token
from .endpoints import MEMBERS_HEADER, Endpoint, Endpoints
from .fallback import PROBE_TIME, Fallback
from .granting_cluster import HEADER
from .limits import BODY_BYTES_MAX, URL_BYTES_MAX, too_large
from .own_writes import REVISION_NOT_REACHED, REVISION_WAIT, OwnWrite, OwnWrites
from .pools import Pools
from .request import PROBE, USER_AGENT, Request
from .staleness import Answer, is_same_cluster
from .token import RENEWAL_PAUSE, TokenSource
from .transport import AttemptError, Budget

NODE_TIMEOUT_MS_MAX = 60_000
"""The longest timeout that a node accepts."""

OTHER_CLUSTER = "it does not belong to this client's cluster"


class ForeignError(AttemptError):
    """A proxy, another program or another cluster refused. The program gets that refusal if no node answers."""

    def __init__(self, refusal: RefusedError, not_applied: bool = True) -> None:
        super().__init__(str(refusal), reached=False, not_applied=not_applied)
        self.refusal = refusal


@dataclass
class Attempt:
    """One request at one endpoint."""

    endpoint: Endpoint
    request: Request
    own_write: OwnWrite | None
    budget: Budget
    only: str | None = None
    """The only cluster that may answer. None for any."""


class Sender:
    """Belongs to the client's loop."""

    def __init__(self, settings: Settings, endpoints: Endpoints, pools: Pools, fallback: Fallback) -> None:
        self._settings = settings
        self._endpoints = endpoints
        self._pools = pools
        self._fallback = fallback
        self.token = TokenSource(settings.token, None if transport.is_in_memory() else settings.token_file)
        self.own_writes = OwnWrites()
        self._knows_node = False
        """Whether a node has ever answered. Until then, a foreign answer probably means a wrong address."""
        self._is_admitted = False
        """Whether a member has ever accepted the credentials at its own address, where no proxy helps."""

    async def send(self, attempt: Attempt) -> Answer:
        """Returns a node's final answer, or raises `AttemptError`."""
        endpoint = attempt.endpoint
        try:
            answer = await self._ask(attempt)
        except AttemptError:
            endpoint.note_attempt(False)
            raise
        has_answered = answer.response.is_success or answer.shows_registry
        endpoint.note_attempt(has_answered and answer.stale_since is None)
        if endpoint.has_just_answered:
            self._fallback.note_current(answer.cluster)
        self._knows_node |= has_answered
        self._is_admitted |= has_answered and endpoint.was_member and attempt.request.path != PROBE.path
        if answer.response.is_success:
            self.token.was_accepted, self.token.is_refused = True, False
        return answer

    def error_for(self, response: httpx2.Response) -> RefusedError:
        """The error that the program gets for a response."""
        error = foreign_error(response) if response.is_success else Refusal.read(response).error()
        if refuses_token(error) and self.token.may_be_renewed:
            error.retry_after = RENEWAL_PAUSE
        return error

    async def _ask(self, attempt: Attempt) -> Answer:
        endpoint, deadline = attempt.endpoint, attempt.budget.deadline
        await self._pools.find_host(endpoint, deadline)
        own = endpoint.learned_from or self._endpoints.cluster
        needs_probe = endpoint.is_learned and not endpoint.has_just_answered
        if needs_probe and (await self._fallback.probe(endpoint, deadline)).cluster != own:
            raise AttemptError(OTHER_CLUSTER, reached=False, not_applied=True)
        attempt.only = own if endpoint.was_member else None
        while True:
            answer = await self._exchange(attempt)
            if is_foreign(attempt.request, answer.response):
                await answer.response.aclose()
                raise self._no_answer(attempt, answer.response)
            refusal, write = None if answer.response.is_success else Refusal.read(answer.response), attempt.own_write
            # A node without a leader knows the members too. One that lacks a revision may be of another cluster.
            if refusal is None or refusal.code not in (REVISION_NOT_REACHED, "revision_compacted"):
                self._endpoints.learn(endpoint, answer.response.headers.get(MEMBERS_HEADER))
            if refusal is None:
                return answer
            if attempt.only and refusal.status < 500 and not is_same_cluster(answer.cluster, attempt.only):
                timeout = min(PROBE_TIME, (deadline - monotonic()) / 2)
                if endpoint.is_learned or not await self._fallback.may_leave(attempt.only, endpoint, timeout):
                    raise AttemptError(OTHER_CLUSTER, reached=False, not_applied=True)
                attempt.only = None
            elif write is not None and refusal.code == "revision_compacted":
                self.own_writes.forget(write)
                attempt.own_write = None
            else:
                self._check_final(attempt.request, answer, refusal, own)
                return answer

    def _no_answer(self, attempt: Attempt, response: httpx2.Response) -> AttemptError:
        status = response.status_code
        not_applied = attempt.request.is_read or 300 <= status < 500
        # A watch waits for a cluster that has not started, also behind a proxy's page.
        is_patient = self._knows_node or (attempt.request.is_stream and response.is_success)
        # A proxy may check tokens too. A refusal could not tell the program that its write may have been applied.
        if (status == 401 or not is_patient) and (not_applied or attempt.request.can_repeat):
            return ForeignError(self.error_for(response), not_applied)
        reason = f"it answers with status {status}, but not like a node of Rollcall"
        return AttemptError(reason, reached=True, not_applied=not_applied, code=NOT_FROM_NODE)

    def _check_final(self, request: Request, answer: Answer, refusal: Refusal, own: str | None) -> None:
        """Raises `AttemptError` if another endpoint may answer in place of this refusal."""
        if self._lacks_proxy(answer):
            raise AttemptError("it wants credentials that this client does not have", reached=False, not_applied=True)
        if refusal.status in (401, 403) and not is_same_cluster(answer.cluster, own):
            raise ForeignError(self.error_for(answer.response))
        if refusal.code == REVISION_NOT_REACHED:
            # Another cluster may never reach a revision of the last one, whose members must not hold the client back.
            self._endpoints.follow(answer.endpoint, answer.cluster)
            if not is_same_cluster(answer.cluster, request.resumes_in):
                gone = HistoryGoneError(410, "revision_compacted", "the endpoint leads to another cluster")
                raise gone if answer.cluster == own else ForeignError(gone)
        if refusal.may_succeed_elsewhere:
            error, not_applied = refusal.error(), request.is_read or not refusal.may_have_been_applied
            raise AttemptError(str(error), reached=True, not_applied=not_applied, code=refusal.code) from error

    async def _exchange(self, attempt: Attempt) -> Answer:
        """If the node refuses the token, tries once more with a new one."""
        endpoint, budget = attempt.endpoint, attempt.budget

        async def exchange(token: str | None) -> Answer:
            built = self._build(attempt, token)
            response = await self._pools.exchange(endpoint, built, budget, attempt.request.is_stream)
            endpoint.heard_at = monotonic()
            return Answer.read(endpoint, response)

        token = await self.token.current(budget.deadline - monotonic())
        answer = await exchange(token)
        if answer.response.status_code != 401:
            return answer
        if is_same_cluster(answer.cluster, self._endpoints.cluster) and not self._lacks_proxy(answer):
            self.token.is_refused |= refuses_token(Refusal.read(answer.response).error())
        newer = await self.token.after(token, budget.deadline - monotonic())
        return await exchange(newer) if newer else answer

    def _build(self, attempt: Attempt, token: str | None) -> httpx2.Request:
        request = attempt.request
        # The node gets a little less time, so that its own answer arrives before the client gives up.
        node_timeout = min(attempt.budget.left * 0.9, request.node_timeout)
        params = request.params
        if attempt.own_write is not None:
            params = (*params, *attempt.own_write.params)
            node_timeout = min(node_timeout, REVISION_WAIT / len(self._settings.endpoints))
        headers = {
            "User-Agent": USER_AGENT,
            "X-Request-Timeout-Ms": str(min(max(int(node_timeout * 1000), 1), NODE_TIMEOUT_MS_MAX)),
            **request.headers,
        }
        if request.body is not None:
            headers["Content-Type"] = "application/json"
        if token is not None:
            headers["Authorization"] = f"Bearer {token}"
        if self._settings.tenant is not None:
            headers["X-Tenant-ID"] = self._settings.tenant
        if cluster := (request.cluster.name if request.cluster else None) or attempt.only:
            headers[HEADER] = cluster
        if version := self._endpoints.version:
            headers[MEMBERS_HEADER] = version
        url = f"{attempt.endpoint}{request.path}" + (f"?{urlencode(params)}" if params else "")
        _check_size(url, request.body)
        return httpx2.Request(request.method, url, headers=headers, content=request.body)

    def _lacks_proxy(self, refused: Answer) -> bool:
        """Whether a member may want credentials that a proxy at the given endpoint adds, or exchanges."""
        refusal = Refusal.read(refused.response)
        is_unknown = refusal.status == 401 or refusal.code == "certificate_missing"
        return is_unknown and refused.endpoint.is_learned and not self._is_admitted


def _check_size(url: str, body: bytes | None) -> None:
    """Refuses a request that is too large for a node even to say so."""
    if len(url) > URL_BYTES_MAX:
        raise InvalidRequestError(414, "uri_too_long", too_large("the request's URL with its filters", URL_BYTES_MAX))
    if body is not None and len(body) > BODY_BYTES_MAX:
        raise InvalidRequestError(413, "body_too_large", too_large("the request's body", BODY_BYTES_MAX))
