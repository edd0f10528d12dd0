"""Refuses the late calls of an MCP session. Their tools could ask the client back when the port is already closed."""

import json
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

Message = Mapping[str, Any]
Send = Callable[[Message], Awaitable[None]]
Receive = Callable[[], Awaitable[Message]]

BODY_BYTES_MAX = 4 * 2**20
"""The official servers refuse a larger request."""


async def read_ahead(receive: Receive) -> tuple[bytes, Receive]:
    """Returns the body of a request, and a function that gives it to the application once more."""
    messages: deque[Message] = deque()
    body = bytearray()
    has_more = True
    while has_more and len(body) <= BODY_BYTES_MAX:
        message = await receive()
        messages.append(message)
        body += message.get("body", b"")
        has_more = message.get("more_body", False)

    async def receive_again() -> Message:
        return messages.popleft() if messages else await receive()

    return bytes(body), receive_again


def call_that_may_ask(body: bytes) -> Message | None:
    """Returns None for answers, notifications, lists and pings, and for a body that is no JSON-RPC."""
    try:
        parsed: Any = json.loads(body)
    except ValueError, RecursionError:
        return None
    batch: Any = parsed if body.lstrip().startswith(b"[") else [parsed]
    for message in batch:
        match message:
            case {"id": call_id, "method": str(method)} if method != "ping" and not method.endswith("/list"):
                return {"id": call_id, "method": method}
            case _:
                continue
    return None


async def refuse(send: Send, call: Message, has_open_call: bool) -> None:
    """After 404, a client begins a new session. It would then give up the calls that are open in this one."""
    status = 503 if has_open_call else 404
    error = {"code": -32001, "message": "Session not found: the server is stopping"}
    if has_open_call:
        error = {"code": -32000, "message": "The server is stopping, and takes no further call"}
    body = json.dumps({"jsonrpc": "2.0", "id": call["id"], "error": error}).encode()
    headers = [(b"content-type", b"application/json"), (b"connection", b"close")]
    await send({"type": "http.response.start", "status": status, "headers": headers})
    await send({"type": "http.response.body", "body": body})
