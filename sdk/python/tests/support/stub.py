"""A stub node on loopback. It accepts one request per connection, and reacts as the test says.

Probes do not count: they find a ready node.
"""

import atexit
import json
import socket
import threading
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Self

from .until import until


@dataclass(frozen=True)
class Received:
    line: str
    """Method and target, such as `GET /api/services?limit=1`."""
    headers: dict[str, str]
    body: Any


Reaction = tuple[int, Any] | bytes | str
"""Status and body of an answer, or all its bytes.

Or `disconnect`, `hang`, or the text of an event stream, after lines with headers.
"""


class Stub:
    def __init__(self, react: Callable[[Received, int], Reaction]) -> None:
        self.seen: list[Received] = []
        self._react = react
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._open: list[socket.socket] = []
        self.endpoint = f"http://127.0.0.1:{self._listener.getsockname()[1]}"
        self._thread = threading.Thread(target=self._serve, daemon=True)
        self._thread.start()

    @classmethod
    def answering(cls, status: int, body: Any) -> Self:
        return cls(lambda _request, _before: (status, body))

    @property
    def lines(self) -> list[str]:
        return [request.line for request in self.seen]

    def wait_for(self, line: str) -> Received:
        """Waits until a request has arrived whose line begins like this."""

        def found() -> Received | None:
            return next((request for request in self.seen if request.line.startswith(line)), None)

        return until(line, found)

    def push(self, events: str) -> None:
        """Continues the streams that the client has not closed."""
        for connection in tuple(self._open):
            with suppress(OSError):
                connection.sendall(events.encode())

    def end_streams(self) -> None:
        for connection in tuple(self._open):
            connection.close()

    def close(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._thread.join()
        self._listener.close()
        self.end_streams()

    def _serve(self) -> None:
        while True:
            try:
                connection, _ = self._listener.accept()
            except OSError:
                return
            request = _read(connection)
            if request is None:
                connection.close()
                continue
            reaction: Reaction = 200, {"ready": True}
            if request.line != "GET /readyz":
                self.seen.append(request)
                reaction = self._react(request, len(self.seen) - 1)
            if reaction == "hang":
                self._open.append(connection)
            elif reaction == "disconnect":
                connection.close()
            elif isinstance(reaction, bytes):
                connection.sendall(reaction)
                connection.close()
            elif isinstance(reaction, str):
                headers, end, events = reaction.rpartition("\r\n")
                head = f"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n{headers}{end}\r\n"
                self._open.append(connection)
                connection.sendall((head + events).encode())
            else:
                status, body = reaction
                text = json.dumps(body).encode()
                head = f"HTTP/1.1 {status} x\r\ncontent-type: application/json\r\ncontent-length: {len(text)}\r\n"
                if status == 200 and "revision" in body:
                    head += f"rollcall-revision: {body['revision']}\r\n"
                if status == 200 and "epoch" in body:
                    head += f"rollcall-epoch: {body['epoch']}\r\n"
                if "cluster" in body:
                    head += f"rollcall-cluster: {body['cluster']}\r\n"
                connection.sendall(head.encode() + b"connection: close\r\n\r\n" + text)
                connection.close()


Start = Callable[[Callable[[Received, int], Reaction]], Stub]
"""The type of the fixture `stub`."""


def service(id: str) -> dict[str, Any]:
    """An instance as a node shows it."""
    shown: dict[str, Any] = {"id": id, "name": "web", "url": "http://10.0.0.7:8080", "type": "service"}
    shown |= {"status": "active", "tags": [], "capabilities": [], "metadata": {}, "weight": 1}
    return {**shown, "revision": 7, "lease": {"id": 1}}


def event_stream(present: dict[str, Any], point: str = "0-7") -> str:
    """The events of a watch that begins with this instance."""
    return f"event: snapshot\ndata: {json.dumps({'service': present})}\n\nevent: synced\nid: {point}\ndata: {{}}\n\n"


def closed_endpoint() -> str:
    """An endpoint without a listener. Its port stays bound, so that no later listener gets it."""
    reserved = socket.socket()
    atexit.register(reserved.close)
    reserved.bind(("127.0.0.1", 0))
    return f"http://127.0.0.1:{reserved.getsockname()[1]}"


def problem(status: int, code: str, **more: Any) -> dict[str, Any]:
    return {"status": status, "code": code, "detail": "the detail", "request_id": "r-1", **more}


def _read(connection: socket.socket) -> Received | None:
    data = b""
    while b"\r\n\r\n" not in data:
        piece = connection.recv(65536)
        if not piece:
            return None
        data += piece
    head, _, body = data.partition(b"\r\n\r\n")
    first, *rest = head.decode().split("\r\n")
    headers = {name.lower(): value for name, _, value in (line.partition(": ") for line in rest)}
    while len(body) < int(headers.get("content-length", 0)):
        body += connection.recv(65536)
    return Received(first.removesuffix(" HTTP/1.1"), headers, json.loads(body) if body else None)
