"""A cluster of three real nodes: processes of the program that `ROLLCALL_BIN` names, on loopback."""

import os
import socket
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Generator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from .until import until

FIRST_PORT, PORTS = 15_000, 15_000
"""Below the range from which the kernel takes ports for outgoing connections."""


class Node:
    def __init__(self, directory: Path, flags: list[str], with_dns: bool = False) -> None:
        self._block = ExitStack()
        self.port, self.peer_port = (self._block.enter_context(reserved_port()) for _ in range(2))
        self.endpoint = f"http://127.0.0.1:{self.port}"
        self.dns = f"127.0.0.2:{self.port}"
        flags = [*flags, "--dns-listen", self.dns] if with_dns else flags
        self._log = directory / "log"
        self._command = [
            os.environ["ROLLCALL_BIN"],
            *("serve", "--listen", f"127.0.0.1:{self.port}", "--peer-listen", f"127.0.0.1:{self.peer_port}"),
            *("--data-dir", str(directory / "data"), "--check-allow", "127.0.0.1", *flags),
        ]
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        environment = {name: value for name, value in os.environ.items() if not name.startswith("ROLLCALL_")}
        with self._log.open("ab") as log:
            self._process = subprocess.Popen(self._command, env=environment, stdout=log, stderr=log)

    def is_ready(self) -> bool:
        assert self._process is not None
        assert self._process.poll() is None, f"the node has ended:\n{self._log.read_text()[-4000:]}"
        try:
            with urllib.request.urlopen(f"{self.endpoint}/readyz", timeout=5) as answer:
                return bool(answer.status == 200)
        except urllib.error.HTTPError as refusal:
            refusal.close()
            return False
        except urllib.error.URLError, ConnectionError, TimeoutError:
            return False

    def is_running(self) -> bool:
        return self._process is not None and self._process.poll() is None

    def kill(self) -> None:
        assert self._process is not None
        self._process.kill()
        self._process.wait()

    def close(self) -> None:
        if self._process is not None:
            self.kill()
        self._block.close()


class Nodes:
    def __init__(self, directory: Path, with_dns: bool = False) -> None:
        self.nodes: list[Node] = []
        for number in range(3):
            home = directory / f"node-{number + 1}"
            home.mkdir()
            member = ["--join", f"127.0.0.1:{self.nodes[0].peer_port}"] if self.nodes else ["--bootstrap"]
            self.nodes.append(Node(home, member, with_dns))
            self.nodes[-1].start()
        self.wait_until_ready()

    @property
    def endpoints(self) -> list[str]:
        return [node.endpoint for node in self.nodes]

    def wait_until_ready(self) -> None:
        for node in self.nodes:
            until(f"the node at {node.endpoint} is ready", node.is_ready)

    def close(self) -> None:
        for node in self.nodes:
            node.close()


@contextmanager
def three_nodes(with_dns: bool = False) -> Generator[Nodes]:
    with tempfile.TemporaryDirectory(prefix="rollcall-python-") as directory:
        nodes = Nodes(Path(directory), with_dns)
        try:
            yield nodes
        finally:
            nodes.close()


@contextmanager
def reserved_port() -> Generator[int]:
    """Reserves a TCP port by the UDP port of the same number, as the other tests of clusters do."""
    start = os.getpid() * 37 + time.monotonic_ns() // 1000
    for step in range(PORTS):
        number = FIRST_PORT + (start + step) % PORTS
        reservation = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        try:
            reservation.bind(("127.0.0.1", number))
            socket.create_server(("127.0.0.1", number)).close()
        except OSError:
            reservation.close()
            continue
        with reservation:
            yield number
        return
    raise AssertionError("no port is free")
