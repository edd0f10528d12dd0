"""Clients leave a stale or frozen node, and say so if there is no better one."""

import asyncio
import json
import logging
import threading
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

import pytest
from support.stub import Reaction, Received, Start, closed_endpoint, event_stream, problem, service
from support.until import DEADLINE, until

from rollcall_client import AsyncClient, Client, Directory
from rollcall_client._core import comparison, feed

STALE = 20_000
RESYNC = "event: resync\ndata: {}\n\n"


def bookmark(point: str, **more: int) -> str:
    return f"event: bookmark\nid: {point}\ndata: {json.dumps(more)}\n\n"


def change(point: str, id: str) -> str:
    data = json.dumps({"update_type": "registered", "service": service(id)})
    return f"event: change\nid: {point}\ndata: {data}\n\n"


@dataclass
class Node:
    """A stub with one instance. Tests change its state."""

    start: Start
    id: str
    revision: int = 7
    staleness_ms: int = 0
    epoch: int = 0
    cluster: str = "c1"
    is_frozen: bool = False
    resume: Callable[[], str] | None = None
    """The events after a resume point. None if the history is gone."""

    def __post_init__(self) -> None:
        self.stub = self.start(self._react)

    @property
    def requests(self) -> list[Received]:
        return [request for request in self.stub.seen if "rollcall-probe" not in request.line]

    @property
    def probes(self) -> int:
        return sum("rollcall-probe" in line for line in self.stub.lines)

    def become_stale(self) -> None:
        self.staleness_ms = STALE
        self.stub.push(bookmark(f"{self.epoch}-{self.revision}", staleness_ms=STALE))

    def _react(self, request: Received, _before: int) -> Reaction:
        if self.is_frozen:
            return "hang"
        point = request.headers.get("last-event-id")
        head = f"rollcall-cluster: {self.cluster}\r\nrollcall-epoch: {self.epoch}\r\n"
        head += f"rollcall-revision: {point.partition('-')[2] if point else self.revision}\r\n"
        head += f"rollcall-staleness-ms: {self.staleness_ms}\r\n"
        if point:
            return head + self.resume() if self.resume else (410, problem(410, "revision_compacted"))
        if "/watch" in request.line:
            return head + event_stream(service(self.id), f"{self.epoch}-{self.revision}")
        status, body = 200, {**service(self.id), "services": [service(self.id)], "deregistered": True}
        if request.line.startswith("GET /api/services/") and self.id not in request.line:
            status, body = 404, problem(404, "not_found")
        head += "content-type: application/json\r\nconnection: close\r\n"
        return f"HTTP/1.1 {status} x\r\n{head}\r\n{json.dumps(body)}".encode()


Make = Callable[..., Node]


@pytest.fixture
def node(stub: Start, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> Make:
    """Nothing depends on the machine's speed, unless a test shortens these times."""
    monkeypatch.setattr(feed, "TICK", 0.02)
    monkeypatch.setattr(feed, "SILENCE_MAX", 3600)
    monkeypatch.setattr(comparison, "PROBE_WAIT", 5)
    monkeypatch.setattr(comparison, "PROBE_EVERY", 3600)
    caplog.set_level(logging.INFO, "rollcall_client")
    return partial(Node, stub)


def client_of(*nodes: Node) -> Client:
    return Client([node.stub.endpoint for node in nodes], timeout=DEADLINE)


def ids(source: Client | Directory) -> list[str]:
    return [found.id for found in (source.find() if isinstance(source, Client) else source.services)]


def levels(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [record.levelname for record in caplog.records]


def test_p19_lookups_at_the_same_time_all_move_and_share_one_probe(node: Make) -> None:
    stale, good = node("old", 7, STALE), node("new", 9)

    async def program() -> set[str]:
        async with AsyncClient([stale.stub.endpoint, good.stub.endpoint], timeout=DEADLINE) as client:
            return {found[0].id for found in await asyncio.gather(*(client.find() for _ in range(10)))}

    assert (asyncio.run(program()), good.probes) == ({"new"}, 1)


def test_p19_stale_not_found_is_not_final(node: Make) -> None:
    with client_of(node("old", 7, STALE), node("new", 9)) as client:
        assert client.get("new").id == "new"


@pytest.mark.parametrize(
    ("params", "query"), [({"cursor": "c"}, "?cursor=c"), ({"after_revision": 7, "wait_ms": 9}, "")]
)
def test_p19_later_page_and_long_poll_move(node: Make, params: dict[str, Any], query: str) -> None:
    good = node("new", 9)
    with client_of(node("old", 7, STALE), good) as client:
        assert client.request("GET", "/api/services", params=params)["id"] == "new"
    assert good.requests[0].line == f"GET /api/services{query}"


def test_request_about_one_node_stays_there(node: Make) -> None:
    with client_of(node("old", 7, STALE), node("new", 9)) as client:
        assert client.request("GET", "/api/cluster/status")["id"] == "old"
        assert client.request("GET", "/api/quota")["id"] == "new"


@pytest.mark.parametrize(
    ("state", "newest"),
    [
        ({"revision": 9, "staleness_ms": 3 * STALE}, "third"),
        ({"revision": 1, "epoch": 1}, "third"),
        ({"revision": 8, "staleness_ms": 4000}, "third"),
        ({"revision": 99, "cluster": "c2"}, "second"),
    ],
)
def test_p19_lookup_takes_the_newest_of_stale_nodes(node: Make, state: dict[str, Any], newest: str) -> None:
    third = node("third", **{"staleness_ms": STALE, **state})
    with client_of(node("first", 7, STALE), node("second", 8, STALE), third) as client:
        assert ids(client) == [newest]


def test_p19_client_with_only_stale_nodes_says_so_once_and_compares_once(
    node: Make, caplog: pytest.LogCaptureFixture
) -> None:
    own, other = node("a", 8, STALE), node("b", 7, STALE)
    with Client([own.stub.endpoint, closed_endpoint(), other.stub.endpoint]) as client:
        assert [ids(client) for _ in range(10)] == [["a"]] * 10
        assert (len(other.stub.seen), levels(caplog)) == (1, ["WARNING"])
        first = client.staleness or 0
        assert first >= STALE / 1000
        until("the data ages", lambda: (client.staleness or 0) > first)
        own.staleness_ms = 0
        client.find()
        assert (client.staleness, levels(caplog)) == (None, ["WARNING", "INFO"])


def test_lookups_wait_for_a_frozen_node_only_once(node: Make, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(comparison, "PROBE_EVERY", 0)
    frozen, third = node("old", is_frozen=True), node("new", 6, STALE)
    with client_of(node("old", 7, STALE), frozen, third) as client:
        assert client.find(timeout=2)[0].id == "old"
        monkeypatch.setattr("rollcall_client._core.nodes.PROBE_TIMEOUT", 3600)
        monkeypatch.setattr(comparison, "PROBE_WAIT", 3600)
        for _ in range(3):
            assert client.find(timeout=3600)[0].id == "old"
        third.staleness_ms = 0
        until("the third node is found", lambda: ids(client) == ["new"])


def test_stale_answer_stands_if_the_better_node_then_fails(node: Make, stub: Start) -> None:
    probed = b"HTTP/1.1 200 x\r\nrollcall-staleness-ms: 0\r\n\r\n"
    other = stub(lambda _request, before: (500, problem(500, "internal")) if before else probed)
    with Client([node("old", 7, STALE).stub.endpoint, other.endpoint]) as client:
        assert ids(client) == ids(client) == ["old"]
    assert len(other.seen) == 2


@pytest.mark.parametrize("staleness_ms", [0, STALE], ids=["current", "newer"])
def test_p19_watch_keeps_its_stream_while_it_moves_and_repeats_nothing(node: Make, staleness_ms: int) -> None:
    own, delivered = node("a"), threading.Event()

    def resume() -> str:
        own.stub.push(change("0-8", "b"))
        delivered.wait(DEADLINE)
        return change("0-8", "b") + change("0-9", "c")

    better = node("c", 9, staleness_ms, resume=resume)
    with client_of(own, better) as client, client.watch() as changes:
        assert next(changes).service.id == "a"
        own.become_stale()
        assert until("the watch moves", lambda: better.requests)[0].headers["last-event-id"] == "0-7"
        assert next(changes).service.id == "b"
        delivered.set()
        assert next(changes).service.id == "c"


def test_p19_directory_without_a_quorum_stays_until_a_node_is_current(
    node: Make, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(comparison, "PROBE_EVERY", 0.1)
    own, other = node("old"), node("new", 7, STALE)
    with client_of(own, other) as client, client.directory() as directory:
        own.become_stale()
        until("it compares again and again", lambda: other.probes >= 3)
        assert min(directory.staleness or 0, client.staleness or 0) >= STALE / 1000
        assert (len(own.requests), other.requests, directory.error, levels(caplog)) == (1, [], None, ["WARNING"])
        other.revision, other.staleness_ms = 9, 0
        until("it moves", lambda: (ids(directory), directory.staleness, client.staleness) == (["new"], None, None))


def test_stream_that_a_stale_node_ends_is_no_error(node: Make, caplog: pytest.LogCaptureFixture) -> None:
    own, other = node("a", 7, STALE, resume=lambda: ""), node("a", 7, STALE)
    with client_of(own, other) as client, client.directory() as directory:
        own.stub.end_streams()
        until("it resumes at the same node", lambda: len(own.requests) == 2)
        assert (directory.error, other.requests, levels(caplog)) == (None, [], ["WARNING"])


def test_bookmark_without_staleness_ends_it(node: Make) -> None:
    own = node("a", 7, STALE)
    with client_of(own) as client, client.directory() as directory:
        assert None not in (directory.staleness, client.staleness)
        own.stub.push(bookmark("0-7"))
        until("both are current", lambda: (directory.staleness, client.staleness) == (None, None))


@pytest.mark.parametrize("older", [(1, 6, 0), (1, 6, STALE), (0, 99, STALE)])
def test_directory_never_goes_back(node: Make, older: tuple[int, int, int]) -> None:
    own = node("new", epoch=1)
    with client_of(own) as client, client.directory() as directory:
        own.id, (own.epoch, own.revision, own.staleness_ms) = "old", older
        own.stub.push(RESYNC)
        until("it gets the snapshot", lambda: "older state" in str(directory.error) or ids(directory) == ["old"])
        assert ids(directory) == ["new"]
        assert directory.staleness is not None
        own.id, own.revision, own.epoch = "restored", 1, 2
        until("it follows a restore", lambda: ids(directory) == ["restored"])


def test_stale_node_of_an_earlier_epoch_does_not_end_a_resumed_watch(node: Make) -> None:
    good = node("b", 9, epoch=1, resume=lambda: change("1-9", "b"))
    with client_of(node("a", 7, STALE), good) as client, client.watch(after="1-8") as changes:
        assert next(changes).service.id == "b"


def test_node_may_wait_for_a_resume_point_only_briefly(node: Make, stub: Start) -> None:
    behind = stub(lambda _request, _before: (504, problem(504, "revision_not_reached")))
    good = node("b", 9, resume=lambda: change("0-9", "b"))
    with Client([behind.endpoint, good.stub.endpoint]) as client, client.watch(after="0-8") as changes:
        assert next(changes).service.id == "b"
    assert int(behind.seen[0].headers["x-request-timeout-ms"]) <= 1000


def test_p19_silence_ends_a_stream_but_a_pause_of_the_client_does_not(
    node: Make, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(feed, "SILENCE_MAX", 1.0)
    own = node("a")

    async def pause() -> None:
        threading.Event().wait(1.2)
        await asyncio.sleep(0.01)
        own.stub.push(change("0-8", "b"))

    other = node("c", 9, resume=lambda: change("0-9", "c"))
    with client_of(own, other) as client, client.directory() as directory:
        client._core.wait(pause())
        until("it leaves the silent node", lambda: "c" in ids(directory))
        assert other.requests[0].headers["last-event-id"] == "0-8"
