"""The requests that keep a registration alive. Some tests have the names of those in the Rust SDK."""

import time
from typing import Any

import pytest
from support.stub import Reaction, Received, Start, problem
from support.until import until

from rollcall_client import Client, LeaseState, LimitError, UnavailableError

URL = "http://10.0.0.7:8080"


def registered(request: Received, lease: int, ttl_ms: int = 3000) -> Reaction:
    service: dict[str, Any] = {
        "type": "service",
        "status": "active",
        "weight": 1,
        **{name: [] for name in ("tags", "capabilities")},
        "metadata": {},
        **request.body,
        "revision": lease,
        "lease": {"id": lease},
    }
    grant = {"id": lease, "ttl_ms": ttl_ms, "heartbeat_interval_ms": ttl_ms // 3}
    return 201, {"service": service, "lease": grant, "revision": lease}


def node(request: Received, before: int) -> Reaction:
    """Accepts everything. The lease is the number of the request."""
    if request.line == "POST /api/services/register":
        return registered(request, before + 1, 600)
    return 200, {"renewed": 1, "deregistered": 1, "service_id": "web", "not_found": [], "superseded": []}


def test_one_request_renews_all_leases(stub: Start) -> None:
    stubbed = stub(node)
    with Client(stubbed.endpoint) as client:
        for n in range(20):
            client.register("sensor", f"mqtt://broker/{n}")

        def together() -> bool:
            return any(request.body and len(request.body.get("leases", [])) == 20 for request in stubbed.seen)

        until("one heartbeat has all leases", together)


def test_instances_are_registered_again_if_another_cluster_answers(stub: Start) -> None:
    granted: list[tuple[str, int]] = []

    def react(request: Received, before: int) -> Reaction:
        # After two registrations, another cluster answers. It has granted the same leases to other instances, so
        # every request must name the cluster.
        cluster = 2 if len(granted) >= 2 else 1
        reaction = node(request, before)
        assert isinstance(reaction, tuple)
        if request.line == "POST /api/services/register":
            granted.append((request.body["id"], before + 1))
        elif request.headers.get("rollcall-cluster") != str(cluster):
            reaction = 421, problem(421, "other_cluster")
        return reaction[0], {**reaction[1], "cluster": cluster}

    stubbed = stub(react)
    with Client(stubbed.endpoint) as client:
        for n in (1, 2):
            client.register("web", URL, id=f"web-{n}")

        def renewed() -> bool:
            heartbeats = [request.body["leases"] for request in stubbed.seen if "heartbeats" in request.line]
            again = {lease for _, lease in granted[2:]}
            return len(again) >= 2 and again <= {lease for leases in heartbeats for lease in leases}

        until("the new leases are renewed", renewed)
    assert sorted(id for id, _ in granted[2:]) == ["web-1", "web-2"]


def test_client_renews_fewer_leases_at_once_if_a_node_refuses_so_many(stub: Start) -> None:
    def react(request: Received, before: int) -> Reaction:
        if "heartbeats" in request.line and len(request.body["leases"]) > 3:
            return 413, problem(413, "body_too_large")
        return node(request, before)

    stubbed = stub(react)
    with Client(stubbed.endpoint) as client:
        leases = [client.register("web", URL) for _ in range(10)]
        expected = {me.service.lease_id for me in leases if me.service is not None}

        def renewed() -> bool:
            heartbeats = [request.body["leases"] for request in stubbed.seen if "heartbeats" in request.line]
            return {lease for batch in heartbeats if len(batch) <= 3 for lease in batch} == expected

        until("all are renewed", renewed)
        until("all are held", lambda: {me.state for me in leases} == {"held"})


def test_keep_alive_withdraws_a_registration_whose_response_never_came(stub: Start) -> None:
    stubbed = stub(lambda request, before: node(request, before) if before else "hang")
    with Client(stubbed.endpoint) as client, pytest.raises(UnavailableError) as error:
        client.register("web", URL, timeout=2)
    assert error.value.may_have_been_applied
    id = stubbed.seen[0].body["id"]
    # The same content again returns the lease that the node may have granted.
    expected = ["POST /api/services/register"] * 2 + [f"DELETE /api/services/{id}?lease_id=2"]
    assert stubbed.lines == expected


def test_keep_alive_waits_for_the_cluster_and_always_sends_the_same_id(stub: Start) -> None:
    failures: list[Reaction] = [
        # What a proxy answers without a node behind it.
        (404, "no such page"),
        (502, {"errors": ["bad gateway"]}),
        (500, problem(500, "internal", outcome="unknown")),
        (429, problem(429, "quota_exceeded")),
    ]
    stubbed = stub(lambda request, before: failures[before] if before < len(failures) else node(request, before))
    with Client(stubbed.endpoint) as client:
        me = client.register("web", URL, wait=False)
        until("a node accepts it", lambda: me.state == "held")
    ids = [request.body["id"] for request in stubbed.seen if request.line == "POST /api/services/register"]
    assert ids == [me.id] * 5


def test_program_waits_for_the_end_of_a_rate_limit(stub: Start) -> None:
    limited: Reaction = 429, problem(429, "quota_exceeded", retry_after_ms=10)
    stubbed = stub(lambda request, before: node(request, before) if before else limited)
    with Client(stubbed.endpoint) as client:
        assert client.register("web", URL).state == "held"


def test_program_does_not_wait_for_a_quota_that_stays_full(stub: Start) -> None:
    # The node asks for a pause that is as long as the client's timeout.
    full: Reaction = 429, problem(429, "quota_exceeded", retry_after_ms=10_000)
    stubbed, states = stub(lambda _request, _before: full), list[LeaseState]()
    with Client(stubbed.endpoint) as client, pytest.raises(LimitError):
        client.register("web", URL, on_state=states.append)
    assert len(stubbed.seen) == 1
    until("the program knows", lambda: states == ["refused"])


def test_requests_about_a_lease_end_before_it_expires(stub: Start) -> None:
    stubbed = stub(node)
    with Client(stubbed.endpoint) as client:
        me = client.register("web", URL)
        me.report(status="degraded")
        me.change(tags="b")
    requests = [request for request in stubbed.seen if request.line.endswith(("/register", "/heartbeat"))]
    first, *others = (int(request.headers["x-request-timeout-ms"]) for request in requests)
    # The client's own timeout is 10 s. The lease lasts for 0.6 s, and every request has at least a second.
    assert first > 1000
    assert len(others) >= 3
    assert max(others) <= 1000


@pytest.mark.parametrize("count", [1, 2])
def test_instances_are_deregistered_at_another_node_if_one_hangs(stub: Start, count: int) -> None:
    def react(request: Received, before: int) -> Reaction:
        return registered(request, before + 1, 600_000) if request.line == "POST /api/services/register" else "hang"

    hung, other = stub(react), stub(node)
    with Client([hung.endpoint, other.endpoint]) as client:
        for n in range(count):
            client.register("web", URL, id=f"web-{n}")
    assert other.lines == ["DELETE /api/services/web-0?lease_id=1" if count == 1 else "POST /api/deregistrations"]


def test_heartbeats_follow_at_once_after_the_machine_slept(stub: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    hour = 3_600_000

    def react(request: Received, before: int) -> Reaction:
        return registered(request, 1, hour) if "register" in request.line else node(request, before)

    stubbed = stub(react)
    with Client(stubbed.endpoint) as client:
        client.register("web", URL)
        monkeypatch.setattr("rollcall_client._core.leases.time", lambda: time.time() + 3600)
        assert stubbed.wait_for("POST /api/heartbeats").body == {"leases": [1]}


def test_lease_is_at_risk_while_nodes_refuse_heartbeats(stub: Start) -> None:
    forbidden = True

    def react(request: Received, before: int) -> Reaction:
        if forbidden and "heartbeats" in request.line:
            return 403, problem(403, "forbidden")
        return registered(request, 1) if "register" in request.line else node(request, before)

    with Client(stub(react).endpoint) as client:
        states: list[LeaseState] = []
        me = client.register("web", URL, on_state=states.append)
        until("the state tells it", lambda: "at_risk" in states)
        assert "forbidden" in str(me.error)
        forbidden = False
        until("the state tells it", lambda: me.state == "held")
        assert me.error is None


@pytest.mark.parametrize(
    ("refusal", "are_single"),
    [
        (None, False),
        # A node may refuse the batch as a whole, and still take each single request.
        ((413, "body_too_large"), True),
        # These leases belong to other instances there, which must stay.
        ((421, "other_cluster"), False),
    ],
)
def test_instances_of_one_client_are_deregistered_together(
    stub: Start, refusal: tuple[int, str] | None, are_single: bool
) -> None:
    def react(request: Received, before: int) -> Reaction:
        if request.line == "POST /api/services/register":
            reaction = registered(request, int(request.body["id"][-1]), 600_000)
            assert isinstance(reaction, tuple)
            return reaction[0], {**reaction[1], "cluster": 7}
        if refusal is not None and "deregistrations" in request.line:
            return refusal[0], problem(*refusal)
        return 200, {"deregistered": 3, "not_found": [], "superseded": []}

    stubbed = stub(react)
    with Client(stubbed.endpoint) as client:
        for n in (1, 2, 3):
            client.register("web", URL, id=f"web-{n}")
    together, *alone = stubbed.seen[3:]
    assert together.line == "POST /api/deregistrations"
    assert set(together.body["leases"]) == {1, 2, 3}
    one_by_one = [f"DELETE /api/services/web-{n}?lease_id={n}" for n in (1, 2, 3)]
    assert sorted(request.line for request in alone) == (one_by_one if are_single else [])
    assert {request.headers.get("rollcall-cluster") for request in stubbed.seen[3:]} == {"7"}
