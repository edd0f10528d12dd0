"""Steps about the replicas of the service `counter`, which the clients call through a directory."""

import asyncio
from collections import Counter

from ..agent import Agent
from ..clients import Client, Json
from ..front import PORT
from ..machine import expect, until
from ..replica import Replica
from ..world import World
from .table import step

NAME, TASK = "counter", "count words"
IDS = r"([a-z](?: [a-z])*)"
BEHAVIOURS = (
    r"works|hangs|needs [\d.]+ s|answers \d+|dies within its stream|drops the connection|refuses connections"
    r"|drops packets"
)

CALLS = 72
"""Enough that each replica gets several, even if the client chooses at random."""

PATIENCE_MS = 15_000
"""Far more than the bound for connecting, and far less than the kernel's own."""


@step(rf"replicas? {IDS}(?: with (.+))?")
async def _register(world: World, ids: str, traits: str) -> None:
    for id in ids.split():
        replica = world.replicas.setdefault(id, Replica(id, world.hosts[id]))
        await replica.listener.open()
        fields: Json = {"id": id, "name": NAME, "url": replica.url, "version": "1.0.0", "ttl_ms": 3_600_000}
        skills, text = ["count-words"], "Counts words"
        metadata: Json = {}
        details: Json = {}
        for trait in filter(None, traits.split(", ")):
            match trait.split():
                case ["weight", weight]:
                    fields["weight"] = int(weight)
                case ["skills", *names]:
                    skills = names
                case ["no", "skills"]:
                    skills = []
                case ["large", "tools"]:
                    details["input_schema"] = {"type": "object", "description": "long " * 2_000}
                case ["new", "texts"]:
                    text += "."
                case ["the", "address", "of", other]:
                    fields["url"] = world.replicas[other].url
                case ["transport", transport]:
                    metadata["mcp.transport"] = transport
                case ["host", host]:
                    fields["url"] = f"http://{host}:{PORT}"
                case ["port", port]:
                    fields["url"] = f"http://{world.hosts[id]}:{port}"
                case words:
                    field, value = words
                    fields[field] = value
        fields["metadata"] = {"description": text, **metadata}
        details["description"] = text
        fields["capabilities"] = [{"capability_name": skills[0], **details}, *skills[1:]] if skills else []
        await world.home.ask("POST /api/services/register", fields)


@step(rf"{IDS}: restarts")
async def _restart(world: World, ids: str) -> None:
    for replica in (world.replicas[id] for id in ids.split()):
        replica.agent = Agent(replica.name, replica.url)


@step(rf"{IDS}: ({BEHAVIOURS})")
async def _behave(world: World, ids: str, behaviour: str) -> None:
    for replica in (world.replicas[id] for id in ids.split()):
        replica.behaviour = behaviour
        match behaviour:
            case "refuses connections":
                replica.listener.close()
            case "drops packets":
                replica.listener.drop_packets()
            case _:
                await replica.listener.open()


@step(rf"{IDS}: (?:reports (\w+)|leaves)")
async def _report(world: World, ids: str, status: str) -> None:
    for id in ids.split():
        if status:
            await world.home.ask(f"POST /api/services/{id}/heartbeat", {"status": status})
        else:
            await world.home.ask(f"DELETE /api/services/{id}")


@step(r"directory by (name|task|result)(, without waiting)?(, renewing sessions)?( fails)?")
async def _open(world: World, by: str, at_once: str, renewing: str, fails: str) -> None:
    async def check(client: Client) -> None:
        file = str(world.directory / f"{client.name}.cache")
        options = {"cache_file": file, "wait": not at_once, "renew_sessions": bool(renewing)}
        answer = await client.call("open", by=by, text=NAME if by == "name" else TASK, **options)
        assert answer.get("code") == "nobody_fits" if fails else not answer, f"answered {answer}"

    await world.each("open", check)


@step(rf"directories have (?:{IDS}|nothing)")
async def _have(world: World, ids: str) -> None:
    registered = await world.home.instances()

    async def check(client: Client) -> None:
        statuses = (await client.do("instances"))["statuses"]
        expect(statuses == {id: registered[id]["status"] for id in ids.split()}, f"has {statuses}")

    await world.each("instances", lambda client: until(lambda: check(client)))


async def _outcomes(client: Client, count: int = CALLS, cancel_ms: int = PATIENCE_MS) -> Counter[str]:
    return Counter(await _call(client, count, cancel_ms))


async def _call(client: Client, count: int, cancel_ms: int = PATIENCE_MS, at_once: int = 1) -> list[str]:
    return list((await client.do("call", count=count, cancel_ms=cancel_ms, at_once=at_once))["outcomes"])


@step(rf"{IDS} get equal shares, whatever the pattern")
async def _share(world: World, ids: str) -> None:
    replicas = ids.split()

    async def check(client: Client) -> None:
        outcomes = await _call(client, 4 * CALLS)
        assert Counter(outcomes) == dict.fromkeys(replicas, 4 * CALLS // len(replicas)), f"got {Counter(outcomes)}"
        # A framework sends the same number of requests for each tool call.
        for period in (2, 3):
            for place in range(period):
                assert {*outcomes[place::period]} == {*replicas}, f"request {place} of each {period} is not spread"

    await world.each("call", check)


@step(r"([a-z]) gets less than a tenth of concurrent calls")
async def _spare(world: World, id: str) -> None:
    async def check(client: Client) -> None:
        outcomes = Counter(await _call(client, 2 * CALLS, at_once=4))
        assert outcomes.keys() == world.replicas.keys(), f"got {outcomes}"
        assert outcomes[id] < outcomes.total() / 10, f"got {outcomes}"

    await world.each("call", check)


@step(r"([a-z]) gets about half of concurrent calls")
async def _keep_share(world: World, id: str) -> None:
    async def check(client: Client) -> None:
        outcomes = Counter(await _call(client, CALLS, at_once=4))
        assert outcomes[id] > outcomes.total() * 0.4, f"got {outcomes}"

    await world.each("call", check)


@step(r"(\d+) calls (fail|are cancelled)")
async def _fail(world: World, count: str, end: str) -> None:
    async def check(client: Client) -> None:
        outcomes = await _outcomes(client, int(count), PATIENCE_MS if end == "fail" else 200)
        assert not outcomes.keys() & world.replicas.keys(), f"got {outcomes}"

    await world.each("call", check)


@step(rf"calls go to (?:at least (\d+) of )?{IDS}(?:, but (one|some) fails?)?")
async def _go_to(world: World, least: str, ids: str, failing: str) -> None:
    async def check(client: Client) -> None:
        outcomes, wanted = await _outcomes(client), set(ids.split())
        answered = outcomes.keys() & world.replicas.keys()
        failed = CALLS - sum(outcomes[id] for id in answered)
        assert failing == "some" or failed == bool(failing), f"got {outcomes}"
        assert answered <= wanted, f"got {outcomes}"
        assert sum(outcomes[id] > 1 for id in answered) >= int(least or len(wanted)), f"got {outcomes}"

    await world.each("call", check)


@step(r"calls go to ([a-z]), which drops packets for the first (\d+) s")
async def _go_to_slow(world: World, id: str, seconds: str) -> None:
    async def recover() -> None:
        await asyncio.sleep(int(seconds))
        await _behave(world, id, "works")

    await _behave(world, id, "drops packets")
    await asyncio.gather(recover(), _go_to(world, "", id, ""))


@step(rf"picks offer only {IDS}")
async def _picks(world: World, ids: str) -> None:
    async def check(client: Client) -> None:
        picks = [(await client.do("pick", name=NAME))["ids"] for _ in range(2 * len(world.replicas))]
        assert {id for pair in picks for id in pair} == set(ids.split()), f"directory and node picked {picks}"

    await world.each("pick", check)
