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


def test_late_answer_confirms_no_question_of_the_renewed_session(
    faked: Cluster, stub: Start, connect: Connect
) -> None:
    def asks(request: Received, before: int) -> Reaction:
        question = b'id: 1\r\ndata: {"jsonrpc": "2.0", "id": 0,\r\ndata: "method": "elicitation/create"}\r\n\r\n'
        is_call = request.body.get("method") == "tools/call"
        return head(200, STREAM) + question if is_call else serving("second")(request, before)

    old, new = stub(serving("first", (404, {}))), stub(asks)
    post = connect(directory := renewing(faked, old, new))
    post(WEB, json=INITIALIZE)
    begin_to_stop(faked, directory, old)
    event_id, data = post(WEB, json=CALL, headers=IN_SESSION).text.strip().splitlines()
    assert event_id == "id: 1"
    for id, result in ((0, "late"), (json.loads(data.removeprefix("data: "))["id"], "meant")):
        assert post(WEB, json={"jsonrpc": "2.0", "id": id, "result": result}, headers=IN_SESSION).status_code < 300
    assert [each.body for each in new.seen if "result" in each.body] == [
        {"jsonrpc": "2.0", "id": 0, "result": "meant"}
    ]


@pytest.mark.parametrize("rest", [head(200, STREAM) + b'data: {"id": 7, "result": {}}\n\n', (404, {}), "disconnect"])
def test_call_with_numbered_events_is_resumed_or_else_fails(faked: Cluster, stub: Start, rest: Reaction) -> None:
    def react(request: Received, before: int) -> Reaction:
        broken = head(200, f"{STREAM}\r\ncontent-length: 99") + b"id: e1\ndata:\n\n"
        return [serving("first")(request, 0), broken, rest][before]

    with httpx2.Client(transport=renewing(faked, stub(react)).transport()) as http:
        http.post(WEB, json=INITIALIZE)
        with pytest.raises(httpx2.RemoteProtocolError):
            http.post(WEB, json=CALL, headers=IN_SESSION)
        resumed = http.get(WEB, headers={**IN_SESSION, "Last-Event-ID": "e1"})
    answer = json.loads(resumed.text.rpartition("data: ")[2])
    assert (resumed.status_code, answer["id"], "result" in answer) == (200, 7, isinstance(rest, bytes))
