"""Real nodes, and what an operator asks of them."""

import asyncio
import json
import signal
import ssl
from dataclasses import dataclass, field
from typing import Any

from .front import PORT
from .machine import Processes, expect, kill, reserve_port, until
from .wire import Message, exchange

HIDDEN_PORT, PEER_PORT, RELAY_PORT = (reserve_port() for _ in range(3))
ADMIN_TOKEN = f"rctoken-{'1' * 16}-{'2' * 64}"
TENANT = "acme"

TTL_MS = 12_000
"""Short, so that scenarios end soon, but with room for a busy machine."""

CALM_ELECTIONS = " --heartbeat-interval-ms 300 --election-timeout-ms-min 1200 --election-timeout-ms-max 1800"
"""A needless election on a busy machine would send clients to endpoints that a scenario wants unused."""


@dataclass
class Cluster:
    """The nodes of one cluster, and their common settings."""

    program: str
    has_fronts: bool
    has_relays: bool
    advertises_names: bool
    flags: list[str] = field(default_factory=list)
    tls: ssl.SSLContext | None = None
    nodes: list[Node] = field(default_factory=list)

    @property
    def healthy_node(self) -> Node:
        """A node that the scenario has not hurt."""
        return next(node for node in reversed(self.nodes) if node.is_healthy)

    async def ask(self, line: str, body: object = None, also: str = "") -> Any:
        """Repeats a request until it succeeds, or gets the status `also`. Returns its JSON."""
        return json.loads((await until(lambda: self.healthy_node.ask(line, body, also))).body)

    async def instances(self) -> dict[str, Any]:
        """All instances of the tenant, by their ids."""
        page = await self.ask("GET /api/services?consistency=linearizable")
        return {instance["id"]: instance for instance in page["services"]}

    async def expect_complete(self) -> None:
        """Exactly its nodes vote, and the healthy ones are ready."""
        for node in self.nodes:
            if node.is_healthy:
                await node.ask("GET /readyz")
                # A node tells clients of a change a moment later.
                told = (await node.ask("GET /api/services")).headers.get("rollcall-members")
                addresses = json.loads(told)["addresses"] if told else []
                expect(len(addresses) == len(self.nodes), f"the list is {told}")
        status = await self.ask("GET /api/cluster/status")
        roles = [member["role"] for member in status["members"]]
        expect(roles == ["voter"] * len(self.nodes) and not status["members_changing"], f"the members are {roles}")


class Node:
    """A process of `rollcall serve`. Its data directory and its log have its name."""

    process: asyncio.subprocess.Process

    def __init__(self, name: str, host: str, cluster: Cluster) -> None:
        self.name, self.host, self.cluster = name, host, cluster
        self.address = (host, HIDDEN_PORT if cluster.has_fronts else PORT)
        self.peer_address = f"{host}:{RELAY_PORT if cluster.has_relays else PEER_PORT}"
        self.is_healthy = False
        cluster.nodes.append(self)

    async def start(self, processes: Processes, *flags: str) -> None:
        """Does not wait until the node is ready."""
        advertised = self.name if self.cluster.advertises_names else self.host
        settings = (
            f"--data-dir {self.name} --node-name {self.name} --ttl-ms-default {TTL_MS} "
            f"--listen {self.host}:{self.address[1]} --advertise {advertised}:{PORT} "
            f"--peer-listen {self.host}:{PEER_PORT} --peer-advertise {self.peer_address}"
        )
        if self.cluster.has_fronts:
            settings += CALM_ELECTIONS
        command = [self.cluster.program, "serve", *settings.split(), *self.cluster.flags, *flags]
        self.process = await processes.start(self.name, command)
        self.is_healthy = True

    async def kill(self) -> None:
        """Ends the process without a warning."""
        self.is_healthy = False
        await kill(self.process)

    def freeze(self, is_frozen: bool) -> None:
        """Suspends the process, or lets it go on."""
        self.is_healthy = not is_frozen
        self.process.send_signal(signal.SIGSTOP if is_frozen else signal.SIGCONT)

    async def catch_up(self) -> None:
        """Waits until the node has all acknowledged writes."""
        await until(lambda: self.ask("GET /api/services?consistency=linearizable"))

    async def ask(self, line: str, body: object = None, also: str = "") -> Message:
        """Sends one request past the node's front."""
        assert self.process.returncode is None, f"{self.name} has ended"
        headers = {
            "authorization": f"Bearer {ADMIN_TOKEN}",
            "x-tenant-id": TENANT,
            "rollcall-members": "none",
            "content-type": "application/json",
        }
        request = Message(line, headers, json.dumps(body).encode() if body else b"")
        async with exchange(self.address, request, self.cluster.tls) as (response, _):
            status = response.line.split()[1]
            expect(status[0] == "2" or status == also, f"{self.name}: {line}: {status} {response.body[:300]!r}")
            return response
