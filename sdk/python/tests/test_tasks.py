"""Search by task, and registration by address."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from conftest import Cluster
from support.stub import Start, service
from support.until import until

from rollcall_client import Client, InvalidRequestError, NobodyFitsError, RefusedError

TASK = "refund an invoice, please"


def test_best_match_comes_first_with_its_skills(cluster: Cluster) -> None:
    client = cluster.client()
    client.register_once("archive", "http://a", id="archive", capabilities="print_invoice", tags="old", ttl=600)
    client.register_once("office", "http://a", id="office", capabilities=["mail", "refund_invoice"], ttl=600)
    client.register_once("office", "http://a", id="broken", capabilities="refund_invoice", status="error", ttl=600)
    found = client.search(TASK, limit=1)
    assert [(service.id, service.matched_skills) for service in found] == [("office", ("refund_invoice",))]
    assert (len(found), found.total, found.by, found.reason) == (1, 2, "words", "no_model")
    assert [service.id for service in client.find(task=TASK)] == ["office", "archive"]
    assert (client.search("refund_invoice")[0].score, client.get("office").score) == (100, None)
    assert client.pick(task=TASK, strategy="weighted").id == "office"
    assert not client.search("cook dinner")
    with pytest.raises(InvalidRequestError, match="task: must not be empty"):
        client.find(task="")

    async def with_a_filter() -> set[str]:
        async with cluster.async_client() as other:
            (listed,) = await other.find(task=TASK, tags="old", consistency="linearizable")
            (searched,) = await other.search(TASK, tags="old")
            return {listed.id, searched.id, (await other.pick(task=TASK, tags="old")).id}

    assert asyncio.run(with_a_filter()) == {"archive"}


def test_pick_waits_for_an_instance_that_fits(cluster: Cluster) -> None:
    client = cluster.client()
    client.register_once("weather", "http://a", ttl=600)
    with ThreadPoolExecutor() as threads:
        picked = threads.submit(lambda: client.pick(task=TASK, wait=60))
        with pytest.raises(NobodyFitsError):
            client.pick(task=TASK, wait=0.1)
        client.register_once("office", "http://a", capabilities="refund_invoice", ttl=600)
        assert picked.result().name == "office"


def test_plain_list_does_not_pass_for_a_search(stub: Start) -> None:
    node = stub(lambda _request, _before: (200, {"services": [], "total_count": 0, "service": {}}))
    with Client(node.endpoint) as client:
        for call in (client.search, client.find, client.pick):
            with pytest.raises(RefusedError):
                call(task=TASK)


def test_address_goes_to_a_node(real: Cluster) -> None:
    client = real.client()
    with pytest.raises(InvalidRequestError) as refused:
        client.register_by_address(a2a="no URL", name="office", tags="a", ttl=30)
    assert list(refused.value.faults) == ["a2a"]
    with pytest.raises(TypeError, match="either 'mcp' or 'a2a'"):
        client.register_by_address()


def test_headers_of_an_address_go_to_a_node(stub: Start) -> None:
    node = stub(lambda *_: (201, {"service": service("a")}))
    with Client(node.endpoint) as client:
        client.register_by_address(mcp=node.endpoint, headers={"Authorization": "Bearer x"})
    assert node.seen[0].body == {"mcp": node.endpoint, "headers": {"Authorization": "Bearer x"}}


def test_directory_of_a_result_has_only_its_replicas(cluster: Cluster) -> None:
    client, hints = cluster.client(), {"destructiveHint": True}
    skill = {
        "capability_name": "refund_invoice",
        "description": "Pays",
        "performance_metrics": {"annotations": hints},
    }

    def register(id: str, name: str = "office, east", **other: Any) -> None:
        fields: Any = {"owner": "us", "capabilities": [skill], "metadata": {"mcp.transport": "sse"}, **other}
        client.register_once(name, "http://a", id=id, ttl=600, **fields)

    register("a")
    (result,) = client.search(TASK)
    assert (result.transport, result.annotations) == ("sse", {"refund_invoice": hints})
    by_task = client.directory(task="refund an invoice")
    register("name", name="other")
    register("owner", owner="them")
    register("no-owner", owner=None)
    register("version", version="2.0.0")
    register("transport", metadata={"mcp.transport": "streamable-http"})
    register("skill", capabilities=[{**skill, "description": "Refuses"}])
    register("b", capabilities=[skill, "more"])
    until("the replica is known", lambda: by_task.get("b"))
    assert [each.id for each in client.directory(result).services] == ["a", "b"]
    assert [each.id for each in by_task.services] == ["a", "b", "skill", "version"]
    for each in by_task.services:
        register(each.id, owner="them")
    until("none is left", lambda: not by_task.services)
    with pytest.raises(TypeError, match="not a SearchResult"):
        client.directory(client.search(TASK))  # type: ignore[arg-type]


def test_directory_takes_no_weak_match(cluster: Cluster) -> None:
    client = cluster.client()
    client.register_once("office", "http://a", capabilities=["create_invoice", "delete_customer"], ttl=600)
    for task in ("qzx vbnm", "create a customer"):
        with pytest.raises(NobodyFitsError, match="no instance fits the task"):
            client.directory(task=task)


def test_pick_excludes_instances(cluster: Cluster) -> None:
    client = cluster.client()
    a, b = (
        client.register_once("office", "http://a", id=id, capabilities="refund_invoice", ttl=600)
        for id in ("a,1", "b")
    )
    client.register_once("archive", "http://a", capabilities="print_invoice", ttl=600)
    offices = client.directory(a)
    assert {offices.pick(exclude=a.id).id for _ in range(4)} == {"b"}
    assert {client.pick(task=TASK, exclude=a).id for _ in range(4)} == {"b"}
    with pytest.raises(NobodyFitsError, match="excluded"):
        offices.pick(exclude=[a, b])
    with pytest.raises(NobodyFitsError):
        client.pick(task=TASK, exclude=[a, "b"], wait=0.1)


def test_pick_excludes_at_most_256(cluster: Cluster) -> None:
    client = cluster.client()
    client.register_once("office", "http://a", id="a", ttl=600)
    assert client.pick(name="office", exclude=map(str, range(256))).id == "a"
    with pytest.raises(InvalidRequestError, match="256"):
        client.pick(name="office", exclude=map(str, range(257)))


def test_result_stays_only_with_its_capabilities(faked: Cluster) -> None:
    client = faked.client()
    result = client.register_once("office", "http://a", id="a", capabilities=["refund", "pay"])
    client.register_once("office", "http://a", id="a", capabilities=["refund", "pay", "drop"], version="2.0.0")
    assert client.directory(result).services
    client.register_once("office", "http://a", id="a", capabilities=["refund", "drop"])
    assert not client.directory(result).services
