"""Directories that start while no node answers."""

import asyncio
import math
import time
from pathlib import Path
from typing import Any

import pytest
from conftest import Cluster
from support.stub import Reaction, Start, closed_endpoint, event_stream, problem, service
from support.until import until

from rollcall_client import Client, NotAllowedError, UnavailableError
from rollcall_client.testing import FakeCluster

REFUSAL = 401, problem(401, "token_invalid")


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
    node = stub(lambda *_: "rollcall-staleness-ms: 900000\r\n" + event_stream(service("web-1")))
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
        async with faked.async_client(token="old") as client:
            opened = await client.directory(cache_file=path, **wanted)
            writer.register_once("web", "http://b", id="b", capabilities="refund", ttl=600)
            until("it is known", lambda: opened.get("b"))

    asyncio.run(first_run())
    writer.deregister("a")
    with fake.outage():
        directory = faked.client(token="rotated").directory(cache_file=path, **wanted)
        assert [each.id for each in directory.services] == ["a", "b"]
    until("it is current", lambda: directory.staleness is None)
    assert [each.id for each in directory.services] == ["b"]


def test_unwritable_path_only_warns(faked: Cluster, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    with faked.client().directory(cache_file=tmp_path) as directory:
        faked.client().register_once("web", "http://a")
        until("it follows", lambda: directory.services)
    assert caplog.text.count("cannot write the cache file") == 1
