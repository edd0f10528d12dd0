"""Knows which requests an ASGI application is answering, and which of them are calls that a stop must wait for."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from concurrent.futures import Future
from contextlib import suppress

from .session_calls import Message, Receive, Send, call_that_may_ask, read_ahead, refuse
from .task_subscription import REQUEST_BYTES_MAX, TaskSubscription, is_task_subscription

Application = Callable[[Message, Receive, Send], Awaitable[None]]

EVENT_STREAM = b"text/event-stream"

STREAM_ENDS_WITHIN = 0.1
"""A client may send its next call when it has a result, and so these seconds before that result's stream ends."""


class OpenRequest:
    """The server's loop changes it. Any thread may read it."""

    def __init__(self, scope: Message, receive: Receive, send: Send) -> None:
        self._scope = scope
        self._receive = receive
        self._send = send
        self._loop = asyncio.get_running_loop()
        self._body = b""
        self._is_stream: bool | None = None
        """Whether the response is an event stream. None until it begins."""
        self._subscription: TaskSubscription | None = None
        self._ending: Future[None] | None = None
        self.is_answered = False
        self.session = _header(scope["headers"], b"mcp-session-id") if scope["method"] == "POST" else b""
        self.is_late = False
        """Whether it came when the stop no longer admitted the calls of sessions."""

    async def receive(self) -> Message:
        """Passes a message of the server on to the application."""
        message = await self._receive()
        self._body += message.get("body", b"")[: REQUEST_BYTES_MAX - len(self._body)]
        return message

    async def send(self, message: Message) -> None:
        """Passes a message of the application on to the server."""
        if self._ending is not None:
            return
        await self._send(message)
        if message["type"] == "http.response.start":
            is_stream = EVENT_STREAM in _header(message.get("headers", ()), b"content-type").lower()
            if is_stream and is_task_subscription(self._scope["path"], self._body):
                self._subscription = TaskSubscription()
            self._is_stream = is_stream
        elif message["type"] == "http.response.body":
            self.is_answered = not message.get("more_body")
            if self._subscription is not None:
                self._subscription.overhear(message.get("body", b""))

    @property
    def is_call(self) -> bool:
        """Whether a caller waits for the end of the response. An event stream that answers a GET may be endless."""
        is_feed = self._is_stream and self._is_plain_get
        return not (self.is_answered or is_feed or self.is_idle_agent_stream)

    @property
    def is_streamed_call(self) -> bool:
        """Whether the caller may have to answer a question on this stream by another request."""
        is_stream = self._is_stream
        if is_stream is None:
            is_stream = EVENT_STREAM in _header(self._scope["headers"], b"accept").lower()
        return is_stream and not self._is_plain_get and self.is_call

    @property
    def is_session_call(self) -> bool:
        """Whether it is a call of an MCP session that was admitted, and has not ended."""
        return bool(self.session) and not self.is_late and self.is_call

    @property
    def is_idle_agent_stream(self) -> bool:
        """Whether it is a stream of MCP or A2A on which no result is due."""
        if not self._is_stream:
            return False
        if self._subscription is not None:
            return self._subscription.waits_for_caller
        headers = self._scope["headers"]
        if self._scope["method"] == "GET":
            return any(name.startswith(b"mcp-") for name, _ in headers)
        return _header(headers, b"mcp-method") == b"subscriptions/listen"

    @property
    def _is_plain_get(self) -> bool:
        return self._scope["method"] == "GET" and self._subscription is None

    def end(self) -> None:
        """Completes the stream. The server then tells the application that the client has gone."""
        if self._ending is None and not self._loop.is_closed():
            self._ending = asyncio.run_coroutine_threadsafe(self._complete(), self._loop)

    async def _complete(self) -> None:
        with suppress(OSError, RuntimeError):  # the client or the application has just ended it
            await self._send({"type": "http.response.body", "body": b"", "more_body": False})


class OpenRequests:
    """An ASGI application that stands before the program's own, and changes nothing until the pause is over."""

    def __init__(self, app: Application) -> None:
        self.app = app
        self._requests: set[OpenRequest] = set()
        self.first_calls: list[OpenRequest] | None = None
        """The streamed calls from the end of the pause. When they have ended, the calls of sessions are refused."""

    async def __call__(self, scope: Message, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            return await self.app(scope, receive, send)
        request = OpenRequest(scope, receive, send)
        self._requests.add(request)
        try:
            # This comes after `add`, so that the thread of the stop sees each call that is admitted.
            request.is_late = self.first_calls is not None and not self.still_streaming(self.first_calls)
            if request.session and request.is_late:
                return await self._admit_or_refuse(scope, request)
            return await self.app(scope, request.receive, request.send)
        finally:
            self._requests.discard(request)

    def now(self) -> tuple[OpenRequest, ...]:
        """Returns the requests that the application is answering. Any thread may call it."""
        return tuple(self._requests)

    def still_streaming(self, calls: Iterable[OpenRequest]) -> list[OpenRequest]:
        """Returns those that are open streamed calls. Any thread may call it."""
        return [call for call in calls if call in self._requests and call.is_streamed_call]

    async def _admit_or_refuse(self, scope: Message, request: OpenRequest) -> None:
        body, receive_again = await read_ahead(request.receive)
        call = call_that_may_ask(body)
        if call is None:
            return await self.app(scope, receive_again, request.send)
        if self._has_open_call(request.session):
            await asyncio.sleep(STREAM_ENDS_WITHIN)
        return await refuse(request.send, call, self._has_open_call(request.session))

    def _has_open_call(self, session: bytes) -> bool:
        return any(each.session == session and each.is_session_call for each in self._requests)


def _header(headers: Iterable[tuple[bytes, bytes]], wanted: bytes) -> bytes:
    return b",".join(value for name, value in headers if name.lower() == wanted)
