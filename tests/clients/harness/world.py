"""One client's cluster, proxy, caller and replicas. Scenarios share a world until one of them fails."""

import contextlib
import itertools
import shutil
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .client import SERVICE, Client, Site
from .cluster import Cluster
from .load import Load
from .manual import Manual
from .processes import Launch, Process, reserve_port, until
from .proxy import Proxy

AWKWARD_NAMES = [
    "Hello World Agent",
    "hello world agent",
    "hello-world-agent",
    "Hello_World_Agent",
    "{tenant} helper",
    "100% sure",
    "[beta] search",
    "com.example/weather",
    "why?",
    "C# coach",
    "Übersetzer",
    "翻訳",
]

WRONG_TOKEN = f"rctoken-{'1' * 16}-{'2' * 64}"

_HOUR_MS = 3_600_000


@dataclass(frozen=True)
class Program:
    """A running caller, replica or server."""

    name: str
    port: int
    process: Process
    is_supervised: bool = False

    def owns(self, instance: Any) -> bool:
        """Whether an instance of the native API stands for this program."""
        return f"//127.0.0.1:{self.port}" in instance.get("url", "")


class World:
    """After `start`, the caller is under load. `use_replicas` gives it something to call."""

    caller: Program
    load: Load
    replica_token: str
    caller_token: str

    def __init__(self, client: Client, manual: Manual, program: Path, directory: Path, *, is_secure: bool) -> None:
        self.client = client
        self.manual = manual
        self.directory = directory
        self.cluster = Cluster(program, directory / "cluster", is_secure=is_secure)
        self.replicas: list[Program] = []
        self._numbers = itertools.count(1)
        self._proxies: dict[str, Proxy] = {}
        self._programs: list[Program] = []
        self._closed_port = reserve_port()

    def start(self) -> None:
        """Starts the cluster, registers the awkward agents, and starts the caller."""
        self.cluster.start(*self.client.node_settings)
        self.replica_token = self.cluster.create_token("--role", "agent", "--exact-service", SERVICE)
        caller_rights = ["--role", "reader"]
        if self.client.caller_service:
            caller_rights = ["--role", "agent", "--exact-service", self.client.caller_service]
        self.caller_token = self.cluster.create_token(*caller_rights)
        for name in AWKWARD_NAMES:
            self.register(name, self._closed_port)
        self._start_caller()

    def restart_caller(self) -> None:
        """Replaces the caller by one that has seen no failure."""
        self.load.close()
        self.caller.process.kill()
        self._start_caller()

    def _start_caller(self) -> None:
        self.caller = self.start_program("caller", self.client.caller, self.caller_token)
        self.caller.process.wait_until_listening(self.caller.port)
        self.load = Load(self.caller.port, self.directory / "calls.log")

    def close(self) -> None:
        """Kills all processes, and removes the nodes' data. The logs stay."""
        if hasattr(self, "load"):
            self.load.close()
        for program in self._programs:
            program.process.kill()
        for proxy in self._proxies.values():
            proxy.process.kill()
        self.cluster.close()
        for data in self.cluster.directory.glob("prod/*/data"):
            shutil.rmtree(data)

    def note(self, event: str) -> None:
        """Writes what a scenario does into `events.log`, to be read beside the other logs."""
        with (self.directory / "events.log").open("a") as log:
            log.write(f"{time.strftime('%H:%M:%S', time.gmtime())} {event}\n")

    def register(self, service: str, port: int, **members: object) -> str:
        """Registers an instance by the native API, which needs no heartbeat for an hour. Returns its id."""
        registration = {
            "id": f"native-{next(self._numbers)}",
            "name": service,
            "type": "service" if service == SERVICE else "agent",
            "url": f"http://127.0.0.1:{port}",
            "ttl_ms": _HOUR_MS,
            "visibility": "internal",
            **members,
        }
        self.cluster.ask("POST", "/api/services/register", registration)
        return str(registration["id"])

    def deregister(self, instance_id: str) -> None:
        """Removes an instance as an operator."""
        self.cluster.command("deregister", instance_id)

    def register_awkward_agent(self) -> None:
        """Adds a name that the running programs have not yet seen."""
        self.register(f"Late [{{agent}}] 5%/ä? #{next(self._numbers)}", self._closed_port)

    def start_program(self, role: str, launch_at: Callable[[Site], Launch], token: str) -> Program:
        """Starts a program under a new name and port, and does not wait for it."""
        site = self._new_site(role, token)
        return self._start(site, launch_at(site), is_supervised=False)

    @contextlib.contextmanager
    def second_caller(self, launch_at: Callable[[Site], Launch]) -> Iterator[Load]:
        """Keeps another caller under load."""
        caller = self.start_program("caller", launch_at, self.caller_token)
        caller.process.wait_until_listening(caller.port)
        with contextlib.closing(Load(caller.port, self.directory / f"calls-of-{caller.name}.log")) as load:
            yield load
        caller.process.kill()

    def start_server(self) -> Program:
        """Starts a server that nobody registers, and waits until it listens."""
        server = self.start_program("server", self.client.server, self.replica_token)
        server.process.wait_until_listening(server.port)
        return server

    def start_replica(self, *, is_supervised: bool) -> Program:
        """Starts the client's own replica, or a server under `rollcall run`, and does not wait for it."""
        if not is_supervised:
            return self.start_program("replica", self.client.replica, self.replica_token)
        site = self._new_site("supervised", self.replica_token)
        server = self.client.server(site)
        options = ["--name", SERVICE, "--port", str(site.port)]
        if stop_pause := self.manual.row(self.client.name).stop_pause:
            options += ["--stop-pause", stop_pause]
        command = [self.cluster.program, "run", *options, "--", *server.command]
        launch = Launch(command, {**server.variables, **self.cluster.variables(self.replica_token)})
        return self._start(site, launch, is_supervised=True)

    def instance_of(self, program: Program) -> Any:
        """Returns the program's instance of `web`, or `None`."""
        return next(filter(program.owns, self.cluster.instances(SERVICE)), None)

    def wait_until_active(self, replica: Program) -> None:
        """Step 2 of a deploy by the guide."""
        replica.process.wait_until_listening(replica.port)
        until(f"{replica.name} is active", lambda: (self.instance_of(replica) or {}).get("status") == "active")

    def wait_until_calls_reach(self, programs: Sequence[Program]) -> None:
        """Waits until a streak of calls has reached all these programs, and no other."""
        names = {program.name for program in programs}
        start = time.monotonic()
        until(
            f"all calls succeed and reach {', '.join(sorted(names))} (see calls.log)",
            lambda: {call.replica for call in self.load.streak(start)} == names,
        )

    def use_replicas(self, *, is_supervised: bool = False) -> None:
        """Returns when exactly two replicas of this kind get all calls. Keeps those that already run."""
        is_supervised = is_supervised or not self.client.has_replica
        running = [replica for replica in self.replicas if not replica.process.has_ended()]
        kept = [replica for replica in running if replica.is_supervised == is_supervised]
        new = [self.start_replica(is_supervised=is_supervised) for _ in range(2 - len(kept))]
        for replica in new:
            self.wait_until_active(replica)
        for replica in running:
            if replica not in kept:
                replica.process.terminate()
        self.replicas = kept + new
        self.wait_until_calls_reach(self.replicas)

    def _new_site(self, role: str, token: str) -> Site:
        name = f"{role}-{next(self._numbers)}"
        directory = self.directory / name
        directory.mkdir()
        return Site(name, reserve_port(), token, directory, self.cluster, self._proxy_port(token), self.manual)

    def _proxy_port(self, token: str) -> int | None:
        """A proxy may add a token, so programs with the wrong one have their own. All others share a machine."""
        if not self.client.proxy_file:
            return None
        is_wrong = token == WRONG_TOKEN
        name = "wrong-proxy" if is_wrong else "proxy"
        if name not in self._proxies:
            proxy_token = WRONG_TOKEN if is_wrong else self.caller_token
            log = self.directory / f"{name}.log"
            self._proxies[name] = Proxy(self.client.proxy_file, self.manual, self.cluster, proxy_token, log)
        return self._proxies[name].port

    def _start(self, site: Site, launch: Launch, *, is_supervised: bool) -> Program:
        self.note(f"start {site.name} at port {site.port}")
        program = Program(site.name, site.port, Process(launch, self.directory / f"{site.name}.log"), is_supervised)
        self._programs.append(program)
        return program
