"""What only real nodes can show: the failure of a node, TLS and tokens."""

import os
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
from conftest import Cluster
from support.nodes import Node, Nodes
from support.until import until

from rollcall_client import Client, NotAllowedError, UnavailableError

URL = "http://10.0.0.7:8080"


def leader(nodes: Nodes, client: Client) -> Node:
    def found() -> Node | None:
        status = client.request("GET", "/api/cluster/status")
        addresses = {member["node_id"]: member["api_address"] for member in status["members"]}
        address = str(addresses.get(status["leader_id"]))
        return next((node for node in nodes.nodes if address.endswith(f":{node.port}")), None)

    return until("the cluster has a leader", found)


@pytest.fixture
def fragile(nodes: Nodes) -> Iterator[Nodes]:
    """Restarts the nodes that the test has killed."""
    yield nodes
    for node in nodes.nodes:
        if not node.is_running():
            node.start()
    nodes.wait_until_ready()


def test_killed_leader_interrupts_nothing(fragile: Nodes, real: Cluster) -> None:
    client = real.client()
    me = client.register("web", URL, id="me", ttl=15)
    lease = client.get(me.id).lease_id
    with client.watch() as changes, client.directory() as directory:
        assert next(changes).service.id == "me"
        killed = threading.Event()

        def write() -> None:
            for n in range(60):
                client.register_once("web", URL, id=f"web-{n:02}", ttl=600)
                if n == 20:
                    leader(fragile, client).kill()
                    killed.set()

        writer = threading.Thread(target=write)
        writer.start()
        seen = [next(changes).service.id for _ in range(60)]
        writer.join(60)
        assert killed.is_set()
        assert seen == [f"web-{n:02}" for n in range(60)], "each change once and in order"
        until("the directory follows", lambda: len(directory.services) == 61)
    last = client.get(me.id).raw["heartbeat"]
    until("a heartbeat reaches the new leader", lambda: client.get(me.id).raw["heartbeat"] > last)
    until("the state tells it", lambda: me.state == "held")
    assert client.get(me.id).lease_id == lease


@pytest.fixture
def secured(tmp_path: Path) -> Iterator[Node]:
    """A node with TLS that requires a token."""
    if "ROLLCALL_BIN" not in os.environ:
        pytest.skip("ROLLCALL_BIN does not name the program `rollcall`")
    tls = tmp_path / "tls"
    command = [os.environ["ROLLCALL_BIN"], "tls", "init", str(tls), "--node", "node-1,127.0.0.1"]
    subprocess.run(command, check=True, capture_output=True)
    own = tls / "node-1"
    files = {
        "--tls-cert": own / "tls.pem",
        "--tls-key": own / "tls.key",
        "--peer-tls-cert": own / "peer.pem",
        "--peer-tls-key": own / "peer.key",
        "--peer-tls-ca": tls / "peer-ca.pem",
        "--admin-token-file": tmp_path / "token",
    }
    flags = [text for flag, path in files.items() for text in (flag, str(path))]
    node = Node(tmp_path, ["--bootstrap", "--auth", *flags])
    node.start()
    yield node
    node.close()


def test_client_uses_tls_and_tokens(secured: Node, tmp_path: Path) -> None:
    endpoint, ca = secured.endpoint.replace("http:", "https:"), tmp_path / "tls/client-ca.pem"
    token = until("the node has written the token", lambda: read(tmp_path / "token"))
    with Client(endpoint, ca=ca) as client:
        until("the node is ready", lambda: is_ready(client))
        with pytest.raises(NotAllowedError, match="token_missing"):
            client.find()
    expired = iter(["an expired token", token])
    with Client(endpoint, ca=ca, token=lambda: next(expired)) as client, client.register("web", URL, ttl=6) as me:
        first = client.get(me.id)
        until("a heartbeat arrives", lambda: client.get(me.id).raw["heartbeat"] != first.raw["heartbeat"])
    with Client(endpoint) as stranger, pytest.raises(UnavailableError, match="certificate verify failed"):
        stranger.find()


def read(path: Path) -> str | None:
    return path.read_text().strip() or None if path.exists() else None


def is_ready(client: Client) -> bool:
    try:
        client.request("GET", "/readyz", timeout=1)
    except UnavailableError:
        return False
    return True
