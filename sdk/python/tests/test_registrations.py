"""Registrations that the SDK keeps alive."""

import asyncio
import logging
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import pytest
from conftest import Cluster
from support.until import until

from rollcall_client import ConflictError, InvalidRequestError, LeaseState, NotFoundError, UnavailableError
from rollcall_client.testing import FakeCluster
from rollcall_client.testing.problem import ProblemError

URL = "http://10.0.0.7:8080"


def test_registration_lives_until_the_block_ends(cluster: Cluster) -> None:
    client = cluster.client()
    with client.register("translator", URL, type="agent", capabilities=["translate"], ttl=15) as me:
        assert repr(me) == f"<Registration '{me.id}' held>"
        assert me.error is None
        found = client.get(me.id)
        assert (found.name, found.url, found.type, found.capabilities) == ("translator", URL, "agent", ("translate",))
        assert found.raw["ttl_ms"] == 15_000
        assert re.fullmatch("translator-[0-9a-f]{12}", me.id)
    assert me.state == "closed"
    with pytest.raises(NotFoundError):
        client.get(me.id)


def test_lease_is_renewed(cluster: Cluster) -> None:
    client = cluster.client()
    with client.register("web", URL, ttl=6) as me:
        first = client.get(me.id)
        until("a heartbeat arrives", lambda: client.get(me.id).raw["heartbeat"] != first.raw["heartbeat"])
        later = client.get(me.id)
        assert (later.revision, later.lease_id, me.state) == (first.revision, first.lease_id, "held")


def test_closing_the_client_deregisters_everything(cluster: Cluster) -> None:
    with cluster.unclosed() as client:
        registrations = [client.register("sensor", f"mqtt://broker/{n}") for n in range(20)]
        assert len(cluster.client().find(name="sensor", consistency="linearizable")) == 20
    assert cluster.client().find(consistency="linearizable") == []
    assert {me.state for me in registrations} == {"closed"}


def test_report_adds_status_and_metadata(cluster: Cluster) -> None:
    client = cluster.client()
    with client.register("web", URL, metadata={"env": "prod"}) as me:
        me.report(status="degraded", metadata={"load": 0.7})
        me.report(metadata={"queue": 3})
        found = client.get(me.id)
        assert (found.status, dict(found.metadata)) == ("degraded", {"env": "prod", "load": 0.7, "queue": 3})


def test_change_replaces_only_the_given_fields(cluster: Cluster) -> None:
    client = cluster.client()
    with client.register("web", URL, version="1.0.0", tags=["a"], weight=5) as me:
        me.report(status="degraded", metadata={"load": 0.7})
        me.change(tags=["b"], version=None)
        found = client.get(me.id)
        assert (found.tags, found.version, found.weight, found.url) == (("b",), None, 5, URL)
        assert (found.status, found.metadata) == ("degraded", {"load": 0.7})
        me.change(status="active")
        found = client.get(me.id)
        assert (found.status, found.metadata) == ("active", {"load": 0.7})
        assert me.wait(timeout=0.01) == "held"


def test_checks_come_back_with_the_registration(real: Cluster) -> None:
    client, node = real.client(), real.endpoints[0]
    with client.register("web", node, checks=[{"path": "/livez"}, {"id": "bad", "path": "/missing"}], ttl=3) as me:

        def is_checked() -> bool:
            checks = [check for found in client.find(status="error") for check in found.raw["checks"]]
            return {check["id"]: check["state"] for check in checks} == {"health": "passing", "bad": "critical"}

        until("the checks have results", is_checked)
        lease = client.get(me.id).lease_id
        real.client().deregister(me.id)
        until("it registers again", lambda: any(found.lease_id != lease for found in client.find(status="error")))
        until("the checks have results again", is_checked)
        me.change(checks=None)
        assert client.get(me.id).status == "active"


def test_refused_change_leaves_the_registration_as_it_was(cluster: Cluster) -> None:
    client = cluster.client()
    with client.register("web", URL, tags=["a"]) as me:
        with pytest.raises(InvalidRequestError, match="ttl_ms"):
            me.change(ttl=0.001)
        assert (client.get(me.id).tags, me.state) == (("a",), "held")


def test_refused_registration_names_every_fault(cluster: Cluster) -> None:
    with pytest.raises(InvalidRequestError) as refused:
        cluster.client().register("web", "no url", ttl=0.001)
    assert set(refused.value.faults) == {"ttl_ms", "url"}
    assert (refused.value.status, refused.value.code) == (400, "invalid_request")


def test_url_that_no_client_can_open_is_refused(cluster: Cluster) -> None:
    for url in ("localhost:8080", "http://", "http://:8080", "http://host:99999"):
        with pytest.raises(InvalidRequestError) as refused:
            cluster.client().register("web", url)
        assert set(refused.value.faults) == {"url"}, url


def test_newer_registration_keeps_the_id(cluster: Cluster) -> None:
    old = cluster.client().register("web", URL, id="web-1", ttl=6)
    new = cluster.client().register("web", "http://10.0.0.8:8080", id="web-1")
    assert old.wait(timeout=60) == "superseded"
    assert isinstance(old.error, ConflictError)
    with pytest.raises(ConflictError, match="web-1"):
        old.report(status="active")
    old.close()
    [found] = cluster.client().find(consistency="linearizable")
    assert (found.id, found.url) == ("web-1", "http://10.0.0.8:8080")
    assert new.state == "held"


def test_lost_lease_is_registered_again_with_its_reports(cluster: Cluster) -> None:
    states: list[LeaseState] = []
    client = cluster.client()
    with client.register("web", URL, ttl=6, on_state=states.append) as me:
        me.report(status="degraded", metadata={"load": 0.7})
        cluster.client().deregister(me.id)
        until("the instance is back", lambda: [s for s in client.find(status="degraded") if s.metadata.get("load")])
        until("the program knows", lambda: states == ["held", "lapsed", "held"])
    until("the program knows the end", lambda: states == ["held", "lapsed", "held", "closed"])


def test_several_clients_share_no_lease(cluster: Cluster) -> None:
    one, two = cluster.client().register("web", URL), cluster.client().register("web", URL)
    assert one.id != two.id
    one.close()
    assert [found.id for found in cluster.client().find(consistency="linearizable")] == [two.id]


def test_async_client_calls_on_state_in_the_loop_of_the_program(cluster: Cluster) -> None:
    async def program() -> list[tuple[LeaseState, bool]]:
        seen: list[tuple[LeaseState, bool]] = []
        loop = asyncio.get_running_loop()

        async def on_state(state: LeaseState) -> None:
            await asyncio.sleep(0)
            seen.append((state, asyncio.get_running_loop() is loop))

        async with cluster.async_client() as client, client.register("web", URL, on_state=on_state) as me:
            await me.report(metadata={"load": 1})
            await me.change(tags="b")
            assert (await client.get(me.id)).tags == ("b",)
        return seen

    assert asyncio.run(program()) == [("held", True), ("closed", True)]


def test_lease_survives_a_blocked_loop(cluster: Cluster) -> None:
    other = cluster.client()

    async def program() -> str:
        async with cluster.async_client() as client, client.register("web", URL, ttl=6) as me:
            first = await client.get(me.id)
            # This blocks the loop.
            until("a heartbeat arrives", lambda: other.get(me.id).raw["heartbeat"] != first.raw["heartbeat"])
            return me.state

    assert asyncio.run(program()) == "held"


def test_program_starts_while_no_node_answers(
    fake: FakeCluster, faked: Cluster, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, "rollcall_client")
    client = faked.client()
    with fake.outage():
        me = client.register("web", URL, wait=False)
        until("an attempt has failed", lambda: me.error)
        assert me.state == "waiting"
        assert isinstance(me.error, UnavailableError)
        me.change(tags="late")
        me.report(metadata={"load": 1})
    until("a node accepts it", lambda: me.state == "held")
    until("the report arrives", lambda: client.get(me.id).metadata == {"load": 1})
    assert client.get(me.id).tags == ("late",)
    assert [record.levelname for record in caplog.records] == ["INFO"]


def test_outage_puts_the_lease_at_risk_and_then_ends_it(
    fake: FakeCluster, faked: Cluster, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, "rollcall_client")
    states: list[LeaseState] = []
    me = faked.client().register("web", URL, ttl=4, on_state=states.append)
    with fake.outage():
        until("the lease expires", lambda: me.state == "lapsed")
        me.report(metadata={"load": 1})
    until("the report arrives", lambda: [found for found in fake.services if found.metadata == {"load": 1}])
    until("the program knows", lambda: states == ["held", "at_risk", "lapsed", "held"])
    levels = [record.levelname for record in caplog.records]
    assert levels == ["INFO", "WARNING", "WARNING", "WARNING"], caplog.text


@pytest.mark.parametrize("refuses_reports", [False, True])
def test_next_heartbeat_delivers_the_reports_that_found_no_node(
    fake: FakeCluster, faked: Cluster, monkeypatch: pytest.MonkeyPatch, refuses_reports: bool
) -> None:
    renew, counts = fake._registry.renew, list[int]()

    def receive(tenant: str, leases: Iterable[int], reports: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
        if refuses_reports and reports:
            raise ProblemError(400, "invalid_request", "a report is wrong", {"reports[0].metadata": "is too large"})
        counts.append(len(reports))
        return renew(tenant, leases, reports)

    monkeypatch.setattr(fake._registry, "renew", receive)
    client = faked.client()
    kept = [client.register("web", URL, ttl=6) for _ in range(2)]
    with fake.outage():
        for me in kept:
            me.report(metadata={"load": 0.7})
    until("the reports arrive", lambda: all(found.metadata == {"load": 0.7} for found in fake.services))
    until("all is well", lambda: {me.state for me in kept} == {"held"})
    assert any(counts) != refuses_reports, "after a refusal of the batch, each report goes alone"


def test_instance_that_cannot_be_deregistered_is_logged(
    fake: FakeCluster, faked: Cluster, caplog: pytest.LogCaptureFixture
) -> None:
    me = faked.client().register("web", URL)
    with fake.outage():
        me.close()
    assert me.state == "closed"
    assert f"{me.id} is not deregistered, and its lease will expire" in caplog.text


def test_errors_of_on_state_are_logged(faked: Cluster, caplog: pytest.LogCaptureFixture) -> None:
    def on_state(state: LeaseState) -> None:
        raise ZeroDivisionError(state)

    faked.client().register("web", URL, on_state=on_state)
    until("it is logged", lambda: "ZeroDivisionError: held" in caplog.text)
