"""What one scenario has for itself: a tenant of the suite's cluster, a folder, and the processes that it starts.

port = reserve_port()
replica = stage.start("replica", stage.python("main.py", stage.block("python-mcp", port)))
instance = stage.wait_until_active(replica, port)
"""

import re
import socket
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from harness.cluster import Cluster
from harness.manual import Manual
from harness.processes import ROOT, FailedError, Launch, Process, reserve_port, until

from . import packages


def at_loopback(text: str, port: int) -> str:
    """Moves a recipe from the port 8080 of all addresses to this port of loopback."""
    return re.sub(r"\b8080\b", str(port), text).replace("0.0.0.0", "127.0.0.1")


def replace_once(text: str, old: str, new: str) -> str:
    """Changes a recipe. Fails if the page no longer has these words, because the scenario would then test less."""
    if text.count(old) != 1:
        raise FailedError(f"the recipe has `{old}` {text.count(old)} times, and the scenario needs it once")
    return text.replace(old, new)


@dataclass(frozen=True)
class Replica:
    """A server that runs, and is active."""

    process: Process
    port: int
    instance: Any


@dataclass
class Stage:
    """Scenarios do not see each other's instances, so they can use the same names at the same time."""

    cluster: Cluster
    manual: Manual
    program: Path
    """The `rollcall` under test. The nodes may run another one."""
    tenant: str
    directory: Path
    """All processes run here, and write `NAME.log`."""
    token: str = field(init=False)
    """An agent's, for any service of the tenant."""
    _processes: list[Process] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.directory.mkdir(parents=True)
        self.token = self.cluster.create_token("--role", "agent", "--service", "*", tenant=self.tenant)

    def block(self, name: str, port: int) -> str:
        """Returns a block of the manual, for this port of loopback."""
        return at_loopback(self.manual.block(name, is_secure=True), port)

    def write(self, name: str, text: str) -> Path:
        """Saves a file in the folder."""
        path = self.directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path

    def python(
        self, name: str, code: str, *arguments: str, checkout: Path = ROOT, interpreter: Path | None = None
    ) -> Launch:
        """Saves a program, and says how to start it with a result of `packages.python_with` and a checkout's SDK."""
        variables = {"PYTHONPATH": str(checkout / "sdk/python/src"), "PYTHONUNBUFFERED": "1"}
        # FastMCP would ask PyPI for its newest version.
        variables["FASTMCP_CHECK_FOR_UPDATES"] = "off"
        return Launch([interpreter or packages.python_with(), self.write(name, code), *arguments], variables)

    def node(self, name: str, code: str, *arguments: str, modules: Path | None = None) -> Launch:
        """As `python`, with a result of `packages.node_modules`. Other modules need another subfolder."""
        path = self.write(name, code)
        link = path.with_name("node_modules")
        if not link.is_symlink():
            link.symlink_to(modules or packages.node_modules())
        return Launch(["node", path, *arguments])

    def start(self, name: str, launch: Launch, variables: Mapping[str, str] = {}) -> Process:
        """Starts a program with the cluster's endpoints, its authority and the token. Does not wait for it."""
        all_variables = {**self.cluster.variables(self.token), **launch.variables, **variables}
        process = Process(Launch(launch.command, all_variables), self.directory / f"{name}.log")
        self._processes.append(process)
        return process

    def command(self, *arguments: str) -> Any:
        """Runs a command of `rollcall` in the tenant, as the administrator. Returns its JSON."""
        return self.cluster.command("--tenant", self.tenant, *arguments)

    def ask(self, method: str, path: str, body: object = None) -> Any:
        """As `Cluster.ask`, in the tenant."""
        return self.cluster.ask(method, path, body, {"x-tenant-id": self.tenant})

    def instances(self) -> list[Any]:
        """Returns the tenant's instances after all acknowledged writes."""
        return list(self.ask("GET", "/api/services?consistency=linearizable")["services"])

    def instance_at(self, port: int) -> Any:
        """Returns an instance whose URL has this port, or `None`."""
        return next((found for found in self.instances() if re.search(rf":{port}\b", found.get("url", ""))), None)

    def wait_until_active(self, process: Process, port: int) -> Any:
        """Returns the instance at this port, once it is active and listens. Fails at once if the process ends."""

        def active_instance() -> Any:
            if process.has_ended():
                raise FailedError(f"{process.log.stem} ended before it was active; see {process.log}")
            instance = self.instance_at(port)
            if not instance or instance["status"] != "active":
                return None
            # A program may register a moment before it listens. Its host need not be 127.0.0.1.
            socket.create_connection((urlsplit(instance["url"]).hostname, port), timeout=2).close()
            return instance

        return until(f"{process.log.stem} is active", active_instance, deadline_s=60)

    def start_replicas(self, launch: Callable[[int], Launch], count: int) -> list[Replica]:
        """Starts servers side by side, and returns once all are active. `launch` gets the port of each."""
        ports = [reserve_port() for _ in range(count)]
        processes = {port: self.start(f"replica-{port}", launch(port)) for port in ports}
        return [Replica(process, port, self.wait_until_active(process, port)) for port, process in processes.items()]

    def close(self) -> None:
        """Kills all processes. The logs stay."""
        for process in self._processes:
            process.kill()
