"""Starts Rollcall and Consul on loopback, and talks to them as the clients on several machines do."""

import http.client
import json
import os
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

NETWORK = "127.0.61.0/24"
SERVER = "127.0.61.1"
MACHINES = ("127.0.61.2", "127.0.61.3", "127.0.61.4")
START_S_MAX = 120


@dataclass(frozen=True)
class Registry:
    """A running Rollcall or Consul."""

    http_port: int
    dns_port: int
    # Without agents, all machines talk to the server.
    has_agents: bool

    def send(self, machine: str, method: str, path: str, body: Any = None) -> tuple[int, Any]:
        """Returns the status of a request from `machine`, and the answer: JSON, or else text."""
        host = machine if self.has_agents else SERVER
        connection = http.client.HTTPConnection(host, self.http_port, timeout=60, source_address=(machine, 0))
        try:
            connection.request(method, f"/v1/{path}", None if body is None else json.dumps(body).encode())
            response = connection.getresponse()
            text = response.read().decode()
        finally:
            connection.close()
        is_json = text and "json" in response.getheader("Content-Type", "")
        return response.status, json.loads(text) if is_json else text


def reserve(stack: ExitStack, hosts: Sequence[str]) -> list[socket.socket]:
    """Binds one free port at all `hosts`. It refuses connections until a program listens there."""
    attempts = 100
    while True:
        with ExitStack() as attempt:
            sockets = [attempt.enter_context(socket.socket()) for _ in hosts]
            try:
                for bound, host in zip(sockets, hosts, strict=True):
                    bound.bind((host, sockets[0].getsockname()[1]))
                    # After the bind, so that we share no port that another test has reserved.
                    bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            except OSError:
                attempts -= 1
                if not attempts:
                    raise
                continue
            stack.push(attempt.pop_all())
            return sockets


def free_port(stack: ExitStack, hosts: Sequence[str] = (SERVER, *MACHINES)) -> int:
    """Returns the number of a newly reserved port."""
    return int(reserve(stack, hosts)[0].getsockname()[1])


@contextmanager
def _running(command: list[str], log: Path, is_ready: Callable[[], bool]) -> Iterator[None]:
    # Settings for other clusters must not affect these, and checks must not go through a proxy.
    environment = {"PATH": os.environ.get("PATH", ""), "HOME": str(log.parent)}
    with log.open("w") as output, subprocess.Popen(command, stdout=output, stderr=output, env=environment) as process:
        try:
            deadline = time.monotonic() + START_S_MAX
            while True:
                try:
                    if is_ready():
                        break
                except OSError, http.client.HTTPException:
                    pass
                if process.poll() is not None or time.monotonic() > deadline:
                    raise SystemExit(f"{command[0]} did not start:\n{log.read_text()}")
                time.sleep(0.05)
            yield
        finally:
            process.kill()


@contextmanager
def consul(program: str, directory: Path) -> Iterator[Registry]:
    """Runs a server, and an agent on each machine."""
    with ExitStack() as stack:
        ports = {name: free_port(stack) for name in ("http", "dns", "serf_lan", "server")}
        registry = Registry(ports["http"], ports["dns"], has_agents=True)
        for host in (SERVER, *MACHINES):
            config = {
                "node_name": host,
                "bind_addr": host,
                "client_addr": host,
                "ports": {**ports, "serf_wan": -1, "grpc": -1},
                "disable_update_check": True,
                "disable_coordinates": True,
                "connect": {"enabled": False},
                "log_level": "warn",
                # A busy machine must not look like a dead one.
                "gossip_lan": {"probe_interval": "60s", "probe_timeout": "30s"},
            }
            file = directory / f"{host}.json"
            file.write_text(json.dumps(config))
            joins = [f"-data-dir={directory / host}", f"-join={SERVER}:{ports['serf_lan']}"]
            command = [program, "agent", f"-config-file={file}", *(["-dev"] if host == SERVER else joins)]

            def has_synced(host: str = host) -> bool:
                status, answer = registry.send(host, "GET", f"catalog/node/{host}")
                return bool(status == 200 and answer and answer["Node"]["TaggedAddresses"])

            stack.enter_context(_running(command, directory / f"{host}.log", has_synced))
        yield registry


@contextmanager
def rollcall(program: str, directory: Path) -> Iterator[Registry]:
    """Runs one node."""
    with ExitStack() as stack:
        registry = Registry(free_port(stack), free_port(stack), has_agents=False)
        command = [
            program,
            "serve",
            "--bootstrap",
            f"--data-dir={directory / 'rollcall'}",
            f"--listen={SERVER}:{registry.http_port}",
            f"--peer-listen={SERVER}:{free_port(stack)}",
            f"--dns-listen={SERVER}:{registry.dns_port}",
            "--dns-domains=consul",
            f"--check-allow={NETWORK}",
        ]

        def answers() -> bool:
            return registry.send(SERVER, "GET", "catalog/services")[0] == 200

        with _running(command, directory / "rollcall.log", answers):
            yield registry
