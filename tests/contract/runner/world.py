"""All that one scenario owns. Scenarios share nothing, so they can run at once."""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from .clients import Client
from .front import Front
from .machine import DEADLINE, Processes, new_host
from .nodes import PEER_PORT, RELAY_PORT, Cluster, Node
from .partition import Partition
from .replica import Replica
from .wire import Listener


@dataclass
class Programs:
    """What runs the nodes, the commands, and each SDK's driver."""

    node: str
    commands: str
    drivers: dict[str, list[str]]


class World:
    """The servers by their names, the clients, and what the clients should know."""

    home: Cluster
    """The cluster at which the clients should be."""

    def __init__(self, programs: Programs, directory: Path, has_partition: bool) -> None:
        self.programs, self.directory, self.has_partition = programs, directory, has_partition
        self.processes = Processes(directory)
        self.partition = Partition()
        self.hosts = defaultdict[str, str](new_host)
        self.nodes: dict[str, Node] = {}
        self.fronts: dict[str, Front] = {}
        self.relays: dict[str, Listener] = {}
        self.replicas: dict[str, Replica] = {}
        self.clients: list[Client] = []
        self.leases: dict[str, int] = {}
        self.orders: set[str] = set()
        self.changes: list[str] = []

    async def start(self, node: Node, *flags: str) -> None:
        """Starts a node, and what stands before its ports."""
        self.nodes[node.name] = node
        if node.cluster.has_relays:
            relay = partial(self.partition.relay, (node.host, PEER_PORT))
            await self.relays.setdefault(node.host, Listener((node.host, RELAY_PORT), relay)).open()
        if node.cluster.has_fronts:
            await self.fronts.setdefault(node.name, Front(node.host, node.address)).listener.open()
        await node.start(self.processes, *flags)

    async def kill(self, name: str) -> None:
        """Kills a node. Its address then refuses connections."""
        if name in self.fronts:
            self.fronts[name].listener.close()
        await self.nodes[name].kill()

    async def certificate(self, authority: str, host: str) -> tuple[str, str]:
        """Returns the files of a certificate and its key. `host` may be several, separated by commas."""
        await self.processes.run(self.programs.node, "tls", "init", authority, "--node", host)
        folder = self.directory / authority / host.partition(",")[0]
        return str(folder / "tls.pem"), str(folder / "tls.key")

    async def each(self, order: str, step: Callable[[Client], Awaitable[object]]) -> None:
        """Takes all clients that know the order through a step at once, and names each one that fails."""
        clients = [client for client in self.clients if client.can(order)]
        assert clients, "no client can take this step"
        steps = (asyncio.wait_for(step(client), DEADLINE + 10) for client in clients)
        results = zip(clients, await asyncio.gather(*steps, return_exceptions=True), strict=True)
        faults = [f"{client.name}: {str(end) or repr(end)}" for client, end in results if isinstance(end, Exception)]
        assert not faults, "\n    ".join(faults)

    async def close(self) -> None:
        """Ends all processes and servers."""
        await self.processes.close()
        for listener in (*self.relays.values(), *(front.listener for front in self.fronts.values())):
            listener.close()
        for replica in self.replicas.values():
            replica.listener.close()
