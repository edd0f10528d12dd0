"""A connection may take all the time of its call, and delays the next node only by its head start."""

import os
import select
import socket
import ssl
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from socketserver import BaseRequestHandler, ThreadingTCPServer

import pytest
from support.stub import Reaction, Received, Start, Stub, event_stream, problem, service

from rollcall_client import Client, DeadlineError

NEVER = 3600.0

Slow = Callable[[Stub, float], str]


@pytest.fixture
def slow(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Slow]:
    """Gives a stub an endpoint whose TLS handshakes take so many seconds."""
    if "ROLLCALL_BIN" not in os.environ:
        pytest.skip("ROLLCALL_BIN does not name the program `rollcall`")
    tls, ended = tmp_path / "tls", threading.Event()
    command = [os.environ["ROLLCALL_BIN"], "tls", "init", str(tls), "--node", "node-1,127.0.0.1"]
    subprocess.run(command, check=True, capture_output=True)
    monkeypatch.setenv("ROLLCALL_CA", str(tls / "client-ca.pem"))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tls / "node-1/tls.pem", tls / "node-1/tls.key")

    def start(node: Stub, delay: float) -> str:
        class Relay(BaseRequestHandler):
            def handle(self) -> None:
                if not ended.wait(delay):
                    with suppress(OSError), context.wrap_socket(self.request, server_side=True) as outer:
                        relay(outer, node)

        server = block.enter_context(ThreadingTCPServer(("127.0.0.1", 0), Relay))
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        block.callback(server.shutdown)
        return f"https://127.0.0.1:{server.server_address[1]}"

    with ExitStack() as block:
        yield start
        ended.set()


def relay(outer: socket.socket, node: Stub) -> None:
    with socket.create_connection(("127.0.0.1", int(node.endpoint.rpartition(":")[2]))) as inner:
        while True:
            source = select.select([outer, inner], [], [])[0][0]
            if not (data := source.recv(65536)):
                return
            (inner if source is outer else outer).sendall(data)


def answer(request: Received, _before: int) -> Reaction:
    if "/watch" in request.line:
        return event_stream(service("a"))
    lease = {"id": 1, "ttl_ms": 30_000, "heartbeat_interval_ms": 100}
    return 200, {"services": [], "service": service("a"), "lease": lease, "not_found": [], "superseded": []}


def test_requests_heartbeats_and_watches_outlast_a_slow_handshake(stub: Start, slow: Slow) -> None:
    node = stub(answer)
    with Client(slow(node, 1.2)) as client, client.register("web", "http://a"), client.directory() as directory:
        assert directory.pick().id == "a"
        node.wait_for("POST /api/heartbeats")


def test_handshake_may_take_longer_than_the_share_of_its_node(stub: Start, slow: Slow) -> None:
    node = stub(answer)
    with Client([slow(node, 5), slow(node, NEVER), slow(node, NEVER)], timeout=14) as client:
        assert client.find() == []


def test_write_is_sent_by_only_one_of_several_slow_connections(stub: Start, slow: Slow) -> None:
    node = stub(lambda _request, _before: "hang")
    with Client([slow(node, 1.2), slow(node, 1.2)], timeout=4) as client, pytest.raises(DeadlineError):
        client.deregister("a")
    assert node.lines == ["DELETE /api/services/a"]


def test_vanished_node_holds_up_neither_the_next_nor_another_round(stub: Start, slow: Slow) -> None:
    node = stub(lambda request, before: answer(request, before) if before else (503, problem(503, "no_leader")))
    with Client([slow(node, NEVER), slow(node, 0)], timeout=NEVER) as client:
        assert client.find() == []


def test_write_without_a_connection_in_time_was_not_applied(stub: Start, slow: Slow) -> None:
    with Client(slow(stub(answer), NEVER)) as client, pytest.raises(DeadlineError, match="no connection") as error:
        client.deregister("a", timeout=0.3)
    assert not error.value.may_have_been_applied
