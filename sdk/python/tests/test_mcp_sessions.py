"""A failed MCP call fails alone, and a lost session is renewed. `tests/contract` has the usual cases."""

import asyncio
import gzip
import json
from typing import Any

import httpx2
import pytest
from conftest import Cluster
from support.stub import Reaction, Received, Start, Stub
from support.until import until
from test_transports import WEB, Connect, connect, directory_of, head

from rollcall_client import Directory

__all__ = ["connect"]

VERSION = {"Mcp-Protocol-Version": "2025-11-25"}
IN_SESSION = {**VERSION, "Mcp-Session-Id": "first"}
INITIALIZE = {"jsonrpc": "2.0", "id": 0, "method": "initialize", "params": {"protocolVersion": "2025-11-25"}}
CALL = {"jsonrpc": "2.0", "id": 7, "method": "tools/call"}
STREAM = "content-type: text/event-stream"


def serving(session: str, refusal: Reaction | None = None) -> Any:
    def react(request: Received, before: int) -> Reaction:
        return refusal if before and refusal else head(200, f"mcp-session-id: {session}") + b'{"result": {}}'

    return react


def renewing(faked: Cluster, *servers: Stub) -> Directory:
    """`least_loaded` opens the session at the first server."""
    directory_of(faked, *(server.endpoint for server in servers))
    return faked.client().directory(name="web", renew_sessions=True)


def begin_to_stop(faked: Cluster, directory: Directory, server: Stub) -> None:
    faked.client().register_once("web", server.endpoint, id="0", status="maintenance", ttl=600)
    until("it is stopping", lambda: directory.services[0].status == "maintenance")


@pytest.mark.parametrize(
    "fault",
    [
        "disconnect",
        (503, {}),
        head(200, "content-length: 99") + b'{"res',
        head(200, STREAM) + b'data: {"res',
        head(200, f"{STREAM}\r\ncontent-encoding: gzip\r\ncontent-length: 99") + gzip.compress(b": ping\n\n"),
    ],
)
def test_failed_call_gets_an_error_of_json_rpc(faked: Cluster, stub: Start, fault: Reaction) -> None:
    server = stub(lambda *_: fault)
    with httpx2.Client(transport=directory_of(faked, server.endpoint).transport()) as http:
        response = http.post(WEB, json=CALL, headers=VERSION)
    answer = json.loads(response.text.rpartition("data: ")[2])
    assert (response.status_code, answer["id"], answer["error"]["code"], len(server.seen)) == (200, 7, -32603, 1)


@pytest.mark.parametrize("body", [b'data: {"result": {}}\n\n', b"id: 1\ndata:\n\n"])
def test_complete_or_resumable_stream_stays_as_it_is(
    faked: Cluster, stub: Start, connect: Connect, body: bytes
) -> None:
    post = connect(directory_of(faked, stub(lambda *_: head(200, STREAM) + body).endpoint))
    assert post(WEB, json=CALL, headers=VERSION).content == body


@pytest.mark.parametrize("refusal", [(404, {}), (400, {"error": "No valid session ID provided"})])
def test_session_is_renewed(
    faked: Cluster, stub: Start, connect: Connect, refusal: Reaction, caplog: pytest.LogCaptureFixture
) -> None:
    old, new = stub(serving("first", refusal)), stub(serving("second"))
    post = connect(directory := renewing(faked, old, new))
    post(WEB, json=INITIALIZE)
    begin_to_stop(faked, directory, old)
    response = post(WEB, json=CALL, headers={**IN_SESSION, "Authorization": "latest"})
    assert (response.json(), response.headers["Mcp-Session-Id"]) == ({"result": {}}, "first")
    post(WEB, method="DELETE", headers={**IN_SESSION, "Authorization": "latest"})
    assert [(each.body and each.body["method"], each.headers.get("mcp-session-id")) for each in new.seen] == [
        ("initialize", None),
        ("notifications/initialized", "second"),
        ("tools/call", "second"),
        (None, "second"),
    ]
    assert {each.headers["authorization"] for each in new.seen} == {"latest"}
    assert "renewed at 1" in caplog.text


def test_concurrent_calls_renew_once_and_other_requests_never(faked: Cluster, stub: Start) -> None:
    old, new = stub(serving("first", (404, {}))), stub(serving("second"))
    directory = renewing(faked, old, new)

    async def program() -> None:
        async with httpx2.AsyncClient(transport=directory.transport("least_loaded"), timeout=60) as http:
            await http.post(WEB, json=INITIALIZE)
            begin_to_stop(faked, directory, old)
            await http.delete(WEB, headers=IN_SESSION)
            await http.get(WEB, headers=IN_SESSION)
            await http.post(WEB, json={"jsonrpc": "2.0", "id": 1, "result": {}}, headers=IN_SESSION)
            assert new.seen == []
            await asyncio.gather(*(http.post(WEB, json=CALL, headers=IN_SESSION) for _ in range(5)))

    asyncio.run(program())
    assert [each.body["method"] for each in new.seen] == [
        "initialize",
        "notifications/initialized",
        *["tools/call"] * 5,
    ]


def test_client_learns_that_a_renewal_needs_a_login(faked: Cluster, stub: Start, connect: Connect) -> None:
    old = stub(serving("first", (404, {})))
    post = connect(directory := renewing(faked, old, stub(lambda *_: (401, {"log": "in"}))))
    post(WEB, json=INITIALIZE)
    begin_to_stop(faked, directory, old)
    response = post(WEB, json=CALL, headers=IN_SESSION)
    assert (response.status_code, response.json()) == (401, {"log": "in"})
