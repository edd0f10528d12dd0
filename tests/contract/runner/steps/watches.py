"""Steps about the service `orders`, which the operator changes and the clients follow."""

from ..clients import URL, Client
from ..machine import expect, until
from ..world import World
from .table import step


@step(r"add (\w+)(?: at (\w+))?")
async def _add(world: World, id: str, node: str = "") -> None:
    cluster = world.nodes[node].cluster if node else world.home
    await cluster.ask("POST /api/services/register", {"id": id, "name": "orders", "url": URL, "ttl_ms": 3_600_000})
    if cluster is world.home:
        world.orders.add(id)
        world.changes.append(f"registered {id}")
    # A lookup at a follower would otherwise race with the replication.
    for member in cluster.nodes:
        if member.is_healthy:
            await member.catch_up()


@step(r"remove (\w+)")
async def _remove(world: World, id: str) -> None:
    await world.home.ask(f"DELETE /api/services/{id}", also="404")
    world.orders.remove(id)
    world.changes.append(f"deregistered {id}")


@step(r"watch")
async def _watch(world: World) -> None:
    assert world.orders, "only an instance shows that a watch has begun: add one first"
    world.changes.clear()
    await world.each("watch", lambda client: client.do("watch", name="orders"))
    await _show(world, "", " ".join(world.orders))


@step(r"watches (still )?show (.+)")
async def _show(world: World, still: str, ids: str) -> None:
    async def check(client: Client) -> None:
        views = (await client.do("view"))["views"]
        expect(all(sorted(view) == sorted(ids.split()) for view in views), f"shows {views}")

    await world.each("view", lambda client: check(client) if still else until(lambda: check(client)))


@step(r"watches miss nothing")
async def _miss_nothing(world: World) -> None:
    # No snapshot has the brief instance, so a watch that starts again cannot pass for one that resumed.
    brief, lasting = f"brief{len(world.changes)}", f"lasting{len(world.changes)}"
    await _add(world, brief)
    await _remove(world, brief)
    await _add(world, lasting)
    await _show(world, "", " ".join(world.orders))

    async def check(client: Client) -> None:
        changes = (await client.do("changes"))["changes"]
        assert changes == world.changes, f"delivered {changes} instead of {world.changes}"

    await world.each("changes", check)


@step(r"directories say that they are (stale|current)")
async def _staleness(world: World, word: str) -> None:
    async def check(client: Client) -> None:
        expect((await client.do("staleness"))["stale"] == (word == "stale"), "it says the opposite")

    await world.each("staleness", lambda client: until(lambda: check(client)))
