"""Search by task, and registration by address."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import Cluster
from support.stub import Start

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
