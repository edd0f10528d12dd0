"""Directories that start while no node answers."""

import asyncio
import json
import math
import time
from pathlib import Path
from typing import Any

import pytest
from conftest import Cluster
from support.stub import Reaction, Start, closed_endpoint, event_stream, problem, service
from support.until import until

from rollcall_client import Client, NobodyFitsError, NotAllowedError, UnavailableError
from rollcall_client.testing import FakeCluster

REFUSAL = 401, problem(401, "token_invalid")
STALE = "rollcall-staleness-ms: 900000\r\n"


@pytest.fixture
def file(stub: Start, tmp_path: Path) -> Path:
    """Written with the token `secret`, and without a tenant."""
    path = tmp_path / "new/web.json"
    with Client(stub(lambda *_: event_stream(service("web-1"))).endpoint, token="secret") as client:
        client.directory(name="web", cache_file=path).close()
    return path


def age_of(file: Path, endpoint: str = "", name: str = "web", **settings: Any) -> float:
    settings = {"token": "secret", "timeout": 0.3, **settings}
    with Client(endpoint or closed_endpoint(), **settings) as client:
        directory = client.directory(name=name, cache_file=file)
        assert (directory.pick().id, isinstance(directory.error, UnavailableError)) == ("web-1", True)
        assert directory.staleness is not None
        return directory.staleness


def test_file_is_private(file: Path) -> None:
    assert (file.stat().st_mode & 0o777, list(file.parent.iterdir())) == (0o600, [file])
    assert "secret" not in file.read_text()


def test_age_holds_over_restarts(file: Path, stub: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    now = time.time()
    monkeypatch.setattr(time, "time", lambda: now + 3600)
    for endpoint in ("", stub(lambda *_: "hang").endpoint, stub(lambda *_: (503, {})).endpoint):
        assert 3600 <= age_of(file, endpoint) < 3700
    monkeypatch.setattr(time, "time", lambda: now - 3600)
    assert age_of(file) == math.inf


def test_age_follows_the_bookmarks(file: Path, stub: Start) -> None:
    file.unlink()
    node = stub(lambda *_: STALE + event_stream(service("web-1")))
    with Client(node.endpoint, token="secret") as client, client.directory(name="web", cache_file=file):
        assert age_of(file) >= 900
        node.push("event: bookmark\nid: 0-7\ndata: {}\n\n")
        until("the file is young", lambda: age_of(file) < 100)


@pytest.mark.parametrize(
    ("other", "why"), [("name", "other filters"), ("tenant", "another tenant"), ("token", "other credentials")]
)
def test_foreign_file_is_ignored(file: Path, other: str, why: str, caplog: pytest.LogCaptureFixture) -> None:
    with pytest.raises(UnavailableError):
        age_of(file, **{other: "other"})
    assert f"is ignored: it is of {why}" in caplog.text


def test_damaged_file_is_ignored(file: Path, caplog: pytest.LogCaptureFixture) -> None:
    whole = file.read_bytes()
    for content in (b"", b"[]", b"null", b"\xff", b"[" * 100_000, whole[:-9], whole.replace(b":8080", b":8081")):
        caplog.clear()
        file.write_bytes(content)
        with pytest.raises(UnavailableError):
            age_of(file, timeout=0.05)
        assert "it is damaged" in caplog.text


def test_refused_token_never_gets_the_file(file: Path, stub: Start) -> None:
    for token in ("mistyped", "secret"):
        assert file.exists()
        with pytest.raises(NotAllowedError):
            age_of(file, stub(lambda *_: REFUSAL).endpoint, token=token, timeout=60)
    assert not file.exists()


def test_refusal_counts_if_no_other_token_can_be_fetched(file: Path, stub: Start) -> None:
    with pytest.raises(UnavailableError):
        age_of(file, stub(lambda *_: REFUSAL).endpoint, token=["secret"].pop, timeout=2)


def test_later_refusal_takes_back_the_instances(file: Path, stub: Start) -> None:
    reactions: list[Reaction] = ["disconnect"]
    with Client(stub(lambda *_: reactions[-1]).endpoint, token="secret", timeout=0.3) as client:
        directory = client.directory(name="web", cache_file=file)
        assert directory.services
        reactions.append(REFUSAL)
        until("the file is deleted", lambda: not file.exists())
        assert not directory.services


@pytest.mark.parametrize("wanted", [{"name": "web"}, {"task": "refund"}])
def test_nodes_replace_the_file(fake: FakeCluster, faked: Cluster, tmp_path: Path, wanted: Any) -> None:
    path, writer = tmp_path / "file", faked.client()
    writer.register_once("web", "http://a", id="a", capabilities="refund", ttl=600)

    async def first_run() -> None:
        async with faked.async_client(token=lambda: "old") as client:
            opened = await client.directory(cache_file=path, **wanted)
            writer.register_once("web", "http://b", id="b", capabilities="refund", ttl=600)
            until("it is known", lambda: opened.get("b"))

    asyncio.run(first_run())
    writer.deregister("a")
    with fake.outage():
        directory = faked.client(token=lambda: "rotated").directory(cache_file=path, **wanted)
        assert [each.id for each in directory.services] == ["a", "b"]
    until("it is current", lambda: directory.staleness is None)
    assert [each.id for each in directory.services] == ["b"]


def test_unwritable_path_only_warns(faked: Cluster, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    with faked.client().directory(cache_file=tmp_path) as directory:
        faked.client().register_once("web", "http://a")
        until("it follows", lambda: directory.services)
    assert caplog.text.count("cannot write the cache file") == 1


@pytest.mark.parametrize("tenant", ["ours", None])
def test_token_file_stands_for_its_tokens_in_a_named_tenant(stub: Start, tmp_path: Path, tenant: str | None) -> None:
    file, ours, theirs = tmp_path / "file", tmp_path / "ours", tmp_path / "theirs"
    settings: Any = {"tenant": tenant, "token": None, "token_file": ours}
    ours.write_text("secret")
    with Client(stub(lambda *_: event_stream(service("web-1"))).endpoint, **settings) as client:
        client.directory(name="web", cache_file=file).close()
    ours.write_text("rotated")
    theirs.write_text("other")
    age_of(file, tenant=tenant)
    for token, path in (("other", None), (None, None), (lambda: "other", None), (None, theirs if tenant else ours)):
        with pytest.raises(UnavailableError):
            age_of(file, tenant=tenant, token=token, token_file=path, timeout=0.05)
    if tenant:
        age_of(file, **settings)
    with pytest.raises(NotAllowedError):
        age_of(file, stub(lambda *_: REFUSAL).endpoint, timeout=60, **settings)
    assert file.exists() == (tenant is None)


@pytest.mark.parametrize("starts_in_outage", [False, True])
@pytest.mark.parametrize("newer", ["", "rollcall-staleness-ms: 100000\r\n"])
def test_file_beats_an_older_node(
    file: Path, stub: Start, starts_in_outage: bool, newer: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    now = time.time()
    monkeypatch.setattr(time, "time", lambda: now + 300)
    saved, old = file.read_bytes(), STALE + event_stream(service("old"), "0-9")
    reactions = ["disconnect" if starts_in_outage else old]
    with Client(stub(lambda *_: reactions[-1]).endpoint, token="secret", timeout=0.5) as client:
        directory = client.directory(name="web", cache_file=file)
        reactions.append(old)
        until("the node has answered", lambda: directory.get("old") or "has an older state" in str(directory.error))
        assert ([each.id for each in directory.services], file.read_bytes()) == (["web-1"], saved)
        reactions.append(newer + event_stream(service("new"), "0-1"))
        until("the file is replaced", lambda: file.read_bytes() != saved)
        assert [each.id for each in directory.services] == ["new"]


def test_stale_directory_leaves_the_newer_file_of_another(file: Path, stub: Start) -> None:
    aside, node = file.rename(file.with_name("aside")), stub(lambda *_: STALE + event_stream(service("old")))
    with Client(node.endpoint, token="secret") as client, client.directory(name="web", cache_file=file) as directory:
        aside.replace(file)
        node.push(
            f"event: change\nid: 0-8\ndata: {json.dumps({'update_type': 'left', 'service': service('old')})}\n\n"
        )
        until("it follows", lambda: not directory.services)
    assert age_of(file) < 900


@pytest.mark.parametrize(
    "bookmark", ["", 'event: bookmark\nid: 0-7\ndata: {"staleness_ms": 905000}\n\n'], ids=["still", "back"]
)
def test_changes_from_a_stale_node_are_saved(stub: Start, tmp_path: Path, bookmark: str) -> None:
    """The time at which that node was current stands still. It seems to go back if the first answer was slow."""
    file, node = tmp_path / "web.json", stub(lambda *_: STALE + event_stream(service("web-1")))
    with Client(node.endpoint) as client, client.directory(name="web", cache_file=file):
        node.push(bookmark)
        change = {"update_type": "registered", "service": service("web-2")}
        node.push(f"event: change\nid: 0-8\ndata: {json.dumps(change)}\n\n")
        until("the change is saved", lambda: "web-2" in file.read_text())


def test_file_of_a_task_ends_when_nothing_fits(stub: Start, tmp_path: Path) -> None:
    file = tmp_path / "file"
    with FakeCluster(), Client(closed_endpoint()) as client:
        client.register_once("web", "http://a", id="a", capabilities="refund", ttl=600)
        client.directory(task="refund", cache_file=file).close()
    nothing = json.dumps({"services": [], "total_count": 0, "revision": 1, "search": {"by": "words"}})
    headers = [STALE]
    node = stub(lambda *_: f"HTTP/1.1 200 x\r\ncontent-type: application/json\r\n{headers[-1]}\r\n{nothing}".encode())
    with Client(node.endpoint) as client:
        with client.directory(task="refund", cache_file=file) as directory:
            assert directory.get("a")
        headers.append("rollcall-staleness-ms: 0\r\n")
        with pytest.raises(NobodyFitsError):
            client.directory(task="refund", cache_file=file)
    assert not file.exists()
