"""Tells what the error of a call says about the other program, whichever library made the call."""

import asyncio
import json
import re
import socket
import ssl
from collections.abc import Container, Iterator, Sequence
from contextlib import suppress
from traceback import walk_tb
from types import CodeType, FunctionType
from typing import Any, cast

UNREACHED = frozenset(
    {
        "ClientConnectorError",  # aiohttp
        "ConnectError",  # httpx, httpx2, httpcore
        "ConnectTimeout",  # httpx, httpx2, httpcore, requests
        "ConnectTimeoutError",  # urllib3
        "ConnectionTimeoutError",  # aiohttp
        "NameResolutionError",  # urllib3
        "NewConnectionError",  # urllib3
    }
)
"""The names of errors that libraries raise only before they send a request."""

INTERRUPTED = frozenset(
    {
        "ClientOSError",  # aiohttp
        "ClientPayloadError",  # aiohttp
        "IncompleteRead",  # urllib
        "IncompleteReadError",  # asyncio
        "ProtocolError",  # urllib3, and the base of RemoteProtocolError in httpx, httpx2, httpcore
        "ReadError",  # httpx, httpx2, httpcore
        "ReadTimeout",  # httpx, httpx2, httpcore, requests
        "ReadTimeoutError",  # urllib3
        "ServerDisconnectedError",  # aiohttp
        "WriteError",  # httpx, httpx2, httpcore
        "WriteTimeout",  # httpx, httpx2, httpcore
    }
)
"""The names of errors of a connection that existed."""

LOCAL = frozenset({"LocalProtocolError", "PoolTimeout"})
"""These look like the ones above, but are the caller's own fault."""

UNAVAILABLE = (502, 503, 504)
"""A proxy before a broken instance answers 502 or 504. None of the three proves that the request had no effect."""

MCP_CODES = (-32000, -32001)
"""The client of MCP has these for a closed connection and a timeout."""

MCP_BEFORE_TOOL = ("server/discover", "initialize", "notifications/initialized", "tools/call")
"""The client of MCP may send any other request after a tool has run, such as `tools/list` for its result's schema."""

AGENTS_UNREACHED = r"^Failed to connect to MCP server .*: Could not reach the server\.$"
AGENTS_BROKEN = r"^Failed to .*MCP server .*: (Connection (lost|timeout)|Request failed|HTTP error 50[234])"
"""openai-agents drops the cause of its `UserError`, and leaves only these texts."""

AFTER_ANSWER = frozenset({"resolve_redirects", "http_error_302", "_handle_reconnection"})
"""Functions of requests, urllib and mcp that connect again after the first request has arrived."""

WITH_HISTORY = frozenset({"_send_handling_redirects", "_request"})
"""Functions of httpx, httpx2 and aiohttp that do so if their `history` has a redirect."""


def _code(function: object) -> CodeType:
    return cast(FunctionType, function).__code__


CONNECTING = frozenset(
    map(_code, (socket.create_connection, asyncio.BaseEventLoop.create_connection, ssl.SSLContext.wrap_socket))
)
"""These functions raise errors only before there is a connection. urllib and many other libraries use them."""


def is_unreached(error: BaseException) -> bool:
    """Whether there never was a connection. In a group, that must hold for every error."""
    causes = list(_causes(error))
    if any(_was_connected(cause) or _follows_answer(cause) or _may_follow_tool(cause) for cause in causes):
        return False
    members = [member for cause in causes for member in _members(cause)]
    # A library that tries several addresses of a host gives their errors as a group, below an error of its own.
    for cause in causes:
        if _was_connecting(cause):
            return True
        if _members(cause):
            return all(map(is_unreached, members))
    return False


def is_broken(error: BaseException) -> bool:
    """Whether the other program was not reached, hung, dropped the connection, or answered 502 to 504."""
    causes = list(_causes(error))
    return not any(_is_named(cause, LOCAL) for cause in causes) and any(
        isinstance(cause, (TimeoutError, ConnectionError, ssl.SSLError))
        or _is_named(cause, INTERRUPTED | UNREACHED)
        or (_is_named(cause, {"MCPError"}) and getattr(cause, "code", None) in MCP_CODES)
        or _agents_say(cause, AGENTS_BROKEN)
        or unavailable_status(cause)
        or unavailable_status(getattr(cause, "response", None))
        or any(map(is_broken, _members(cause)))
        for cause in causes
    )


def status_of(response: object) -> int:
    """The status of a response, or of an error that stands for one. 0 for anything else."""
    # It may be any result of the program, whose attributes can raise anything.
    with suppress(Exception):
        status = getattr(response, "status_code", None) or getattr(response, "status", None)
        return status if isinstance(status, int) else 0
    return 0


def unavailable_status(response: object) -> int | None:
    """The status, if it is one of `UNAVAILABLE`."""
    status = status_of(response)
    return status if status in UNAVAILABLE else None


def _is_named(error: BaseException, names: Container[str]) -> bool:
    return any(kind.__name__ in names for kind in type(error).__mro__)


def _agents_say(error: BaseException, pattern: str) -> bool:
    return _is_named(error, {"UserError"}) and re.search(pattern, str(error)) is not None


def _members(error: Any) -> Sequence[BaseException]:
    return cast(Any, error).exceptions if isinstance(error, BaseExceptionGroup) else ()


def _was_connected(error: BaseException) -> bool:
    # aiohttp derives its error for connecting from that for a broken connection.
    return _is_named(error, INTERRUPTED) and not _is_named(error, UNREACHED)


def _was_connecting(error: BaseException) -> bool:
    """Whether the error ended an attempt to connect, such as one that took too long."""
    return (
        isinstance(error, (ConnectionRefusedError, socket.gaierror, ssl.SSLCertVerificationError))
        or _is_named(error, UNREACHED)
        or _agents_say(error, AGENTS_UNREACHED)
        or any(frame.f_code in CONNECTING for frame, _ in walk_tb(error.__traceback__))
    )


def _follows_answer(error: BaseException) -> bool:
    return any(
        frame.f_code.co_name in AFTER_ANSWER
        or (frame.f_code.co_name in WITH_HISTORY and frame.f_locals.get("history"))
        for frame, _ in walk_tb(error.__traceback__)
    )


def _may_follow_tool(error: Any) -> bool:
    """One call of an MCP tool is several requests."""
    if functions := _functions(error, "agents.mcp."):
        # openai-agents hides the request, and may open a second session to repeat a call.
        return "connect" not in functions
    if not (_is_named(error, UNREACHED) and _functions(error, "mcp.client.")):
        return False
    with suppress(AttributeError, RuntimeError, ValueError, LookupError):
        if error.request.method == "GET":
            # The handshake of the transport `sse` has no version yet.
            return "Mcp-Protocol-Version" in error.request.headers
        message = json.loads(error.request.content)
        continues_call = any(name in message.get("params", ()) for name in ("inputResponses", "requestState"))
        return continues_call or message["method"] not in MCP_BEFORE_TOOL
    return True


def _functions(error: BaseException, package: str) -> set[str]:
    """The functions of a package through which the error has passed."""
    frames = (frame for frame, _ in walk_tb(error.__traceback__))
    return {frame.f_code.co_name for frame in frames if frame.f_globals.get("__name__", "").startswith(package)}


def _causes(error: BaseException) -> Iterator[BaseException]:
    """The error and its causes.

    Libraries keep a cause in `__cause__`, in `reason` (urllib, urllib3) or as an argument (requests). `__context__`
    does not count: the program may have handled that error before the call.
    """
    seen: set[int] = set()
    left: list[object] = [error]
    while left:
        cause = left.pop()
        if isinstance(cause, BaseException) and id(cause) not in seen:
            seen.add(id(cause))
            yield cause
            left += [cause.__cause__, getattr(cause, "reason", None), *cause.args]
