"""Steps that create clients, and let them send single requests."""

import asyncio
import time
from collections import defaultdict

from ..clients import COMMANDS, URL, WITHOUT_CACHE_FILE, Client, Command, Driver, Json
from ..front import PORT
from ..machine import DNS_NAME, MissingError, expect, reserve_port, until
from ..nodes import TENANT
from ..world import World
from .table import SERVERS, step

FAILURE = r"fails(?: with (\w+))?(, perhaps applied|, not applied)?"

SYSTEM_AUTHORITIES = ("SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS")


@step(
    r"(SDKs|SDKs and commands) know ([\w ]+)(, fixed(?: by the variable)?)?"
    r"(, by https(?: with the system's authorities)?)?(?:, timeout (\d+) s)?(, with a startup port)?"
)
async def _connect(
    world: World, who: str, names: str, fixed: str = "", https: str = "", timeout: str = "", startup: str = ""
) -> None:
    if not world.clients:
        world.clients += [Driver(name, command, world.processes) for name, command in world.programs.drivers.items()]
        if "commands" in who:
            world.clients += [Command(name, [world.programs.commands], world.processes) for name in COMMANDS]
    hosts = [DNS_NAME if name == "name" else world.hosts[name] for name in names.split()]
    authority = str(world.directory / "ours/client-ca.pem")
    variables = {"ROLLCALL_FIXED_ENDPOINTS": "true"} if "variable" in fixed else {}
    variables |= dict.fromkeys(SYSTEM_AUTHORITIES, authority) if "system" in https else {}
    settings = {
        "endpoints": [f"{'https' if https else 'http'}://{host}:{PORT}" for host in hosts],
        "tenant": TENANT,
        "fixed": fixed == ", fixed",
        "ca": authority if https == ", by https" else None,
        "timeout_ms": int(timeout) * 1000 if timeout else None,
    }

    async def connect(client: Client) -> None:
        token = client.name
        if "--auth" in world.home.flags:
            role = "agent" if client.can("keep") else "reader"
            terms = {"role": role, "tenant": TENANT, "services": ["*"]}
            token = (await world.home.ask("POST /api/tokens", terms))["token"]
        client.had_slow_lookup = False
        own = dict(variables)
        if startup:
            client.startup_port = reserve_port()
            own["ROLLCALL_STARTUP_PORT"] = f"127.0.0.1:{client.startup_port}"
        await client.do("connect", token=token, variables=own, **settings)

    await world.each("connect", connect)


@step(r"only those with a cache file go on")
async def _need_cache_file(world: World) -> None:
    world.clients = [client for client in world.clients if client.name not in WITHOUT_CACHE_FILE]
    if not world.clients:
        raise MissingError("none of the chosen SDKs has a cache file")


@step(rf"new clients that know ([\w ]+)(, fixed)? spread over {SERVERS}, and each stays with its node")
async def _spread(world: World, names: str, fixed: str, expected: str) -> None:
    used = defaultdict[str, set[str]](set)

    async def look_up(client: Client) -> None:
        for _ in range(3):
            await client.do("find", name=client.name)
        if client.had_slow_lookup:
            return
        mark = f"name={client.name}"
        asked = {name for name, front in world.fronts.items() if any(mark in got.line for got in front.requests)}
        assert len(asked) == 1, f"one client asked {asked}"
        used[client.name].update(asked)

    # Fifty random choices leave out one of three nodes less than once in 100 million times.
    for count in range(1, 51):
        for front in world.fronts.values():
            front.requests.clear()
        await _connect(world, "SDKs", names, fixed)
        await world.each("find", look_up)
        if count >= 12 and all(used[client.name] == set(expected.split()) for client in world.clients):
            return
    raise AssertionError(f"the clients used {dict(used)}")


@step(r"lookup (soon )?finds (?:their (\w+)|nothing|([\w ]+))(, and says that it is stale)?")
async def _find(world: World, soon: str, own: str, ids: str, is_stale: str) -> None:
    async def check(client: Client) -> None:
        answer = await client.call("find", name=own or "orders")
        expect("error" not in answer, f"the lookup failed: {answer}")
        is_right = client.id(own) in answer["ids"] if own else sorted(answer["ids"]) == ids.split()
        expect(is_right and answer["stale"] == bool(is_stale), f"the answer is {answer}")

    await world.each("find", lambda client: until(lambda: check(client)) if soon else check(client))


@step(r"lookup finds ([\w ]+), although (\w+) drops packets for the first (\d+) s")
async def _find_at_slow(world: World, ids: str, name: str, seconds: str) -> None:
    listener = world.fronts[name].listener

    async def recover() -> None:
        await asyncio.sleep(int(seconds))
        await listener.open()

    listener.drop_packets()
    await asyncio.gather(recover(), _find(world, "", "", ids, ""))


@step(r"(\d+) lookups at once succeed(?: within (\d+) s)?")
async def _find_many(world: World, count: str, seconds: str) -> None:
    async def check(client: Client) -> None:
        began = time.monotonic()
        await client.do("find_many", name="orders", count=int(count))
        took = time.monotonic() - began
        assert not seconds or took < int(seconds), f"they took {took:.1f} s"

    await world.each("find_many", check)


@step(rf"lookup {FAILURE}")
async def _find_fails(world: World, code: str, applied: str) -> None:
    async def check(client: Client) -> None:
        _assert_failed(await client.call("find", name="orders"), code, applied)

    await world.each("find", check)


@step(rf"(register|deregister) (\w+)( {FAILURE})?")
async def _write(world: World, order: str, name: str, fails: str, code: str, applied: str) -> None:
    async def is_applied(id: str) -> None:
        expect((id in await world.home.instances()) == (order == "register"), f"the cluster did not {order} {id}")

    async def write(client: Client) -> None:
        instance = {"id": client.id(name), "name": name, "url": URL}
        if fails:
            _assert_failed(await client.call(order, **instance), code, applied)
        else:
            await client.do(order, **instance)
            await until(lambda: is_applied(instance["id"]))

    await world.each(order, write)


def _assert_failed(answer: Json, code: str, applied: str) -> None:
    assert "error" in answer, f"it succeeded: {answer}"
    assert not code or answer["code"] == code, f"the error is {answer}"
    assert not applied or answer["may_have_been_applied"] == ("perhaps" in applied), f"the error is {answer}"
