"""Steps about what lies between clients and nodes: fronts, proxies and the DNS name."""

import ssl

from ..clients import Client
from ..front import FAULTS, KINDS, Front, sender
from ..machine import expect, until
from ..world import World
from .table import SERVERS, step

KIND = f"({'|'.join(KINDS)})"


def _fronts(world: World, names: str) -> list[Front]:
    return [world.fronts[name] for name in names.split()]


@step(rf"name leads to (?:{SERVERS}|nothing)")
async def _resolve(world: World, names: str) -> None:
    await world.processes.resolve([world.hosts[name] for name in names.split()], world.hosts)


@step(rf"proxy {SERVERS} to (\w+)")
async def _proxy(world: World, names: str, node: str) -> None:
    for name in names.split():
        front = world.fronts.setdefault(name, Front(world.hosts[name], world.nodes[node].address))
        front.node = world.nodes[node].address
        front.listener.disconnect()
        await front.listener.open()


@step(r"(\w+): has a certificate( of another authority)?(?: for (\w+))?")
async def _certify(world: World, name: str, is_foreign: str, other: str) -> None:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(*await world.certificate("theirs" if is_foreign else "ours", world.hosts[other or name]))
    world.fronts[name].tls = tls


@step(rf"{SERVERS}: ({FAULTS})(?: for {KIND})?")
async def _fail(world: World, names: str, fault: str, kind: str) -> None:
    for front in _fronts(world, names):
        front.faults[kind or "anything"] = fault


@step(rf"{SERVERS}: (works|accepts connections|refuses connections|breaks its connections|drops packets)")
async def _switch(world: World, names: str, state: str) -> None:
    for front in _fronts(world, names):
        match state:
            case "works":
                front.faults = {}
                await front.listener.open()
            case "accepts connections":
                await front.listener.open()
            case "refuses connections":
                front.listener.close()
            case "breaks its connections":
                front.listener.disconnect()
            case "drops packets":
                front.faults = {"anything": "hangs"}
                front.listener.drop_packets()


@step(rf"{SERVERS}: keeps no connections")
async def _keep_none(world: World, names: str) -> None:
    """So each request must connect. A client may send its request on a connection that has only just been broken."""
    for front in _fronts(world, names):
        front.keeps_connections = False


@step(r"count from here")
async def _forget(world: World) -> None:
    for front in world.fronts.values():
        front.requests.clear()
    for client in world.clients:
        client.had_slow_lookup = False


@step(rf"{SERVERS} got (?:no {KIND}|nothing)(, unless a lookup was slow)?")
async def _got_none(world: World, names: str, kind: str, excuse: str) -> None:
    excused = {client.name for client in world.clients if excuse and client.had_slow_lookup}
    for name in names.split():
        requests = (request for request in world.fronts[name].requests if sender(request) not in excused)
        found = filter(KINDS[kind or "anything"], requests)
        lines = {f"{sender(request) or request.headers.get('user-agent')}: {request.line}" for request in found}
        assert not lines, f"{name} got {sorted(lines)}"


@step(rf"{SERVERS} (gets?|got at most) (\d+ )?{KIND} from each client")
async def _count(world: World, names: str, verb: str, number: str, kind: str) -> None:
    async def check(client: Client) -> None:
        requests = [request for front in _fronts(world, names) for request in front.requests]
        count = sum(sender(request) == client.name and KINDS[kind](request) for request in requests)
        if verb == "got at most":
            assert count <= int(number), f"sent {count}"
        else:
            expect(count >= int(number or 1), f"sent {count}")

    await world.each("watch" if "watches" in kind else "keep", lambda client: until(lambda: check(client)))


@step(rf"all watches come to {SERVERS}")
async def _watches_are_at(world: World, names: str) -> None:
    async def check(client: Client) -> None:
        used = {name for name, front in world.fronts.items() if client.name in map(sender, front.streams)}
        expect(used and used <= set(names.split()), f"watches at {sorted(used)}")

    await world.each("watch", lambda client: until(lambda: check(client)))
