"""Three nodes on loopback, set up as docs/operate/production.md says, and what an operator asks of them.

cluster = Cluster(program, directory, is_secure=True)
cluster.start()
token = cluster.create_token("--role", "agent", "--exact-service", "web")
cluster.nodes[0].freeze()
cluster.close()
"""

import http.client
import json
import re
import signal
import ssl
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from .processes import FailedError, Launch, Process, clean_environment, is_listening, reserve_port, until

NO_TOKEN = "unused"
"""Stands for every token of a cluster that has none."""


class Node:
    """A process of `rollcall serve`."""

    _process: Process

    def __init__(self, name: str, cluster: Cluster) -> None:
        self.name = name
        self.port = _reserve_two_ports()
        self.address = f"127.0.0.1:{self.port}"
        self.url = f"{'https' if cluster.is_secure else 'http'}://{self.address}"
        self.configuration = cluster.directory / "prod" / name / "node.toml"
        self.is_running = False
        self.is_frozen = False
        self._cluster = cluster

    @property
    def pid(self) -> int:
        """The id of its process."""
        return self._process.pid

    def start(self) -> None:
        """Does not wait until the node is ready."""
        launch = Launch([self._cluster.program, "serve", "--config", self.configuration])
        self._process = Process(launch, self._cluster.directory / f"{self.name}.log")
        self.is_running = True

    def kill(self) -> None:
        """Ends the process without a warning."""
        if self.is_running:
            self._process.kill()
        self.is_running = False
        self.is_frozen = False

    def terminate(self) -> None:
        """Lets the node drain and end."""
        self.is_running = False
        self._process.terminate()

    def freeze(self) -> None:
        """Suspends the process. Its kernel still accepts connections."""
        self.is_frozen = True
        self._process.send(signal.SIGSTOP)

    def recover(self) -> None:
        """Thaws or starts the node, whichever it needs."""
        if self.is_frozen:
            self._process.send(signal.SIGCONT)
            self.is_frozen = False
        if not self.is_running:
            self.start()

    def request(self, method: str, path: str, body: object = None, headers: Mapping[str, str] = {}) -> str:
        """Sends one request as the administrator. Any status but 2xx is an `OSError`, which `until` outwaits."""
        connection = http.client.HTTPConnection(self.address, timeout=10)
        headers = {"content-type": "application/json", **headers}
        if self._cluster.is_secure:
            connection = http.client.HTTPSConnection(self.address, timeout=10, context=self._cluster.tls)
            headers["authorization"] = f"Bearer {self._cluster.admin_token}"
        try:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            text = response.read().decode()
        finally:
            connection.close()
        if response.status >= 300:
            raise OSError(f"{self.name} answered {method} {path} with {response.status}: {text[:300]}")
        return text

    def metric(self, name: str) -> float:
        """Returns the value of a metric that has no labels."""
        metrics = until(f"{self.name} shows its metrics", lambda: self.request("GET", "/metrics"))
        return float(re.findall(rf"^{name} (\S+)$", metrics, re.MULTILINE)[0])


def _reserve_two_ports() -> int:
    """`cluster init` takes the port after the client port for peers."""
    port = reserve_port()
    while (next_port := reserve_port()) != port + 1:
        port = next_port
    return port


class Cluster:
    """The nodes keep their files and logs in `directory`. Unless it is secure, it has neither TLS nor tokens."""

    tls: ssl.SSLContext
    admin_token: str

    def __init__(self, program: Path, directory: Path, *, is_secure: bool, is_previous_release: bool = False) -> None:
        self.program = program
        self.directory = directory
        self.is_secure = is_secure
        self._is_previous_release = is_previous_release
        self.ca_file = directory / "prod/client-ca.pem"
        self.nodes = [Node(name, self) for name in ["n1", "n2", "n3"]]

    def start(self, *settings: str) -> None:
        """Returns when all nodes are ready. Each setting is `KEY=VALUE`."""
        self.directory.mkdir(parents=True, exist_ok=True)
        arguments = ["cluster", "init", "prod", "--data-dir", "data", "--backup-dir", "backups"]
        arguments += [f"--node={node.name},{node.address}" for node in self.nodes]
        arguments += [f"--set={setting}" for setting in settings]
        self._run(arguments, {})
        self.tls = ssl.create_default_context(cafile=self.ca_file)
        self.admin_token = (self.directory / "prod/first.token").read_text().strip()
        if not self.is_secure:
            for node in self.nodes:
                lines = node.configuration.read_text().splitlines(keepends=True)
                kept = [line for line in lines if not line.startswith(("tls_", "peer_tls_", "auth", "first_token"))]
                node.configuration.write_text("".join(kept))
        self.recover()

    def recover(self) -> None:
        """Thaws and starts all nodes that need it, and waits until they are ready."""
        for node in self.nodes:
            node.recover()
        until("all nodes listen", lambda: all(is_listening(node.port) for node in self.nodes))
        until("all nodes are ready", lambda: [node.request("GET", "/readyz") for node in self.nodes])

    def close(self) -> None:
        """Kills all nodes."""
        for node in self.nodes:
            node.kill()

    def variables(self, token: str) -> dict[str, str]:
        """Returns the environment in which a command of `rollcall` uses all nodes with this token."""
        variables = {"ROLLCALL_ENDPOINTS": ",".join(node.url for node in self.nodes)}
        if self.is_secure:
            variables |= {"ROLLCALL_CA": str(self.ca_file), "ROLLCALL_TOKEN": token}
        return variables

    def command(self, *arguments: str) -> Any:
        """Runs a command of `rollcall` as the administrator, at the nodes that answer. Returns its JSON."""
        endpoints = ",".join(node.url for node in self._answering_nodes())
        variables = self.variables(self.admin_token) | {"ROLLCALL_ENDPOINTS": endpoints}
        return json.loads(self._run(["--output=json", "--timeout=30s", *arguments], variables))

    def create_token(self, *options: str, tenant: str = "default") -> str:
        """Takes the options of `rollcall token create`."""
        if not self.is_secure:
            return NO_TOKEN
        # At nodes of the previous release, a tenant appears by its use.
        if not self._is_previous_release:
            self.command("tenant", "create", tenant)
        return str(self.command("token", "create", "--tenant", tenant, *options)["token"])

    def ask(self, method: str, path: str, body: object = None, headers: Mapping[str, str] = {}) -> Any:
        """Repeats a request of the native API until it succeeds. Returns its JSON."""
        node = self._answering_nodes()[0]
        text = until(f"{method} {path} succeeds", lambda: node.request(method, path, body, headers) or "null")
        return json.loads(text)

    def instances(self, service: str) -> list[Any]:
        """Returns the instances of a service after all acknowledged writes."""
        return list(self.ask("GET", f"/api/services?name={service}&consistency=linearizable")["services"])

    def revision(self) -> int:
        """Returns the revision after all acknowledged writes."""
        return int(self.ask("GET", "/api/services?limit=1&consistency=linearizable")["revision"])

    def changes(self, service: str, after_revision: int) -> list[Any]:
        """Returns the history of a service, the oldest change first."""
        history = self.command("history", service, "--limit=1000", "--consistency=linearizable")
        return [change for change in reversed(history["changes"]) if change["revision"] > after_revision]

    def _answering_nodes(self) -> list[Node]:
        return [node for node in self.nodes if node.is_running and not node.is_frozen]

    def _run(self, arguments: list[str], variables: dict[str, str]) -> str:
        environment = clean_environment(variables)
        command = [str(self.program), *arguments]
        result = subprocess.run(command, cwd=self.directory, env=environment, capture_output=True, text=True)
        if result.returncode != 0:
            raise FailedError(f"`rollcall {' '.join(arguments)}` failed: {result.stderr.strip()}")
        return result.stdout
