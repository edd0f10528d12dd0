"""Changes of the registry."""

import asyncio
import threading

import pytest
from conftest import Cluster
from support.until import until

from rollcall_client import Change, HistoryGoneError, InvalidRequestError
from rollcall_client.testing import FakeCluster

URL = "http://10.0.0.7:8080"


def told(change: Change) -> tuple[str, str]:
    return change.kind, change.service.id


def test_watch_delivers_present_instances_and_then_changes(cluster: Cluster) -> None:
    client = cluster.client()
    client.register_once("web", URL, id="web-1", tags="a")
    with client.watch(tags="a") as changes:
        first = next(changes)
        assert (told(first), first.is_gone) == (("present", "web-1"), False)
        client.register_once("web", URL, id="web-2", tags="a")
        client.register_once("web", URL, id="other")
        client.request("POST", "/api/services/web-2/heartbeat", json={"status": "degraded"})
        client.register_once("web", URL, id="web-2", tags=["a", "b"])
        client.register_once("web", URL, id="web-2", tags="b")
        client.deregister("web-1")
        seen = [next(changes) for _ in range(5)]
        assert [told(change) for change in seen] == [
            ("registered", "web-2"),
            ("status_changed", "web-2"),
            ("updated", "web-2"),
            ("left", "web-2"),
            ("deregistered", "web-1"),
        ]
        assert [change.is_gone for change in seen] == [False, False, False, True, True]
        assert changes.resume_point == seen[-1].resume_point is not None


def test_watch_continues_at_a_saved_point(cluster: Cluster) -> None:
    client = cluster.client()
    for n in range(3):
        client.register_once("web", URL, id=f"web-{n}")
    with client.watch() as changes:
        present = [next(changes) for _ in range(3)]
        # Only the last one completes the beginning.
        assert [change.resume_point is None for change in present] == [True, True, False]
    client.deregister("web-1")
    client.register_once("web", URL, id="web-3")
    with client.watch(after=present[-1].resume_point) as changes:
        assert [told(next(changes)) for _ in range(2)] == [("deregistered", "web-1"), ("registered", "web-3")]


def test_resume_point_stays_recent_without_changes(faked: Cluster) -> None:
    client = faked.client()
    with client.watch(tags="none") as changes:
        reader = threading.Thread(target=lambda: list(changes))
        reader.start()
        first = until("the beginning is complete", lambda: changes.resume_point)
        client.register_once("web", URL)
        until("a later point arrives", lambda: changes.resume_point != first)
    reader.join(60)
    assert not reader.is_alive()


def test_program_that_stops_waiting_loses_no_change(cluster: Cluster) -> None:
    async def program() -> list[str]:
        async with cluster.async_client() as client, client.watch() as changes:
            seen: list[str] = []
            for n in range(20):
                registering = asyncio.create_task(client.register_once("web", URL, id=f"web-{n:02}"))
                while len(seen) <= n:
                    try:
                        async with asyncio.timeout(0.001):
                            seen.append((await anext(changes)).service.id)
                    except TimeoutError:
                        continue
                await registering
            return seen

    assert asyncio.run(program()) == [f"web-{n:02}" for n in range(20)]


def test_async_watch_ends_when_it_is_closed(cluster: Cluster) -> None:
    async def program() -> list[str]:
        async with cluster.async_client() as client:
            await client.register_once("web", URL, id="web-1")
            changes, seen = client.watch(), []
            async for change in changes:
                seen.append(change.service.id)
                await changes.close()
            return seen

    assert asyncio.run(program()) == ["web-1"]


def test_refused_filter_ends_the_watch(cluster: Cluster) -> None:
    changes = cluster.client().watch(status="nonsense")
    with pytest.raises(InvalidRequestError, match="status"):
        next(changes)
    assert list(changes) == []


def test_saved_point_must_be_one(faked: Cluster) -> None:
    with pytest.raises(ValueError, match="resume point"):
        faked.client().watch(after="yesterday")


def test_watch_delivers_the_difference_if_the_history_is_gone(fake: FakeCluster, faked: Cluster) -> None:
    client = faked.client()
    for id in ("gone", "same", "changed"):
        client.register_once("web", URL, id=id)
    with client.watch() as changes:
        assert {next(changes).service.id for _ in range(3)} == {"gone", "same", "changed"}
        with fake.outage():
            until("the watch notices it", lambda: not fake._registry.listeners)
            registry = fake._registry
            registry.deregister(faked.tenant, "gone", None)
            registry.register(faked.tenant, {"id": "changed", "name": "web", "url": "http://b"})
            registry.register(faked.tenant, {"id": "new", "name": "web", "url": URL})
            registry.forget_history()
        seen = [next(changes) for _ in range(3)]
        assert [told(change) for change in seen] == [("left", "gone"), ("updated", "changed"), ("registered", "new")]
        assert [change.resume_point is None for change in seen] == [True, True, False]


def test_watch_after_a_point_says_that_the_history_is_gone(fake: FakeCluster, faked: Cluster) -> None:
    faked.client().register_once("web", URL)
    fake._registry.forget_history()
    with pytest.raises(HistoryGoneError), faked.client().watch(after="0-0") as changes:
        next(changes)


def test_dropped_watch_closes_its_connection(fake: FakeCluster, faked: Cluster) -> None:
    client = faked.client()
    client.register_once("web", URL)
    for _ in client.watch():
        break
    until("the connection ends", lambda: not fake._registry.listeners)
