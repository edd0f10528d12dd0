"""As much of A2A and MCP as shows where a client sends a conversation. Each replica knows only its own."""

import json
import uuid
from typing import Any

from .wire import Message

Json = dict[str, Any]

CARD_PATH = "/.well-known/agent-card.json"
SESSION = "mcp-session-id"
EVENT_STREAM = {"content-type": "text/event-stream", "transfer-encoding": "chunked"}


def respond(status: int, body: object, headers: dict[str, str] | None = None) -> Message:
    """Each call has its own connection, so a fault of the listener applies at once."""
    headers = {"connection": "close", "content-type": "application/json", **(headers or {})}
    return Message(f"HTTP/1.1 {status} Status", headers, json.dumps(body).encode() if body else b"")


class Agent:
    """The memory of one process."""

    def __init__(self, name: str, url: str) -> None:
        self._name = name
        self._url = url
        self._known: set[str] = set()
        self._sessions: dict[str, bool] = {}
        """Whether the client has sent `notifications/initialized`."""

    def answer(self, request: Message) -> Message | None:
        """Returns None for a request of neither protocol."""
        path = request.line.split()[1]
        if path == CARD_PATH:
            interfaces = [
                {"url": f"{self._url}/rest", "protocolBinding": "HTTP+JSON"},
                {"url": "http://localhost:1/rpc", "protocolBinding": "JSONRPC"},
            ]
            return respond(200, {"name": "counter", "supportedInterfaces": interfaces})
        if "a2a-version" in request.headers:
            return self._answer_a2a(path, json.loads(request.body or "{}"))
        if b'"jsonrpc"' in request.body:
            return self._answer_mcp(request.headers.get(SESSION), json.loads(request.body))
        return None

    def _new_id(self, kind: str) -> str:
        id = f"{kind}-{uuid.uuid4()}"
        self._known.add(id)
        return id

    def _answer_a2a(self, path: str, body: Json) -> Message:
        params = body.get("params", body)
        message = params.get("message", {})
        named = message.get("taskId") or message.get("contextId") or params.get("id") or path.partition("/tasks/")[2]
        if named and named not in self._known:
            return respond(404, {"error": f"{self._name} does not know {named}"})
        task = {"id": self._new_id("task"), "contextId": self._new_id("context"), "metadata": {"by": self._name}}
        result = {"task": task} if message else task
        return respond(200, {"jsonrpc": "2.0", "id": body["id"], "result": result} if "jsonrpc" in body else result)

    def _answer_mcp(self, session: str | None, message: Json) -> Message:
        reply = {"jsonrpc": "2.0", "id": message.get("id")}
        if message["method"] == "initialize":
            session = self._new_id("session")
            self._sessions[session] = False
            result = {"protocolVersion": message["params"]["protocolVersion"], "capabilities": {}, "serverInfo": {}}
            return respond(200, {**reply, "result": result}, {SESSION: session})
        if session not in self._sessions:
            return respond(404, {**reply, "error": {"code": -32001, "message": "Session not found"}})
        if message["method"] == "notifications/initialized":
            self._sessions[session] = True
            return respond(202, None)
        if not self._sessions[session]:
            return respond(400, {**reply, "error": {"code": -32600, "message": "Not initialized"}})
        return respond(200, {**reply, "result": {"by": self._name}}, {SESSION: session})
