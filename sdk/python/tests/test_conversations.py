"""A2A conversations stay with their replica. The scenarios in `tests/contract` have the usual cases."""

import gzip
import json
from typing import Any

import httpx2
import pytest
from conftest import Cluster
from support.stub import Reaction, Received, Start
from support.until import until
from test_transports import WEB, Connect, connect, directory_of, head, ok

from rollcall_client._core.json_texts import JsonTexts

__all__ = ["connect"]

SEND = f"{WEB}message:send"


def rpc(method: str, **params: Any) -> dict[str, Any]:
    return {"jsonrpc": "2.0", "id": "rpc", "method": method, "params": params}


def answering(response: Any) -> str:
    return str(response.headers["Rollcall-Instance"])


@pytest.mark.parametrize("form", ["plain", "gzip", "event"])
def test_requests_of_both_generations_follow_their_task(
    faked: Cluster, stub: Start, connect: Connect, form: str
) -> None:
    def react(_request: Received, _before: int) -> Reaction:
        task = {"artifacts": [{"parts": [{"text": "a" * 100_000}]}], "contextId": "c", "id": "t/1"}
        body = json.dumps({"id": "rpc", "result": task}).encode()
        if form == "event":
            return head(200, "content-type: text/event-stream") + b": ping\n\ndata: " + body + b"\n\n"
        return (
            head(200, "content-encoding: gzip") + gzip.compress(body) if form == "gzip" else head(200, "a: b") + body
        )

    directory = directory_of(faked, stub(react).endpoint, stub(react).endpoint)
    post = connect(directory, "round_robin")
    first = post(WEB, json=rpc("message/send", message={}))
    assert '"t/1"' in first.text
    later = [
        post(WEB, json=rpc("message/send", message={"taskId": "t/1"})),
        post(WEB, json=rpc("SendStreamingMessage", message={"contextId": "c"})),
        post(WEB, json=rpc("tasks/cancel", id="t/1")),
        post(WEB, json=rpc("tasks/pushNotificationConfig/get", taskId="t/1", id="other")),
        post(f"{WEB}v1/message:send", json={"request": {"task_id": "t/1"}}),
        post(f"{WEB}v1/tasks/t%2F1:subscribe"),
        post(f"{WEB}tasks?contextId=c", method="GET", headers={"A2A-Version": "1.0"}),
    ]
    assert set(map(answering, later)) == {answering(first)}


def test_own_context_stays_and_other_requests_do_not(faked: Cluster, stub: Start, connect: Connect) -> None:
    post = connect(directory_of(faked, stub(ok).endpoint, stub(ok).endpoint), "round_robin")
    message = {"message": {"contextId": "mine"}}
    assert len({answering(post(SEND, json=message)) for _ in range(4)}) == 1
    assert len({answering(post(WEB, json=message)) for _ in range(4)}) == 2


def test_id_is_known_while_its_stream_is_open(faked: Cluster, stub: Start) -> None:
    def react(request: Received, _before: int) -> Reaction:
        return 'data: {"task": {"id": "t", "status"' if "stream" in request.line else ok()

    directory = directory_of(faked, stub(react).endpoint, stub(react).endpoint)
    http = httpx2.Client(transport=directory.transport())
    with http, http.stream("POST", f"{WEB}message:stream") as response:
        chunks = response.iter_bytes()
        next(chunks)
        assert {answering(http.get(f"{WEB}tasks/t")) for _ in range(4)} == {answering(response)}


def test_chunks_may_end_anywhere() -> None:
    body = rb'data: {"a": [{"b": "x\"\\"}, "y"], "n": 1, "id": "\u00e4"}' + b'\n\ndata: {"id": "later"}'
    for size in range(1, len(body)):
        texts = JsonTexts()
        found = [text for start in range(0, len(body), size) for text in texts.feed(body[start : start + size])]
        assert found == [(("a", "b"), 'x"\\'), (("a",), "y"), (("id",), "ä")]


@pytest.mark.parametrize("body", [b'{"a"]]}}', b'{]"a",', b"{" * 200_000, b'{"\xff": "\\', b'{"a\n"b": ["c"}, "d"'])
def test_broken_json_is_no_error(body: bytes) -> None:
    list(JsonTexts().feed(body))


def test_only_an_awaited_response_counts_as_work(faked: Cluster, stub: Start) -> None:
    def react(request: Received, _before: int) -> Reaction:
        return "data: 1\n\n" if "stream" in request.line else ok()

    directory = directory_of(faked, stub(react).endpoint, stub(react).endpoint)
    http = httpx2.Client(transport=directory.transport())
    with http, http.stream("POST", f"{WEB}stream") as response:
        assert len({answering(http.post(WEB)) for _ in range(4)}) == 2, "the program may never read it"
        chunks = response.iter_bytes()
        next(chunks)
        assert answering(response) not in {answering(http.post(WEB)) for _ in range(4)}
        named = {directory.call(lambda web: web.id, strategy="least_recently_failed") for _ in range(2)}
        assert len(named) == 2, "a strategy that the program names takes turns"
        response.close()
        assert len({answering(http.post(WEB)) for _ in range(4)}) == 2


def test_id_is_found_behind_any_number_of_artifacts() -> None:
    rows = [{"parts": [{"data": {"id": "theirs", "text": '"]}', "list": [[1], {}]}}]}] * 5_000
    body = json.dumps({"result": {"artifacts": rows, "id": "t"}}).encode()
    for size in (7, 1_000, len(body)):
        texts = JsonTexts()
        found = [text for start in range(0, len(body), size) for text in texts.feed(body[start : start + size])]
        assert found == [(("result", "id"), "t")]


def test_list_of_a_shared_store_moves_no_task(faked: Cluster, stub: Start, connect: Connect) -> None:
    def react(request: Received, _before: int) -> Reaction:
        task = {"id": "t", "contextId": "c"}
        return 200, {"result": {"tasks": [task]} if request.body["method"] == "ListTasks" else {"task": task}}

    post = connect(directory_of(faked, stub(react).endpoint, stub(react).endpoint), "round_robin")
    first = answering(post(WEB, json=rpc("SendMessage", message={})))
    assert answering(post(WEB, json=rpc("ListTasks"))) != first
    assert answering(post(WEB, json=rpc("CancelTask", id="t"))) == first


def test_unknown_task_stays_at_the_url_that_the_program_has(faked: Cluster, stub: Start, connect: Connect) -> None:
    servers = stub(ok), stub(ok)
    post = connect(directory_of(faked, *(server.endpoint for server in servers)), "round_robin")
    for body in (rpc("GetTask", id="old"), rpc("SendMessage", message={"taskId": "old", "contextId": "c"})):
        assert {answering(post(servers[1].endpoint, json=body)) for _ in range(4)} == {"1"}


def test_task_waits_for_its_replica_unless_another_one_has_it(faked: Cluster, stub: Start, connect: Connect) -> None:
    home, other = stub(lambda *_: (200, {"result": {"id": "t"}})), stub(lambda *_: (200, {"error": {}}))
    post = connect(directory := directory_of(faked, home.endpoint, other.endpoint), "round_robin")
    post(home.endpoint, json=rpc("GetTask", id="t"))
    faked.client().deregister("0")
    until("it has left", lambda: len(directory.services) == 1)
    assert answering(post(WEB, json=rpc("GetTask", id="t"))) == "1"
    faked.client().register_once("web", home.endpoint, id="0", ttl=600)
    until("it is back", lambda: len(directory.services) == 2)
    assert {answering(post(WEB, json=rpc("GetTask", id="t"))) for _ in range(4)} == {"0"}


def test_each_agent_keeps_its_part_of_a_shared_context(faked: Cluster, stub: Start, connect: Connect) -> None:
    servers = {id: stub(ok) for id in ("planner-1", "planner-2", "payer-1")}
    for id, server in servers.items():
        faked.client().register_once(id[:-2], server.endpoint, id=id, ttl=600)
    post = connect(faked.client().directory(), "round_robin")
    body = rpc("SendMessage", message={"contextId": "c"})
    turns = [[answering(post(servers[id].endpoint, json=body)) for id in ("planner-1", "payer-1")] for _ in range(4)]
    assert turns == [[turns[0][0], "payer-1"]] * 4


def test_second_port_of_a_card_is_left_alone(faked: Cluster, stub: Start, connect: Connect) -> None:
    rest = stub(ok)
    server = stub(lambda *_: (200, {"supportedInterfaces": [{"url": server.endpoint}, {"url": rest.endpoint}]}))
    post = connect(directory_of(faked, server.endpoint))
    post(f"{WEB}.well-known/agent-card.json", method="GET")
    post(f"{rest.endpoint}/message:send", json={"message": {}})
    assert len(rest.seen) == 1
