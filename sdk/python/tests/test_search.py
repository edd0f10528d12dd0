"""find, get, pick, register_once, deregister, request."""

import asyncio
import threading
from collections.abc import Callable

import pytest
from conftest import Cluster
from support.stub import Reaction, Received, Stub, event_stream, problem, service

from rollcall_client import Client, InvalidRequestError, NobodyFitsError, NotFoundError, RefusedError, Service

URL = "http://10.0.0.7:8080"


def names(found: list[Service]) -> list[str]:
    return [service.name for service in found]


def test_find_returns_all_pages(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("rollcall_client._core.calls.PAGE_MAX", 10)
    client = cluster.client()

    async def register() -> None:
        async with cluster.async_client() as many:
            await asyncio.gather(*(many.register_once("web", URL, id=f"web-{n:02}") for n in range(25)))

    asyncio.run(register())
    assert [found.id for found in client.find()] == [f"web-{n:02}" for n in range(25)]
    assert [found.id for found in client.find(limit=12, sort="id")] == [f"web-{n:02}" for n in range(12)]


def test_filters_select_instances(cluster: Cluster) -> None:
    client = cluster.client()
    client.register_once("a", URL, tags=["gpu", "eu"], capabilities=["x", {"capability_name": "y"}], type="agent")
    client.register_once("b", URL, tags="gpu", version="1.4.2", owner="Acme, Inc.", locality={"zone": "z1"})
    client.register_once(" c\\,", URL, consumed_events="paid", visibility="public")
    assert names(client.find(tags=["gpu", "eu"])) == ["a"]
    assert names(client.find(capabilities=("x", "y"))) == ["a"]
    assert sorted(names(client.find(name=["a", "b", "none"]))) == ["a", "b"]
    assert names(client.find(owner="Acme, Inc.")) == ["b"]
    assert names(client.find(name=" c\\,")) == [" c\\,"]
    assert names(client.find(version="1.4.2", zone="z1")) == ["b"]
    assert names(client.find(consumed_event="paid", visibility="public")) == [" c\\,"]
    assert client.find(status="degraded") == []
    assert [len(client.find(host=host)) for host in ("10.0.0.7", "10.0.0.70")] == [3, 0]
    assert names(client.find(q="A")) == ["a"]
    assert names(client.find(q=client.find(name="b")[0].id[:6])) == ["b"]
    assert (len(client.find(suspect=False)), client.find(suspect=True)) == (3, [])
    assert len(client.find(tags=None, type=["agent", "service"])) == 3


def test_ranges_and_selectors_work_with_real_nodes(real: Cluster) -> None:
    client = real.client()
    client.register_once("a", URL, version="1.4.2", metadata={"env": "prod"})
    client.register_once("b", URL, version="2.0.0", metadata={"env": "prod"})
    assert names(client.find(version="^1.4", selector="env=prod")) == ["a"]


def test_fake_cluster_refuses_what_it_does_not_support(faked: Cluster) -> None:
    for search in ({"version": "^1.4"}, {"version": "1.4"}, {"selector": "env=prod"}):
        with pytest.raises(InvalidRequestError, match="FakeCluster"):
            faked.client().find(**search)  # type: ignore[arg-type]


def test_client_finds_its_own_writes_at_any_node(cluster: Cluster) -> None:
    for endpoint in cluster.endpoints:
        writer = cluster.client()
        one = writer.register_once("web", URL)
        assert writer.get(one.id).url == URL
        writer.deregister(one.id)
        with pytest.raises(NotFoundError):
            writer.get(one.id)
        reader = Client(endpoint, tenant=cluster.tenant)
        assert reader.find(consistency="linearizable") == []
        reader.close()


def test_ids_may_have_any_characters(cluster: Cluster) -> None:
    client = cluster.client()
    for id in (".", "..", "a/b c?d#e%", "ü", "a+b", '<">'):
        client.register_once("web", URL, id=id)
        assert client.get(id).id == id
        client.deregister(id)
    assert client.find() == []


def test_pick_raises_if_nobody_fits(cluster: Cluster) -> None:
    with pytest.raises(NobodyFitsError) as nobody:
        cluster.client().pick(name="web")
    assert isinstance(nobody.value, LookupError)


def test_pick_waits_for_an_instance(cluster: Cluster) -> None:
    client, picked = cluster.client(), list[Service]()
    waiting = threading.Thread(target=lambda: picked.append(client.pick(capabilities="x", wait=60)))
    waiting.start()
    cluster.client().register_once("other", URL)
    cluster.client().register_once("web", URL, capabilities="x")
    waiting.join(60)
    assert names(picked) == ["web"]


def test_pick_waits_only_as_long_as_wanted(cluster: Cluster) -> None:
    with pytest.raises(NobodyFitsError):
        cluster.client().pick(name="web", wait=0.05)


def test_pick_asks_again_if_no_node_answered(stub: Callable[[Callable[[Received, int], Reaction]], Stub]) -> None:
    picks = iter(["none", "hang"])

    def react(request: Received, _before: int) -> Reaction:
        if "watch" in request.line:
            # No other change follows.
            return event_stream(service("web-1"))
        match next(picks, "found"):
            case "none":
                return 404, problem(404, "nobody_fits")
            case "hang":
                return "hang"
            case _:
                return 200, {"service": service("web-1")}

    with Client(stub(react).endpoint) as client:
        assert client.pick(name="web", wait=60, timeout=2).id == "web-1"


def test_strategies_of_pick(cluster: Cluster) -> None:
    client = cluster.client()
    client.register_once("a", URL, weight=0)
    client.register_once("b", URL, weight=1)
    assert {client.pick(strategy="weighted").name for _ in range(10)} == {"b"}
    assert client.pick(strategy="rank").name in "ab"
    client.register_once("c", URL, metadata={"load": 0.1})
    assert client.pick(strategy="least_loaded").name == "c"


def test_request_calls_other_routes(cluster: Cluster) -> None:
    client = cluster.client()
    new = {"id": "web-1", "name": "web", "url": URL, "ttl_ms": 60_000}
    assert client.request("post", "/api/services/register", json=new)["registration_id"] == "web-1"
    found = client.request("GET", "/api/services", params={"name": ["web", "x"], "limit": 5, "cursor": None})
    assert found["total_count"] == 1
    with pytest.raises(NotFoundError) as refused:
        client.request("GET", "/api/nonsense")
    assert refused.value.code == "no_such_route"
    with pytest.raises(RefusedError):
        client.request("DELETE", "/api/services/none")


def test_one_client_serves_many_loops_and_threads(cluster: Cluster) -> None:
    client = cluster.async_client()

    async def use() -> int:
        await client.register_once("web", URL)
        return len(await client.find())

    counts: list[int] = []
    threads = [threading.Thread(target=lambda: counts.append(asyncio.run(use()))) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(60)
    assert len(counts) == 4
    assert asyncio.run(use()) == 5
    asyncio.run(client.close())
    with pytest.raises(RuntimeError, match="the client is closed"):
        asyncio.run(use())
