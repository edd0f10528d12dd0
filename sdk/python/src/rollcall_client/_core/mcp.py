"""What a caller knows of MCP: its sessions, and how a call fails without ending its client. See rules 22 and 23."""

import asyncio
import json
import logging
import os
import re
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from time import monotonic
from typing import Any, NamedTuple
from urllib.parse import quote
from weakref import WeakValueDictionary

import httpx2

from ..service import Service
from . import fork
from .attempts import Attempts
from .failures import is_unreached
from .limits import TooLargeError
from .mcp_questions import QuestionMarker, translate_answer
from .outline import outline
from .recent import Recent
from .urls import Url
from .wire import POLL_PAUSE, Outgoing, Response, Wire, as_object, is_event_stream, json_object

log = logging.getLogger("rollcall_client")

SESSION = "Mcp-Session-Id"
VERSION = "Mcp-Protocol-Version"

ISSUED_BY = ";rollcall-instance="
"""Tells apart the sessions to which two instances gave the same id. Only the client sees it."""

INITIALIZED = b'{"jsonrpc":"2.0","method":"notifications/initialized"}'

INITIALIZE_BYTES_MAX = 16 << 10
"""Bounds what a session keeps. The usual `initialize` has a few hundred bytes."""

RENEWAL_WAIT_MAX = 60.0
"""How long a request waits for the renewal that another one has begun."""

REDIRECTS_MAX = 3

INTERNAL_ERROR = -32603
"""Not the code for a closed connection, after which some frameworks send the call again."""

STATUSES_FOR_CLIENT = (401, 403, 404, 407)
"""A client logs in after these, or learns that its session has ended."""

OUTCOME = re.compile(rb'"(result|error)"\s*:')
EVENT_ID = re.compile(rb"[\r\n]id: ?([^\r\n]+)(?=[\r\n])")

TAIL_BYTES = 512
"""How much of a stream is kept for the next chunk: more than the id of an event has."""

UNKNOWN_SESSION = re.compile(rb"session|not initialized", re.IGNORECASE)


class Place(NamedTuple):
    """Where a session is, and its id there. The id is empty if it was renewed at a server without sessions."""

    service: Service
    """Only its outline."""
    id: str
    renewals: int = 0


@dataclass
class Session:
    """A session as the client knows it, through all renewals."""

    place: Place
    initialize: bytes | None
    """None if the session is not to be renewed."""
    renewing_process: int | None = None
    """A forked child must not wait for its parent's renewal."""
    given_up: Place | None = None
    """A place that has failed after its instance had left. A proxy before it would never refuse a connection."""


class _LoginError(Exception):
    """An instance has refused the credentials for a renewal. The client needs that response to log in."""


class McpMemory:
    """What the requests of one directory have shown."""

    def __init__(self, renews_sessions: bool) -> None:
        self.renews_sessions = renews_sessions
        self.sessions: Recent[Session] = Recent()
        """By the id that the client has."""
        self.resumable: Recent[tuple[object, Place]] = Recent()
        """By a session and an event in the stream of a call: the id of that call, and where it runs."""
        self.streams: Recent[tuple[Service, Url | None]] = Recent()
        """The sessions of the transport `sse`, by the URL for their messages: the outline, and the real URL."""


OpenCalls = WeakValueDictionary[tuple[str, str], Attempts]
"""The calls of one transport, by session and id. Two clients without a session use the same ids."""

Send = Callable[["McpRequest"], Awaitable[Any]]


class McpRequest:
    """One request, which may be none of MCP. Then it is sent as it is."""

    def __init__(self, memory: McpMemory, request: Outgoing) -> None:
        self.request = request
        self._memory = memory
        self._session_id = request.headers.get(SESSION, "")
        self._session = memory.sessions.get(self._session_id)
        self._place = self._session.place if self._session else None
        self._stream = memory.streams.get(str(request.url))
        self._method = request.json_rpc.get("method")
        self._params = as_object(request.json_rpc.get("params"))
        self._is_initialize = self._method == "initialize" and "protocolVersion" in self._params
        is_mcp = VERSION in request.headers or self._session is not None or self._is_initialize
        # With the transport `sse`, a client takes no answer from the response to its message.
        self.reads_body = is_mcp and self._stream is None
        self._is_message = self.reads_body and bool(request.json_rpc) and not request.is_own
        self._is_call = self._is_message and self._method is not None and "id" in request.json_rpc
        self._resumed = memory.resumable.get(f"{self._session_id} {request.headers.get('Last-Event-ID', '')}")
        self._call_id = self._resumed[0] if self._resumed else request.json_rpc.get("id")
        self._is_answer = self._is_message and self._method is None
        renewals = self._place.renewals if self._place and self._is_answer else 0
        self.translated_answer = translate_answer(request.json_rpc, renewals) if renewals else None
        """The body of an answer to a question of a renewed session."""
        self._marker: QuestionMarker | None = None
        self._stream_tail: bytes | None = None
        """The last bytes of the event stream that answers a call. None for any other response."""
        self._is_resumable = False
        self.has_outcome = False
        """Whether the stream of a call has brought its result or its error."""
        self.lost_at: Service | None = None
        """For a step of a renewal, the instance that has lost the session."""

    @property
    def binding(self) -> tuple[Service | None, Url | None]:
        """The only instance that may get the request, and the path and query if that instance has named them."""
        return self._stream or (self._place.service if self._place and self._place.id else None, None)

    @property
    def headers(self) -> dict[str, str | None]:
        """The headers to replace. None removes one."""
        if self._place is not None and self.translated_answer:
            return {SESSION: self._place.id or None, "Content-Length": str(len(self.translated_answer))}
        if self._place is not None:
            return {SESSION: self._place.id or None}
        return {SESSION: self._session_id.partition(ISSUED_BY)[0]} if self._session_id else {}

    @property
    def can_renew(self) -> bool:
        """Whether it renews a lost session. Answers, notifications and resumed streams are of the old one."""
        opens_stream = self.request.method == "GET" and "Last-Event-ID" not in self.request.headers
        return bool(self._session and self._session.initialize) and (self._is_call or opens_stream)

    def begin(self, attempts: Attempts, open_calls: OpenCalls) -> None:
        """Remembers a call, or learns of its cancellation.

        Before MCP 2026-07-28, a timeout leaves the HTTP request open. Only a notification tells of the hang.
        """
        if VERSION not in self.request.headers:
            return
        if self._method == "subscriptions/listen":
            attempts.awaits_answer = attempts.is_work = False
        elif self._method == "notifications/cancelled":
            if cancelled := open_calls.pop((self._session_id, repr(self._params.get("requestId"))), None):
                cancelled.interrupted(asyncio.CancelledError())
                attempts.pick_again()
        elif self._method is not None and "id" in self.request.json_rpc:
            open_calls[self._session_id, repr(self.request.json_rpc["id"])] = attempts

    def answered(self, response: Response, service: Service) -> None:
        """Learns from the head of the response, and gives it the session's id that the client knows."""
        issued = response.headers.get(SESSION, "")
        is_success = response.status_code < 300
        if self.request.is_own:
            self._place = self._place or (Place(outline(service), issued) if is_success else None)
        elif self._place is not None and issued and (issued == self._place.id or not is_success):
            response.headers[SESSION] = self._session_id
        elif is_success and issued:
            response.headers[SESSION] = self._keep_session(Place(outline(service), issued))
        if is_success and self.request.method == "DELETE":
            self._memory.sessions.forget(response.headers.get(SESSION, self._session_id))
        if is_success and is_event_stream(response):
            if self._is_call or self._resumed:
                self._stream_tail, self._is_resumable = b"\n\n", bool(self._resumed)
            if self._place is not None and self._place.renewals:
                self._marker = QuestionMarker(self._place.renewals)
            if self._stream_tail or self._marker:
                response.headers.pop("Content-Length", None)

    def give_up_place(self) -> None:
        """Lets the next request renew the session without asking its instance first."""
        if self._session is not None:
            self._session.given_up = self._place

    def first_event(self, events: str, data: str, service: Service, target: Url) -> None:
        """With the transport `sse`, the URL in this event is all that identifies a session."""
        if re.search(r"^event: ?endpoint$", events, re.MULTILINE):
            known_url = str(Url.parse(data, self.request.url))
            self._memory.streams.put(known_url, (outline(service), Url.parse(data, target)))

    def received(self, chunk: bytes) -> bytes:
        """Notes whether the stream of a call has its outcome, or an id by which the client can ask for the rest.

        Returns what the client gets.
        """
        chunk = self._marker.feed(chunk) if self._marker else chunk
        if self._stream_tail is not None:
            text = self._stream_tail + chunk
            self.has_outcome = self.has_outcome or bool(OUTCOME.search(text))
            for event_id in EVENT_ID.findall(text):
                self._is_resumable = True
                if self._place is not None:
                    key = f"{self._session_id} {event_id.decode(errors='replace')}"
                    self._memory.resumable.put(key, (self._call_id, self._place))
            self._stream_tail = text[-TAIL_BYTES:]
        return chunk

    def last_event(self, error: Exception | None) -> bytes:
        """What to add to a stream that has broken or ended, so that its call fails at once. Empty for nothing."""
        # Only the connection may have broken. The client then asks for the rest, and the call fails if that does.
        is_resumed = self._is_resumable and not self.has_outcome and (error is None or self._session is not None)
        if self._stream_tail is None or is_resumed or (error is None and self.has_outcome):
            return b""
        reason = _describe(error) if error else "the instance ended its response without a result"
        # Under another name, the client skips half an event. It would otherwise report that as bad JSON.
        is_within_event = not self._stream_tail.endswith((b"\n\n", b"\r\n\r\n"))
        ending = b"\nevent: broken\n\n" if is_within_event else b"\n"
        return ending + self._error_event(reason)

    async def deliver(self, send: Send, wire: Wire) -> Any:
        """Sends the request. If a message of MCP fails, answers it in the instance's place."""
        if self._is_answer and self._place and self._place.renewals and not self.translated_answer:
            return wire.response(202, b"")
        if self._resumed:
            return await self._resume(self._resumed[1], send, wire)
        try:
            response = await self._send_in_session(send, wire)
            is_stream = response.status_code < 400 and is_event_stream(response)
            if is_stream or not (self._is_message and wire.fatal_errors):
                return response
            # Once the client has the head, nothing could replace a document that breaks off.
            body = await wire.read(response)
        except Exception as error:
            if self._session and self._session.initialize and self.request.method == "DELETE" and is_unreached(error):
                self._memory.sessions.forget(self._session_id)
                return wire.response(204, b"")
            if self._is_message and isinstance(error, (TooLargeError, *wire.fatal_errors)):
                return self._failure(wire, _describe(error))
            raise
        return self._without_fatal_status(response, body, wire)

    async def _resume(self, place: Place, send: Send, wire: Wire) -> Any:
        """Asks for the rest of a call's stream. A client whose attempts fail would leave the call to its timeout."""
        reason = "its session is gone"
        fatal_errors: tuple[type[Exception], ...] = (TooLargeError, *wire.fatal_errors)
        try:
            if place is self._place:
                response = await send(self)
                if response.status_code < 400 or response.status_code in (401, 403, 407):
                    return response
                await wire.read(response)
                reason = f"the instance answered with the status {response.status_code}"
        except fatal_errors as error:
            reason = _describe(error)
        return wire.response(200, self._error_event(f"the call cannot be resumed: {reason}"), "text/event-stream")

    def _error_event(self, reason: str) -> bytes:
        return b"event: message\ndata: " + self._error(reason) + b"\n\n"

    def _without_fatal_status(self, response: Response, body: bytes, wire: Wire) -> Any:
        """A bad status ends a client of mcp 1. A handshake needs its status. Later clients send `Mcp-Method`."""
        status = response.status_code
        is_harmless = status < 400 or status in STATUSES_FOR_CLIENT or "Mcp-Method" in self.request.headers
        if is_harmless or self._is_initialize:
            return response
        return self._failure(wire, f"the instance answered with the status {status}", json_object(body).get("error"))

    def _failure(self, wire: Wire, reason: str, given: object = None) -> Any:
        return wire.response(200, self._error(reason, given)) if self._is_call else wire.response(202, b"")

    def _error(self, reason: str, given: object = None) -> bytes:
        """Prefers the error that the instance has given, if that has the form of JSON-RPC."""
        error = as_object(given)
        if not (isinstance(error.get("code"), int) and isinstance(error.get("message"), str)):
            error = {"code": INTERNAL_ERROR, "message": reason}
        return json.dumps({"jsonrpc": "2.0", "id": self._call_id, "error": error}).encode()

    def _keep_session(self, place: Place) -> str:
        """Returns the id by which the client knows the session."""
        body = self.request.body or b""
        is_renewed = self._memory.renews_sessions and self._is_initialize
        if is_renewed and len(body) > INITIALIZE_BYTES_MAX:
            log.warning("an MCP session cannot be renewed: its `initialize` has over %d bytes", INITIALIZE_BYTES_MAX)
            is_renewed = False
        with fork.lock:
            id = place.id
            other = self._memory.sessions.get(id)
            if id == self.headers.get(SESSION):
                id = self._session_id
            elif other and (other.place.service.url, other.place.id) != (place.service.url, id):
                id += ISSUED_BY + quote(place.service.id, safe="")
            self._memory.sessions.put(id, Session(place, body if is_renewed else None))
        return id

    async def _send_in_session(self, send: Send, wire: Wire) -> Any:
        """Sends the request a second time only if it got no connection, or was refused for its session."""
        if self._session is None or not self.can_renew:
            return await send(self)
        response = None if self._session.given_up is self._place else await self._send_unless_lost(send, wire)
        if response is not None:
            return response
        try:
            await self._renew(self._session, send, wire)
        except _LoginError as refusal:
            return refusal.args[0]
        self._place = self._session.place
        return await send(self)

    async def _send_unless_lost(self, send: Send, wire: Wire) -> Any:
        try:
            response = await send(self)
        except Exception as error:
            if is_unreached(error):
                return None
            raise
        if response.status_code not in (400, 404):
            return response
        # Many servers say it by 400. A 404 for a GET may only mean that the server offers no stream.
        names_session = UNKNOWN_SESSION.search(await wire.read(response))
        return None if names_session or (response.status_code == 404 and self._is_call) else response

    async def _renew(self, session: Session, send: Send, wire: Wire) -> None:
        """Of all requests that have found the session lost, one renews it, and the others wait."""
        deadline = monotonic() + RENEWAL_WAIT_MAX
        while True:
            with fork.lock:
                if session.place is not self._place:
                    return
                if session.renewing_process != os.getpid():
                    session.renewing_process = os.getpid()
                    break
            if monotonic() > deadline:
                raise wire.unreachable("the MCP session is lost, and its renewal takes too long")
            await wire.pause(POLL_PAUSE)
        try:
            lost = session.place.service.id
            place = await self._send_own(session.initialize or b"", None, send, wire)
            await self._send_own(INITIALIZED, place, send, wire)
            session.place = place._replace(renewals=session.place.renewals + 1)
            log.warning("an MCP session of %s is gone with its state, and was renewed at %s", lost, place.service.id)
        finally:
            session.renewing_process = None

    async def _send_own(self, body: bytes, place: Place | None, send: Send, wire: Wire) -> Place:
        """Sends one step of the handshake. It has the present request's headers, whose credentials are the latest."""
        dropped = (SESSION, "Mcp-Method", "Mcp-Name", *(() if place else (VERSION,)))
        headers = httpx2.Headers(self.request.headers)
        for name in dropped:
            headers.pop(name, None)
        headers.update({"Accept": "application/json, text/event-stream", "Content-Type": "application/json"})
        headers["Content-Length"] = str(len(body))
        request = Outgoing("POST", self.request.url.without_instance(), headers, body, is_own=True)
        for _ in range(1 + REDIRECTS_MAX):
            step = McpRequest(self._memory, request)
            step._place, step.reads_body = place, True
            step.lost_at = self._place.service if self._place else None
            response = await send(step)
            if response.status_code in (401, 403):
                await wire.read(response)
                raise _LoginError(response)
            outcome = OUTCOME.search(await wire.read(response, until=OUTCOME))
            if response.status_code < 300 and step._place and (place or (outcome and outcome[1] == b"result")):
                return step._place
            location = Url.parse(response.headers.get("Location", ""), request.url)
            if response.status_code not in (307, 308) or location is None or location.origin != request.url.origin:
                break
            request = replace(request, url=location)
        raise wire.unreachable("the MCP session is lost, and the instance that was asked refused a new one")


def _describe(error: Exception) -> str:
    """Other errors than those of connecting can quote a header, and a server may pass this text to its own caller."""
    detail = f": {error}" if is_unreached(error) or isinstance(error, TooLargeError) else ""
    return f"the request failed with {type(error).__name__}{detail}"
