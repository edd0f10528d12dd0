"""A proxy before a node, which records requests, and fails as a scenario says."""

import asyncio
import json
import re
import ssl
from collections.abc import Callable

from .machine import reserve_port
from .wire import Address, Listener, Message, Reader, Writer, exchange, race

PORT = reserve_port()
"""The port of every endpoint."""

KINDS: dict[str, Callable[[Message], bool]] = {
    "anything": lambda request: True,
    "probes": lambda request: request.line.startswith("GET /readyz"),
    "requests": lambda request: not KINDS["probes"](request),
    "tokens": lambda request: "authorization" in request.headers,
    "lookups": lambda request: request.line.startswith("GET /api/services?"),
    "writes": lambda request: not request.line.startswith("GET "),
    "heartbeats": lambda request: "/heartbeat" in request.line,
    "watches": lambda request: "/watch" in request.line and "name=orders" in request.line,
    "resumed watches": lambda request: KINDS["watches"](request) and "last-event-id" in request.headers,
    "new watches": lambda request: KINDS["watches"](request) and "last-event-id" not in request.headers,
    "new directories": lambda request: (
        "/watch" in request.line and "name=counter" in request.line and "last-event-id" not in request.headers
    ),
}
"""The kinds of requests that a step can name."""

FOREIGN_BODIES = {
    "text": ("text/plain", b"no route"),
    "HTML": ("text/html", b"<html><body>Please sign in.</body></html>"),
    "JSON": ("application/json", b'{"message": "no route", "code": 5}'),
}

FAULTS = (
    r"hangs|delays by [\d.]+ s|answers \d+ \w+(?: not_applied| unknown)?|loses the answer|drops our headers"
    r"|hides its staleness|sets the tenant|replays changes|adds unknown events|cuts snapshots short"
)


def sender(request: Message) -> str:
    """Nodes without `auth` ignore tokens, so there each client sends its name as its token."""
    return request.headers.get("authorization", "").removeprefix("Bearer ")


class Front:
    """One endpoint. `faults` has a fault for each kind of request, and the first match counts."""

    def __init__(self, host: str, node: Address) -> None:
        self.node = node
        self.listener = Listener((host, PORT), self._serve)
        self.tls: ssl.SSLContext | None = None
        self.keeps_connections = True
        self.faults: dict[str, str] = {}
        self.requests: list[Message] = []
        self.streams: list[Message] = []

    def _fault(self, request: Message) -> str:
        return next((fault for kind, fault in self.faults.items() if KINDS[kind](request)), "")

    async def _serve(self, reader: Reader, writer: Writer) -> None:
        if self.tls:
            await writer.start_tls(self.tls)
        while True:
            request = await Message.read(reader)
            self.requests.append(request)
            await self._answer(request, reader, writer)
            if not self.keeps_connections:
                return

    async def _answer(self, request: Message, reader: Reader, writer: Writer) -> None:
        fault = self._fault(request)
        match fault.split():
            case ["hangs"]:
                await reader.read()
                return
            case ["answers", status, what, *outcome]:
                writer.write(bytes(_own_answer(int(status), what, outcome)))
                return
            case ["delays", "by", seconds, "s"]:
                await asyncio.sleep(float(seconds))
            case ["sets", "the", "tenant"]:
                request.headers["x-tenant-id"] = "chosen"
            case ["replays", "changes"] if "last-event-id" in request.headers:
                request.headers["last-event-id"] = re.sub(r"\d+$", "0", request.headers["last-event-id"])
        async with exchange(self.node, request) as (response, events):
            if fault == "loses the answer":
                raise ConnectionResetError
            if fault == "hides its staleness":
                response.headers["rollcall-staleness-ms"] = "0"
            if fault == "drops our headers":
                ours = ("rollcall-", "x-request-id")
                response.headers = {
                    name: text for name, text in response.headers.items() if not name.startswith(ours)
                }
            if not self.keeps_connections:
                response.headers["connection"] = "close"
            writer.write(bytes(response))
            if "transfer-encoding" in response.headers:
                self.streams.append(request)
                try:
                    await race(self._pass_events(request, events, writer), reader.read())
                finally:
                    self.streams.remove(request)
                writer.write(b"0\r\n\r\n")
                raise EOFError

    async def _pass_events(self, request: Message, events: Reader, writer: Writer) -> None:
        while True:
            try:
                event = await events.readuntil(b"\n\n")
            except EOFError:
                return
            fault = self._fault(request)
            if fault == "hangs":
                await asyncio.Future()
            if fault == "adds unknown events":
                event = b'event: weather\ndata: {"sky": "blue"}\n\n' + event
            writer.write(b"%x\r\n%b\r\n" % (len(event), event))
            if fault == "cuts snapshots short" and b"event: snapshot" in event:
                return


def _own_answer(status: int, what: str, outcome: list[str]) -> Message:
    """`what` is a foreign body, or else the code of a node's problem document."""
    problem = {"type": "about:blank", "title": what, "status": status, "detail": what, "code": what}
    problem |= {"request_id": "1", **({"outcome": outcome[0]} if outcome else {})}
    media_type, body = FOREIGN_BODIES.get(what, ("application/problem+json", json.dumps(problem).encode()))
    return Message(f"HTTP/1.1 {status} Status", {"content-type": media_type}, body)
