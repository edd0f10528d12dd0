"""What routing needs of an HTTP library. It is written once, as coroutines, and serves blocking libraries too."""

import json
import re
from collections.abc import Coroutine, Mapping, MutableMapping
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Protocol, cast

from .limits import ANSWER_BYTES_MAX, TooLargeError, too_large
from .urls import Url

POLL_PAUSE = 0.01
"""How often a request looks whether it can go on. It may wait for any thread or loop, so no event would serve."""

OVERLAP_BYTES = 512
"""What `Wire.read` looks for may begin this far before the latest chunk."""


@dataclass(frozen=True)
class Outgoing:
    """A request before an instance is chosen."""

    method: str
    url: Url
    headers: Mapping[str, str]
    """The case of a name does not matter."""
    body: bytes | None
    """None if it is a stream, which only the library may read."""
    is_own: bool = False
    """Whether the SDK has made this request, and not the program."""

    @cached_property
    def json_rpc(self) -> Mapping[str, Any]:
        """The body if it is one message of JSON-RPC. Else empty."""
        message: Mapping[str, Any] = json_object(self.body) if self.body and b'"jsonrpc"' in self.body else {}
        return message if "jsonrpc" in message else {}


class Response(Protocol):
    """What the responses of httpx2 and requests share."""

    @property
    def status_code(self) -> int: ...
    @property
    def headers(self) -> MutableMapping[str, str]: ...


class Wire(Protocol):
    """One library's operations, for one request of the program."""

    fatal_errors: tuple[type[Exception], ...]
    """The failures of a request that would end the clients which are built on this library."""

    async def read(self, response: Any, until: re.Pattern[bytes] | None = None) -> bytes:
        """Reads the body, or its beginning, and frees the connection. The program can still read a whole body."""
        ...

    async def pause(self, seconds: float) -> None:
        """Waits."""
        ...

    def response(self, status: int, body: bytes, content_type: str = "application/json") -> Any:
        """Makes a response that no instance has sent."""
        ...

    def unreachable(self, reason: str) -> Exception:
        """Makes the library's error for a request that got no connection."""
        ...


def collect(body: bytearray, chunk: bytes, until: re.Pattern[bytes] | None) -> bool:
    """Adds a chunk for `Wire.read`, and returns whether that has read enough. Raises `TooLargeError`."""
    searched = max(len(body) - OVERLAP_BYTES, 0)
    body += chunk
    if len(body) > ANSWER_BYTES_MAX:
        raise TooLargeError(too_large("the instance's answer", ANSWER_BYTES_MAX))
    return bool(until and until.search(body, searched))


def run_blocking[T](work: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine whose `Wire` blocks, so that it never waits for a loop."""
    try:
        work.send(None)
    except StopIteration as end:
        return cast(T, end.value)
    raise AssertionError("a blocking wire never suspends")


def is_event_stream(response: Response) -> bool:
    """Whether the body consists of server-sent events."""
    return response.headers.get("Content-Type", "").lower().startswith("text/event-stream")


def json_object(text: bytes) -> Mapping[str, Any]:
    """Parses an object. Anything else gives an empty one."""
    try:
        return as_object(json.loads(text))
    except ValueError, RecursionError:
        return {}


def as_object(value: object) -> Mapping[str, Any]:
    """Returns a part of JSON if it is an object, and else an empty one."""
    return cast(Mapping[str, Any], value) if isinstance(value, dict) else {}
