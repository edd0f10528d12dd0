"""Knows which requests an ASGI application is answering, and which of them are calls that a stop must wait for."""

import asyncio
import re
from collections.abc import Awaitable, Callable, Iterable, Mapping
from concurrent.futures import Future
from contextlib import suppress
from time import monotonic
from typing import Any

Message = Mapping[str, Any]
Send = Callable[[Message], Awaitable[None]]
Application = Callable[[Message, Any, Send], Awaitable[None]]

EVENT_STREAM = b"text/event-stream"

WAITS_FOR_CALLER = re.compile(rb'"state": ?"(TASK_STATE_(INPUT|AUTH)_REQUIRED|(input|auth)-required)"')
"""An A2A task in these states may wait for days, and a subscription to it stays open."""

SILENCE_MAX = 5.0
"""A stream that may be endless counts as idle after this many seconds without an event."""


class OpenRequest:
    """The server's loop changes it. Any thread may read it."""

    def __init__(self, scope: Message, send: Send) -> None:
        self._scope = scope
        self._send = send
        self._loop = asyncio.get_running_loop()
        self._is_stream: bool | None = None
        """Whether the response is an event stream. None until it begins."""
        self._last_event = b""
        self._last_event_at = monotonic()
        self._ending: Future[None] | None = None
        self.is_answered = False

    async def send(self, message: Message) -> None:
        """Passes a message of the application on to the server."""
        if self._ending is not None:
            return
        await self._send(message)
        if message["type"] == "http.response.start":
            self._is_stream = EVENT_STREAM in _header(message.get("headers", ()), b"content-type")
        elif message["type"] == "http.response.body":
            self.is_answered = not message.get("more_body")
            body = message.get("body", b"")
            # A line that begins with a colon only keeps the connection alive.
            if self._is_stream and body[:1] not in (b"", b":"):
                self._last_event = body
                self._last_event_at = monotonic()

    @property
    def is_call(self) -> bool:
        """Whether a caller waits for the end of the response."""
        if self.is_answered or self.is_idle_agent_stream:
            return False
        if not self.may_be_endless:
            return True
        # A browser's `EventSource` asks in this way, and connects again by itself.
        return not self._accepts_stream and monotonic() - self._last_event_at < SILENCE_MAX

    @property
    def is_streamed_call(self) -> bool:
        """Whether the caller may have to answer a question on this stream by another request."""
        is_stream = self._accepts_stream if self._is_stream is None else self._is_stream
        return is_stream and self._scope["method"] != "GET" and self.is_call

    @property
    def may_be_endless(self) -> bool:
        """Whether it is an event stream that answers a GET. A2A's subscription to a task ends with that task."""
        return bool(self._is_stream) and self._scope["method"] == "GET" and ":subscribe" not in self._scope["path"]

    @property
    def is_idle_agent_stream(self) -> bool:
        """Whether it is a stream of MCP or A2A on which no result is due."""
        if not self._is_stream:
            return False
        headers = self._scope["headers"]
        if self._scope["method"] == "GET" and any(name.startswith(b"mcp-") for name, _ in headers):
            return True
        if _header(headers, b"mcp-method") == b"subscriptions/listen":
            return True
        # The events of an MCP call can contain anything that its tool says.
        is_mcp = any(name.startswith(b"mcp-") for name, _ in headers)
        return not is_mcp and WAITS_FOR_CALLER.search(self._last_event) is not None

    @property
    def _accepts_stream(self) -> bool:
        return EVENT_STREAM in _header(self._scope["headers"], b"accept")

    def end(self) -> None:
        """Completes the stream. The server then tells the application that the client has gone."""
        if self._ending is None and not self._loop.is_closed():
            self._ending = asyncio.run_coroutine_threadsafe(self._complete(), self._loop)

    async def _complete(self) -> None:
        with suppress(OSError, RuntimeError):  # the client or the application has just ended it
            await self._send({"type": "http.response.body", "body": b"", "more_body": False})


class OpenRequests:
    """An ASGI application that stands before the program's own, and changes nothing until a stream is ended."""

    def __init__(self, app: Application) -> None:
        self.app = app
        self._requests: set[OpenRequest] = set()

    async def __call__(self, scope: Message, receive: Any, send: Send) -> None:
        if scope["type"] != "http":
            return await self.app(scope, receive, send)
        request = OpenRequest(scope, send)
        self._requests.add(request)
        try:
            return await self.app(scope, receive, request.send)
        finally:
            self._requests.discard(request)

    def now(self) -> tuple[OpenRequest, ...]:
        """Returns the requests that the application is answering. Any thread may call it."""
        return tuple(self._requests)


def _header(headers: Iterable[tuple[bytes, bytes]], wanted: bytes) -> bytes:
    return b",".join(value for name, value in headers if name.lower() == wanted).lower()
