"""Sends one request to one node."""

import asyncio
import math
import ssl
from collections.abc import Awaitable, Callable, Generator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cache
from time import monotonic
from typing import Any

import httpx2

from ..settings import Settings
from .limits import ANSWER_BYTES_MAX, BACKUP_BYTES_MAX, too_large
from .turns import CONNECTIONS_KEPT

IDLE_MAX = 30.0
"""Many load balancers close a connection after 60 s without a request, perhaps while the next one is on its way."""

Factory = Callable[[], httpx2.AsyncBaseTransport]

Gate = Callable[[], Awaitable[None]]
"""Called when the connection is ready. The request is sent when it returns."""

_in_memory: list[Factory] = []


@contextmanager
def use_instead(create: Factory) -> Generator[None]:
    """Every client created in this block sends its requests to this transport."""
    _in_memory.append(create)
    try:
        yield
    finally:
        _in_memory.remove(create)


def is_in_memory() -> bool:
    """Whether new clients use no network."""
    return bool(_in_memory)


def factory(settings: Settings) -> Factory:
    """Returns what creates the client's connections, and creates them again after a fork. Reads the certificates."""
    if _in_memory:
        return _in_memory[-1]
    tls = settings.tls()
    limits = httpx2.Limits(
        max_connections=None, max_keepalive_connections=CONNECTIONS_KEPT, keepalive_expiry=IDLE_MAX
    )
    # Plain http needs no certificates, and reading those of the system takes time.
    return lambda: httpx2.AsyncHTTPTransport(verify=False if tls is None else tls, limits=limits)


@cache
def compression_headers() -> Mapping[str, str]:
    """Asks for a compressed answer if httpx2 can read zstd. Python can be built without it."""
    with httpx2.Client(transport=httpx2.BaseTransport(), trust_env=False) as client:
        return {"Accept-Encoding": "zstd"} if "zstd" in client.headers["Accept-Encoding"] else {}


class AttemptError(Exception):
    """One attempt at one endpoint failed. Another node may process the same request."""

    def __init__(
        self, reason: str, *, reached: bool, not_applied: bool, timed_out: bool = False, code: str = ""
    ) -> None:
        super().__init__(reason)
        self.reason = reason
        self.reached = reached
        """Whether the request was sent to a node."""
        self.not_applied = not_applied
        """Whether no node can have carried out the request."""
        self.timed_out = timed_out
        self.code = code
        """The node's word for the reason, if it gave one."""


class HandshakeError(AttemptError):
    """Names the step, because a token can make an endpoint https for a user who has never thought of TLS."""

    def __init__(self, error: BaseException) -> None:
        # httpcore2 keeps the error of `ssl` as an argument of its own.
        cause = _innermost(error)
        if any(isinstance(each, ssl.SSLCertVerificationError) for each in (cause, *cause.args)):
            step = "if the cluster has its own certificate authority, name its file by ca or ROLLCALL_CA"
        else:
            step = "if the node speaks no TLS and you mean plain text, write http:// and name no authority"
        super().__init__(f"{first_cause(error)}; {step}", reached=False, not_applied=True)


@dataclass(frozen=True)
class Budget:
    """The time of one attempt. Its connection may take until the deadline."""

    deadline: float
    share: float = math.inf
    """How long the node may take once it has the request."""
    gate: Gate | None = None
    before_connecting: Callable[[], Awaitable[None]] | None = None
    """Called if the request needs a new connection."""

    @property
    def left(self) -> float:
        """How long the node may take if it gets the request now."""
        return max(min(self.deadline - monotonic(), self.share), 0.0)


async def exchange(
    transport: httpx2.AsyncBaseTransport, request: httpx2.Request, budget: Budget, is_stream: bool
) -> httpx2.Response:
    """Returns the complete answer. If a stream is wanted and the node sends one, its body is still to be read."""
    sent, limit = False, asyncio.timeout_at(budget.deadline)
    connection: Any = None
    has_handshake_failed = False

    async def trace(event: str, info: Mapping[str, Any]) -> None:
        nonlocal sent, connection, has_handshake_failed
        if event.endswith("connect_tcp.started") and budget.before_connecting is not None:
            await budget.before_connecting()
        elif event.endswith("connect_tcp.complete"):
            connection = info["return_value"]
        elif event.endswith("start_tls.failed"):
            has_handshake_failed = True
            # httpcore2 leaves the socket open if a handshake is cancelled.
            await connection.aclose()
        elif event.endswith("send_request_headers.started"):
            if budget.gate is not None:
                await budget.gate()
            if limit.expired():
                raise TimeoutError
            sent = True
            limit.reschedule(monotonic() + budget.left)

    request.extensions = {**request.extensions, "trace": trace}
    response = None
    try:
        async with limit:
            response = await transport.handle_async_request(request)
            response.request = request
            return response if is_stream and response.is_success else await _read(response)
    except BaseException as error:
        if response is not None:
            await response.aclose()
        if isinstance(error, (TimeoutError, httpx2.TimeoutException)):
            reason = "no answer in time" if sent else "no connection in time"
            raise AttemptError(reason, reached=sent, not_applied=not sent, timed_out=True) from error
        if isinstance(error, (httpx2.TransportError, httpx2.DecodingError, OSError)):
            if has_handshake_failed:
                raise HandshakeError(error) from error
            raise AttemptError(first_cause(error), reached=sent, not_applied=not sent) from error
        raise


async def _read(response: httpx2.Response) -> httpx2.Response:
    """Returns the answer with its whole text."""
    is_coded = "content-encoding" in response.headers or "transfer-encoding" in response.headers
    if not is_coded and (length := response.headers.get("content-length")):
        _check_length(response.request, int(length))
        await response.aread()
        return response
    text = bytearray()
    async for part in response.aiter_bytes():
        text += part
        _check_length(response.request, len(text))
    # A response cannot be read twice, and the new one must not decompress the text again.
    headers = response.headers.copy()
    headers.pop("content-encoding", None)
    return httpx2.Response(response.status_code, headers=headers, content=bytes(text), request=response.request)


def _check_length(request: httpx2.Request, length: int) -> None:
    """No node sends more, so the attempt has not reached one, and the client begins no second round for it."""
    if length <= ANSWER_BYTES_MAX:
        return
    bytes_max = BACKUP_BYTES_MAX if request.url.path.endswith("/api/cluster/backup") else ANSWER_BYTES_MAX
    if length > bytes_max:
        raise AttemptError(too_large("its answer", bytes_max), reached=False, not_applied=False)


def _innermost(error: BaseException) -> BaseException:
    while error.__cause__ is not None:
        error = error.__cause__
    return error


def first_cause(error: BaseException) -> str:
    """The errors around the first cause only repeat that the connection failed."""
    error = _innermost(error)
    text = error.strerror if isinstance(error, OSError) else None
    return text or str(error) or type(error).__name__
