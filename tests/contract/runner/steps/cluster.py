"""Steps that start, change and hurt clusters."""

import asyncio
import ssl
from dataclasses import replace

from ..machine import DEADLINE, DNS_NAME, expect, until
from ..nodes import ADMIN_TOKEN, PEER_PORT, TENANT, Cluster, Node
from ..world import World
from .table import SERVERS, step


@step(rf"(direct |named )?cluster {SERVERS}(?: at the address of (\w+))?( with tokens)?(?: and TLS for (.+))?")
async def _found(world: World, direct: str, names: str, former: str, tokens: str, certified: str) -> None:
    cluster = Cluster(
        world.programs.node,
        has_fronts=not direct,
        has_relays=world.has_partition,
        advertises_names=direct == "named ",
    )
    # Scenarios mostly hurt the first node. In a direct cluster that is the leader, and the others spare the election.
    first, *others = names.split() if direct else reversed(names.split())
    if former:
        world.hosts[first] = world.hosts[former]
    if tokens:
        cluster.flags += ["--auth", "--first-token", ADMIN_TOKEN, "--tenants", TENANT]
    if certified:
        hosts = [DNS_NAME if name == "name" else world.hosts[name] for name in certified.split()]
        certificate, key = await world.certificate("ours", ",".join(hosts))
        cluster.flags += ["--tls-cert", certificate, "--tls-key", key]
        cluster.tls = ssl.create_default_context(cafile=world.directory / "ours/client-ca.pem")
        cluster.tls.check_hostname = False
    if not world.nodes:
        world.home = cluster
    await world.start(Node(first, world.hosts[first], cluster), "--bootstrap")
    await until(cluster.expect_complete)
    await _join(world, " ".join(others), first)


@step(rf"{SERVERS} joins? (\w+)")
async def _join(world: World, names: str, member: str) -> None:
    node = world.nodes[member]
    for name in names.split():
        await world.start(Node(name, world.hosts[name], node.cluster), "--join", node.peer_address)
    await until(node.cluster.expect_complete)


@step(r"(\w+) leaves the cluster")
async def _leave(world: World, name: str) -> None:
    cluster = world.nodes[name].cluster
    members = (await cluster.ask("GET /api/cluster/status"))["members"]
    number = next(member["node_id"] for member in members if member["name"] == name)
    cluster.nodes.remove(world.nodes[name])
    await cluster.ask(f"DELETE /api/cluster/members/{number}", also="404")
    await until(cluster.expect_complete)
    await world.kill(name)


@step(r"(\w+) replaces (\w+), which ends by itself")
async def _replace(world: World, name: str, former: str) -> None:
    old = world.nodes[former]
    new = Node(name, world.hosts[name], old.cluster)
    await world.start(new)
    await until(lambda: new.ask("GET /livez"))
    endpoint = f"--endpoint={old.host}:{old.address[1]}"
    await world.processes.run(world.programs.node, "cluster", "replace", former, new.peer_address, endpoint)
    old.cluster.nodes.remove(old)
    assert await asyncio.wait_for(old.process.wait(), DEADLINE) == 8, f"{former} does not end as a removed node"


@step(rf"kill {SERVERS}")
async def _kill(world: World, names: str) -> None:
    for name in names.split():
        await world.kill(name)


@step(rf"(?:re)?start {SERVERS}")
async def _restart(world: World, names: str) -> None:
    await _kill(world, names)
    for name in names.split():
        await world.start(world.nodes[name])
    await until(world.nodes[name].cluster.expect_complete)


@step(r"(freeze|thaw) (\w+)")
async def _freeze(world: World, verb: str, name: str) -> None:
    world.nodes[name].freeze(verb == "freeze")
    if verb == "thaw":
        await until(world.nodes[name].cluster.expect_complete)


@step(rf"cut off {SERVERS}")
async def _cut_off(world: World, names: str) -> None:
    nodes = [world.nodes[name] for name in names.split()]
    for node in nodes:
        # The scenario relies on what the node knows.
        await node.catch_up()
    for node in nodes:
        world.partition.cut_off[node.host, PEER_PORT] = node.process.pid
        node.is_healthy = False

    async def are_stale() -> None:
        for node in nodes:
            response = await node.ask("GET /api/services")
            expect(int(response.headers["rollcall-staleness-ms"]) > 3_000, f"{node.name} is not stale")
            expect("503" in (await node.ask("GET /readyz", also="503")).line, f"{node.name} is still ready")

    await until(are_stale)


@step(rf"reconnect {SERVERS}")
async def _reconnect(world: World, names: str) -> None:
    for name in names.split():
        del world.partition.cut_off[world.hosts[name], PEER_PORT]
        world.nodes[name].is_healthy = True
    for relay in world.relays.values():
        relay.disconnect()
    await until(world.home.expect_complete)


@step(r"back up")
async def _back_up(world: World) -> None:
    response = await until(lambda: world.home.healthy_node.ask("GET /api/cluster/backup"))
    (world.directory / "backup").write_bytes(response.body)


@step(r"restore as (\w+)(?: at the address of (\w+))?")
async def _restore(world: World, name: str, former: str) -> None:
    await world.processes.run(world.programs.node, "cluster", "restore", "backup", "--data-dir", name)
    world.hosts[name] = world.hosts[former or name]
    await _start_alone(world, name)


@step(r"recover (\w+)")
async def _recover(world: World, name: str) -> None:
    await world.processes.run(world.programs.node, "cluster", "recover", "--data-dir", name, "--yes")
    await _start_alone(world, name)


async def _start_alone(world: World, name: str) -> None:
    cluster = replace(world.home, nodes=[])
    await world.start(Node(name, world.hosts[name], cluster))
    await until(cluster.expect_complete)


@step(r"nothing was ever registered at (\w+)")
async def _is_untouched(world: World, name: str) -> None:
    page = await world.nodes[name].cluster.ask("GET /api/services")
    assert page["revision"] == 0, f"it has changed, and has {[instance['id'] for instance in page['services']]}"
