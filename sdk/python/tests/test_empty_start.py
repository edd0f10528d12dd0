"""A directory with `wait=False` opens at once, and fills later."""

import asyncio
import os
from pathlib import Path
from typing import Any

import pytest
from conftest import Cluster
from support.until import until

from rollcall_client import Client, NobodyFitsError
from rollcall_client.testing import FakeCluster

SELECTIONS = pytest.mark.parametrize("selection", [{"name": "office"}, {"task": "refund"}])


@pytest.fixture(autouse=True)
def _short_pause(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("rollcall_client._core.opening.SEARCH_PAUSE_MAX", 0.05)


@SELECTIONS
def test_first_call_waits_for_the_first_attempt(faked: Cluster, selection: Any) -> None:
    faked.client().register_once("office", "http://a", id="a", capabilities="refund")

    async def program() -> str:
        async with faked.async_client() as client:
            directory = await client.directory(**selection, wait=False)
            return await directory.call(lambda office: asyncio.sleep(0, office.id))

    assert asyncio.run(program()) == "a"


@SELECTIONS
def test_it_fills_after_an_outage_and_then_from_its_file(
    faked: Cluster, fake: FakeCluster, selection: Any, tmp_path: Path
) -> None:
    options = {**selection, "wait": False, "cache_file": tmp_path / "cache"}
    with fake.outage():
        directory = faked.client(timeout=0.3).directory(**options)
        with pytest.raises(NobodyFitsError, match="no node answers"):
            directory.call(lambda office: office.id)
    faked.client().register_once("office", "http://a", id="a", capabilities="refund")
    until("it is filled", lambda: directory.get("a") and directory.error is None)
    directory.close()
    with fake.outage():
        assert faked.client(timeout=0.3).directory(**options).call(lambda office: office.id) == "a"


@SELECTIONS
def test_forked_child_goes_on_filling(endpoints: list[str], selection: Any) -> None:
    with Client(endpoints, tenant=f"t-{os.urandom(4).hex()}") as client:
        directory = client.directory(**selection, wait=False)
        if (child := os.fork()) == 0:
            try:
                assert not directory.services
                client.register_once("office", "http://a", id="a", capabilities="refund")
                until("it is filled", lambda: directory.get("a"))
                os._exit(0)
            finally:
                os._exit(1)
        assert os.waitpid(child, 0)[1] == 0
        until("the parent's is filled too", lambda: directory.get("a"))
