"""Each reader refuses what is beyond its limit, and names that limit."""

import os
from pathlib import Path

import httpx2
import pytest
from conftest import Cluster
from support.stub import Reaction, Received, Start, closed_endpoint, event_stream, service
from test_mcp_sessions import CALL, IN_SESSION, INITIALIZE, STREAM, VERSION, begin_to_stop, renewing, serving
from test_transports import WEB, directory_of, head

from rollcall_client import Client, InvalidRequestError, RefusedError, SettingsError, UnavailableError
from rollcall_client._core.event_splitter import EventSplitter

MIB = 1 << 20


@pytest.fixture
def huge(tmp_path: Path) -> Path:
    """A file that takes no room on the disk."""
    (path := tmp_path / "huge").touch()
    os.truncate(path, 300 * MIB)
    return path


@pytest.mark.parametrize(
    ("names", "limit"),
    [("token_file", "65536 bytes"), ("ca", "4 MiB"), ("client_cert client_key", "4 MiB"), ("signing_key", "4 MiB")],
)
def test_file_of_a_setting(huge: Path, names: str, limit: str) -> None:
    for file in (huge, Path("/dev/zero")):
        with pytest.raises(SettingsError, match=f"{file}.* larger than the limit of {limit}"):
            Client(closed_endpoint().replace("http", "https"), **dict.fromkeys(names.split(), file))  # type: ignore[arg-type]


def test_cache_file(huge: Path, caplog: pytest.LogCaptureFixture) -> None:
    with Client(closed_endpoint(), timeout=0.3) as client, pytest.raises(UnavailableError):
        client.directory(name="web", cache_file=huge)
    assert "larger than the limit of 256 MiB" in caplog.text


def test_request(cluster: Cluster) -> None:
    client = cluster.client()
    for lookup in (client.find, client.directory):
        with pytest.raises(InvalidRequestError, match=r"URL.* larger than the limit of 65000 bytes"):
            lookup(name="a" * 70_000)
    with pytest.raises(InvalidRequestError, match="body is larger than the limit of 16 MiB"):
        client.register("web", "http://a", metadata={"note": "a" * 40 * MIB})


def test_proxy_that_refuses_a_long_url_is_not_asked_again(stub: Start) -> None:
    proxy = stub(lambda _request, before: head(414, "server: proxy") if before else (200, {"services": []}))
    with Client(proxy.endpoint) as client:
        client.find()
        with pytest.raises(InvalidRequestError, match="a node takes 64 KiB"):
            client.find()
    assert len(proxy.seen) == 2


@pytest.mark.parametrize(("header", "length"), [(f"content-length: {400 * MIB}", 0), ("server: other", 64 * MIB + 1)])
def test_answer(stub: Start, header: str, length: int) -> None:
    other = stub(lambda *_: head(200, header) + b" " * length)
    with Client(other.endpoint, timeout=60) as client, pytest.raises(UnavailableError, match="limit of 64 MiB"):
        client.find()
    assert len(other.seen) == 1


def test_backup_may_be_larger_than_other_answers(stub: Start) -> None:
    node = stub(lambda *_: head(200, "content-type: application/octet-stream") + bytes(65 * MIB))
    with Client(node.endpoint, timeout=60) as client:
        assert len(client.request("GET", "/api/cluster/backup")) == 65 * MIB


def test_event_of_a_watch(stub: Start) -> None:
    large = service("a") | {"metadata": {"note": "a" * (8 * MIB - 1000)}}
    other = stub(lambda _request, before: "data: " + "a" * 8 * MIB if before else event_stream(large))
    with Client(other.endpoint, timeout=60) as client:
        assert client.directory().pick().metadata == large["metadata"]
        for begin in (client.directory, lambda: next(client.watch())):
            with pytest.raises(RefusedError, match="larger than the limit of 8 MiB"):
                begin()


def test_answer_of_an_mcp_server_fails_its_call(faked: Cluster, stub: Start) -> None:
    server = stub(lambda *_: head(200, "content-type: application/json") + b" " * (64 * MIB + 1))
    with httpx2.Client(transport=directory_of(faked, server.endpoint).transport(), timeout=60) as http:
        assert "limit of 64 MiB" in http.post(WEB, json=CALL, headers=VERSION).json()["error"]["message"]


def test_event_of_a_renewed_session_fails_its_call(faked: Cluster, stub: Start) -> None:
    def react(request: Received, before: int) -> Reaction:
        is_call = request.body.get("method") == "tools/call"
        return head(200, STREAM) + b"a" * (64 * MIB + 1) if is_call else serving("second")(request, before)

    old = stub(serving("first", (404, {})))
    directory = renewing(faked, old, stub(react))
    with httpx2.Client(transport=directory.transport("least_loaded"), timeout=60) as http:
        http.post(WEB, json=INITIALIZE)
        begin_to_stop(faked, directory, old)
        assert "limit of 64 MiB" in http.post(WEB, json=CALL, headers=IN_SESSION).text


def test_events_are_the_same_wherever_a_chunk_ends() -> None:
    stream = b"a\r\nb\r\n\r\nc\n\n\nd"
    for cut in range(len(stream)):
        splitter = EventSplitter()
        events = [*splitter.feed(stream[:cut]), *splitter.feed(stream[cut:])]
        assert events == [(b"a\r\nb", b"\r\n\r\n"), (b"c", b"\n\n")]
