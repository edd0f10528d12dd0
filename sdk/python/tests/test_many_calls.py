"""Many calls at once, and many instances of one server."""

import asyncio
from collections.abc import Callable

import httpx2
import pytest
from conftest import Cluster
from support.until import DEADLINE, until

from rollcall_client import DeadlineError, Service
from rollcall_client._core import transport, web_server
from rollcall_client._core.turns import REQUESTS_MAX

URL = "http://127.0.0.1:1"


def record(monkeypatch: pytest.MonkeyPatch, hangs: Callable[[str], bool] = lambda _: False) -> list[str]:
    """Returns the last part of each path that clients send from now on."""
    sent: list[str] = []
    exchange = transport.exchange

    async def recorded(
        connections: httpx2.AsyncBaseTransport, request: httpx2.Request, budget: transport.Budget, is_stream: bool
    ) -> httpx2.Response:
        sent.append(request.url.path.rpartition("/")[2])
        if hangs(sent[-1]):
            await asyncio.Event().wait()
        return await exchange(connections, request, budget, is_stream)

    monkeypatch.setattr(transport, "exchange", recorded)
    return sent


def test_a_thousand_calls_at_once_succeed(real: Cluster) -> None:
    async def main() -> None:
        async with real.async_client(timeout=120) as client, client.register("z", URL) as me:
            picked = await asyncio.gather(*(client.pick(name="z") for _ in range(1000)))
            assert {service.id for service in picked} == {me.id}

    asyncio.run(main())


def test_calls_wait_for_their_turn_but_heartbeats_and_watches_do_not(
    faked: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    sent = record(monkeypatch, hangs=lambda route: route == "pick")

    async def main() -> None:
        async with faked.async_client(timeout=600) as client:
            calls = [asyncio.create_task(client.pick()) for _ in range(100)]
            await asyncio.to_thread(until, "all turns are taken", lambda: len(sent) >= REQUESTS_MAX)
            async with client.register("z", URL, ttl=1), client.directory():
                await asyncio.to_thread(until, "a heartbeat is sent", lambda: "heartbeats" in sent)
            with pytest.raises(DeadlineError, match="earlier calls of this client"):
                await client.find(timeout=0.01)
            assert sent.count("pick") == REQUESTS_MAX
            for call in calls:
                call.cancel()
            assert await client.find() == []

    asyncio.run(main())


def test_calls_that_wait_for_an_instance_share_a_watch(faked: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    sent = record(monkeypatch)

    async def main() -> None:
        async with faked.async_client() as client:
            calls = asyncio.gather(*(client.pick(name="z", wait=DEADLINE) for _ in range(50)))
            await asyncio.to_thread(until, "all wait", lambda: sent.count("pick") == 50 and "watch" in sent)
            await client.register_once("z", URL, id="z-1")
            assert {service.id for service in await calls} == {"z-1"}

    asyncio.run(main())
    assert sent.count("watch") == 1


@pytest.mark.parametrize("path", ["", "/agents/{}"])
def test_next_attempt_goes_to_another_server(faked: Cluster, path: str) -> None:
    client = faked.client()
    for worker in range(8):
        client.register_once("web", URL + path.format(worker), id=f"dead-{worker}")
    client.register_once("web", "http://127.0.0.1:2", id="live")

    def send(service: Service) -> str:
        if service.id != "live":
            raise ConnectionRefusedError
        return service.id

    with client.directory() as directory:
        assert {directory.call(send, attempts=2) for _ in range(9)} == {"live"}
    if not path:
        with client.directory() as directory:
            directory.report_failure(directory.services[0])
            assert {directory.pick().id for _ in range(9)} == {"live"}


def test_reported_status_counts_only_after_the_shutdown(faked: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    client = faked.client()
    monkeypatch.setattr(web_server, "is_stopping", lambda: True)
    me = client.register("web", URL, ttl=3)
    until("it is out of service", lambda: client.find(status="maintenance"))
    me.report(status="degraded")
    assert client.get(me.id).status == "maintenance"
    monkeypatch.setattr(web_server, "is_stopping", lambda: False)
    until("the program goes on without its server", lambda: client.find(status="degraded"))
