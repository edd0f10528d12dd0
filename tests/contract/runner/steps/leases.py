"""Steps about the instances that clients keep alive. The cluster is the judge, and not what a client reports."""

import asyncio
import socket
from collections import defaultdict

from ..clients import URL, Client
from ..machine import expect, until
from ..world import World
from .table import step

NAME = "agent"


@step(r"keep alive( without an id)?")
async def _keep(world: World, no_id: str) -> None:
    await world.each(
        "keep", lambda client: client.do("keep", id=None if no_id else client.id(NAME), name=NAME, url=URL)
    )
    if not no_id:
        await _registered(world, "", "")


@step(r"agents register again(?: at (\w+))?(?: as (\w+))?")
async def _registered(world: World, node: str, status: str) -> None:
    if node:
        world.home = world.nodes[node].cluster
        world.orders = {id for id, found in (await world.home.instances()).items() if found["name"] == "orders"}

    async def check() -> None:
        instances = await world.home.instances()
        ids = [client.id(NAME) for client in world.clients if client.can("keep")]
        statuses = {id: instances.get(id, {}).get("status") for id in ids}
        expect(set(statuses.values()) == {status or "active"}, f"the statuses are {statuses}")
        world.leases = {id: instances[id]["lease"]["id"] for id in ids}

    await until(check)


@step(r"agents move to (\w+)")
async def _move(world: World, node: str) -> None:
    # A recovered cluster has the instances already, so only their heartbeats show that the agents have arrived.
    await _registered(world, node, "")
    await _leases_last(world, may_change=True)
    await _registered(world, "", "")


@step(r"leases last")
async def _leases_last(world: World, may_change: bool = False) -> None:
    assert world.leases, "no client keeps an instance alive"
    heartbeats = defaultdict[str, set[str]](set)

    async def check() -> None:
        instances = await world.home.instances()
        lost = [
            id for id, lease in world.leases.items() if id not in instances or instances[id]["lease"]["id"] != lease
        ]
        assert may_change or not lost, f"{lost} lost their leases"
        for id in world.leases:
            expect(id in instances, f"{id} is missing")
            heartbeats[id].add(instances[id]["heartbeat"])
        # The first renewal may have been on its way before the fault.
        expect(all(len(times) > 2 for times in heartbeats.values()), f"the heartbeats are {dict(heartbeats)}")

    await until(check)


@step(r"agents (begin to stop|stop at once)")
async def _stop(world: World, how: str) -> None:
    await world.each("stop", lambda client: client.do("stop", pause_ms=0 if "once" in how else 3_600_000))


@step(r"agents are (active|degraded|maintenance|error)(, marked as stopping)?")
async def _status(world: World, status: str, marked: str) -> None:
    await _registered(world, "", status)

    # A successor is active as soon as it registers, and removes an inherited mark by its first heartbeat.
    async def check() -> None:
        instances = await world.home.instances()
        marks = {id: instances[id]["metadata"].get("rollcall-stopping") for id in world.leases}
        expect(set(map(bool, marks.values())) == {bool(marked)}, f"the marks are {marks}")

    await (check() if marked else until(check))


@step(r"agents are killed")
async def _kill(world: World) -> None:
    await world.each("keep", lambda client: client.kill())


@step(r"the quota of bytes is full")
async def _fill_quota(world: World) -> None:
    await world.home.ask("PUT /api/quota", {"bytes": 1})


@step(r"agents report (\w+)( in vain)?")
async def _report(world: World, status: str, in_vain: str) -> None:
    await world.each("report", lambda client: client.do("report", status=status))
    await (_leases_last(world) if in_vain else _registered(world, "", status))


@step(r"agents say (\w+)")
async def _state(world: World, state: str) -> None:
    async def check(client: Client) -> None:
        answer = await client.do("state")
        expect(answer["state"] == state, f"the answer is {answer}")

    await world.each("state", lambda client: until(lambda: check(client)))


@step(r"startup ports (are|become) (open|closed)")
async def _startup_ports(world: World, when: str, state: str) -> None:
    async def check(client: Client) -> None:
        with socket.socket() as probe:
            is_open = probe.connect_ex(("127.0.0.1", client.startup_port)) == 0
        expect(is_open == (state == "open"), f"the port is not {state}")

    await world.each("keep", lambda client: check(client) if when == "are" else until(lambda: check(client)))


@step(r"agents (end|crash)")
async def _end(world: World, how: str) -> None:
    await world.each(how, lambda client: client.do(how))


@step(r"the history shows their crashes")
async def _crashes(world: World) -> None:
    changes = (await world.home.ask("GET /api/changes"))["changes"]
    gone = [change["service"] for change in changes if change["update_type"] == "deregistered"]
    ends = {found["id"]: (found["status"], found["metadata"].get("rollcall-crashed")) for found in gone}
    assert ends == dict.fromkeys(world.leases, ("error", "RuntimeError")), f"the ends are {ends}"


@step(r"the operator (registers|deregisters) their (\w+)")
async def _interfere(world: World, verb: str, name: str) -> None:
    async def write(id: str) -> None:
        if verb == "registers":
            instance = {"id": id, "name": name, "url": f"{URL}/newer", "ttl_ms": 3_600_000}
            await world.home.ask("POST /api/services/register", instance)
        else:
            await world.home.ask(f"DELETE /api/services/{id}", also="404")

    await world.each("keep", lambda client: write(client.id(name)))


@step(r"the cluster has (no|one|the operator's) agent for each client")
async def _count(world: World, which: str) -> None:
    urls = [found["url"] for found in (await world.home.instances()).values() if found["name"] == NAME]
    expected = {"no": [], "one": [URL], "the operator's": [f"{URL}/newer"]}[which]
    assert urls == expected * sum(client.can("keep") for client in world.clients), f"it has {urls}"


@step(r"this lasts (\d+) s")
async def _last(_world: World, seconds: str) -> None:
    await asyncio.sleep(int(seconds))
