"""A directory gets and keeps the tools of its replicas once, and no longer than these run."""

import gc
import json
from pathlib import Path
from typing import Any

import httpx2
from conftest import Cluster
from support.stub import Reaction, Received, Start, closed_endpoint, event_stream, service
from support.until import until
from test_mcp_sessions import INITIALIZE, STREAM
from test_transports import WEB, head

from rollcall_client import Client


def tools(name: str, default: object = 0) -> list[dict[str, Any]]:
    return [{"capability_name": name, "description": "words " * 300, "input_schema": {"default": default}}]


def change(revision: int, kind: str, instance: dict[str, Any], base: tuple[str, int] | None = None) -> str:
    data: dict[str, Any] = {"update_type": kind, "service": instance | {"revision": revision}}
    if base:
        data["base"] = {"id": base[0], "revision": base[1], "members": ["tags", "capabilities", "metadata"]}
    return f"event: change\nid: 0-{revision}\ndata: {json.dumps(data)}\n\n"


def test_no_table_holds_the_tools_of_a_replica_that_has_left(stub: Start) -> None:
    def react(request: Received, _before: int) -> Reaction:
        if request.line == "GET /sse":
            return head(200, STREAM) + b"event: endpoint\ndata: /messages\n\n"
        return head(200, "mcp-session-id: 1") + b'{"url": "http://localhost:1/a2a"}'

    def copies() -> int:
        gc.collect()
        return sum(type(each) is dict and each.get("capability_name") == "former" for each in gc.get_objects())

    former, next_one = stub(react), stub(react)
    events = event_stream(service("a") | {"url": former.endpoint, "capabilities": tools("former")})
    node = stub(lambda *_: events)
    with Client(node.endpoint) as client:
        directory = client.directory(name="web")
        with httpx2.Client(transport=directory.transport()) as http:
            http.post(WEB, json=INITIALIZE)
            http.get(f"{WEB}sse")
            http.get(f"{WEB}.well-known/agent-card.json")
            assert copies() == 1
            node.push(change(8, "registered", service("b") | {"url": next_one.endpoint}))
            node.push(change(9, "left", service("a")))
            until("the replica has left", lambda: not directory.get("a"))
            assert http.get(former.endpoint).headers["Rollcall-Instance"] == "b"
            assert http.post(f"{WEB}messages").headers["Rollcall-Instance"] == "a"
            assert copies() == 0


def test_short_events_are_completed(stub: Start) -> None:
    first = service("a") | {"tags": ["gpu"], "capabilities": tools("read"), "metadata": {"load": 0, "zone": "x"}}
    node = stub(lambda *_: event_stream(first))
    with Client(node.endpoint) as client:
        directory = client.directory()
        node.push(
            change(8, "status_changed", service("a") | {"status": "degraded", "metadata": {"load": None}}, ("a", 7))
        )
        node.push(change(9, "registered", service("b"), ("a", 8)))
        node.push(change(10, "deregistered", service("a"), ("a", 8)))
        node.push(change(11, "updated", service("b") | {"metadata": {"queue": 1}}, ("b", 9)))
        until("the last change has arrived", lambda: directory.services[-1].revision == 11)
        (left,) = directory.services
        assert left.raw == first | {"id": "b", "revision": 11, "metadata": {"load": None, "zone": "x", "queue": 1}}
        assert (left.tags, left.capabilities) == (("gpu",), ("read",))
        next(client.watch())
    assert [request.headers.get("rollcall-events") for request in node.seen] == ["short", None]


def test_directory_starts_again_if_it_lacks_a_base(stub: Start) -> None:
    node = stub(lambda _request, before: event_stream(service(f"web-{before}"), f"0-{7 + before}"))
    with Client(node.endpoint) as client:
        directory = client.directory()
        for count, base in enumerate((("web-0", 6), ("unknown", 7)), 1):
            node.push(change(7 + count, "registered", service("short"), base))
            until("a new snapshot has arrived", lambda: directory.get(f"web-{count}"))  # noqa: B023
            assert len(directory.services) == 1
    assert [request.headers.get("last-event-id") for request in node.seen] == [None] * 3


def test_replicas_share_equal_tools(cluster: Cluster) -> None:
    client = cluster.client()
    for id, default in (("a", 0), ("b", False), ("c", 0)):
        client.register_once("web", "http://a", id=id, capabilities=tools("read", default), ttl=600)
    directory = client.directory(name="web")
    client.request("POST", "/api/services/a/heartbeat", json={"metadata": {"load": 0.5}})
    client.register_once("web", "http://a", id="d", capabilities=tools("read"), ttl=600)
    until("the last replica has arrived", lambda: directory.get("d"))
    a, b, c, d = (each.raw["capabilities"] for each in directory.services)
    assert a is c is d is not b
    assert directory.services == tuple(client.find(name="web"))


def test_replicas_from_a_cache_file_share_their_tools(stub: Start, tmp_path: Path) -> None:
    first, second = (service(id) | {"capabilities": tools("read")} for id in "ab")
    node = stub(lambda *_: f"event: snapshot\ndata: {json.dumps({'service': first})}\n\n{event_stream(second)}")
    for endpoint in (node.endpoint, closed_endpoint()):
        with Client(endpoint) as client, client.directory(cache_file=tmp_path / "web.json") as directory:
            a, b = (each.raw["capabilities"] for each in directory.services)
            assert a is b


def test_report_can_end_the_admission_of_a_replica(faked: Cluster) -> None:
    client = faked.client()
    result = client.register_once("web", "http://a", id="a", capabilities=tools("read"))
    directory = client.directory(result)
    client.request("POST", "/api/services/a/heartbeat", json={"metadata": {"mcp.transport": "sse"}})
    until("it has left", lambda: not directory.services)
