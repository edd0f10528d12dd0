"""What happens to each client. A scenario takes the world as the last one left it, and leaves all nodes ready.

The figures, by which a client names its limits:

    failed_calls    calls that failed during the scenario
    expired         healthy instances that the cluster's history shows as expired, removed or not active
    learns_s        the longest time until the caller used a new instance, or stopped using a removed one
    calls_for_s     the time from the end of an instance, or its maintenance, to the last call that was sent to it
    logs_with_token logs that contain a token, in the row `secure-logs`
"""

import time
from collections.abc import Callable, Mapping

from .client import SERVICE
from .cluster import Node
from .load import PAUSE_S, STREAK, call
from .processes import comes_true, is_listening, until, wait_for
from .verdict import Verdict
from .world import WRONG_TOKEN, Program, World

LEARNS_S_MAX = 45
"""Within this time, a caller learns of a change although its node has failed."""

OUTAGE_LEASES = 3.5
"""With three renewals in a lease, a client that doubles its pause reaches a pause above one lease in this time."""

OUTAGE_S_MIN = 60
"""Outlasts the first three streams that a node without a leader accepts, and lets a watcher's back-off grow."""

NO_NODES_S = 10
"""Covers several polls of each client."""

CHECKED_LEASE_S = 10
"""Stands for the lease of a replica that the nodes check. It covers several checks."""

_STREAK_S = 2 * STREAK * PAUSE_S


def secure(world: World, verdict: Verdict) -> None:
    """Replicas register and get calls with their tokens. With a wrong token, nothing works."""
    intruders = [world.start_program("wrong-caller", world.client.caller, WRONG_TOKEN)]
    if world.client.has_replica:
        intruders.append(world.start_program("wrong-replica", world.client.replica, WRONG_TOKEN))
    # Programs with the right token start later, so the others have had as much time when these work.
    for intruder in intruders:
        _wait_until_started(intruder)
    ordinary_life(world, verdict)
    answers = [call(intruders[0].port) for _ in range(3)]
    verdict.require(all(answer.error for answer in answers), "a caller with a wrong token found a replica")
    for intruder in intruders:
        verdict.require(world.instance_of(intruder) is None, f"{intruder.name} has registered")
        intruder.process.kill()


def _wait_until_started(program: Program) -> None:
    until(f"{program.name} listens or ends", lambda: program.process.has_ended() or is_listening(program.port))


def secure_logs(world: World, verdict: Verdict) -> None:
    """After all scenarios of a world, no program and no proxy has logged a token."""
    secrets = [token.rpartition("-")[2] for token in [world.replica_token, world.caller_token, WRONG_TOKEN]]
    logs = sorted(world.directory.rglob("*.log"))
    leaks = [log.name for log in logs if any(secret.encode() in log.read_bytes() for secret in secrets)]
    verdict.judge("logs_with_token", len(leaks), 0, f"See {', '.join(leaks)}")


def ordinary_life(world: World, verdict: Verdict) -> None:
    """Two replicas get calls, and the caller follows a change."""
    world.use_replicas()
    start = time.monotonic()
    verdict.judge("learns_s", _time_to_learn(world, verdict, world.start_server()), LEARNS_S_MAX)
    verdict.judge_calls(world.load.since(start))


def _time_to_learn(world: World, verdict: Verdict, server: Program) -> float:
    """Registers and removes a server that goes on serving. Returns the longer time that the caller needed.

    If the caller does not follow, the result is the time that was waited in vain, which is above the allowed one.
    """
    patience_s = verdict.allowed("learns_s", LEARNS_S_MAX) + _STREAK_S
    world.register_awkward_agent()

    def times_of_calls(start: float) -> list[float]:
        return [sent.sent_at - start for sent in world.load.since(start) if sent.replica == server.name]

    instance_id = world.register(SERVICE, server.port)
    registered_at = time.monotonic()
    is_used = comes_true(lambda: times_of_calls(registered_at), patience_s)
    world.deregister(instance_id)
    if not is_used:
        return patience_s
    first_call_s = times_of_calls(registered_at)[0]
    removed_at = time.monotonic()

    def has_moved() -> bool:
        last_calls = world.load.since(removed_at)[-STREAK:]
        return len(last_calls) == STREAK and all(sent.replica != server.name for sent in last_calls)

    if not comes_true(has_moved, patience_s):
        return patience_s
    return max([first_call_s, *times_of_calls(removed_at)])


def _lease_s(world: World) -> float:
    """Returns the time after which a silent replica loses its place."""
    if not world.client.has_heartbeats:
        return CHECKED_LEASE_S
    return float(world.instance_of(world.replicas[0])["lease"]["ttl_ms"]) / 1000


def _wait_for_renewals(world: World, replicas: list[Program]) -> None:
    """Returns when each replica has renewed its lease once more, or has lost its instance."""
    if not world.client.has_heartbeats:
        return

    def heartbeats() -> list[str | None]:
        return [instance and instance["heartbeat"] for instance in map(world.instance_of, replicas)]

    earlier = heartbeats()
    until(
        "each replica has renewed its lease",
        lambda: all(now is None or now != then for now, then in zip(heartbeats(), earlier, strict=True)),
    )


class Disturbance:
    """Judges the calls and the healthy replicas from its creation on, while nodes fail."""

    def __init__(self, world: World, verdict: Verdict) -> None:
        world.use_replicas()
        self._world = world
        self._verdict = verdict
        self._server = world.start_server()
        self.times_to_learn: list[float] = []
        self._revision = world.cluster.revision()
        self._start = time.monotonic()
        self.lease_s = _lease_s(world)

    def change_the_service(self) -> None:
        """Returns when the caller has followed."""
        self.times_to_learn.append(_time_to_learn(self._world, self._verdict, self._server))

    def judge(self) -> None:
        """Reads the cluster's history, so that no short absence escapes."""
        lost: dict[str, str] = {}
        for change in self._world.cluster.changes(SERVICE, self._revision):
            instance = change["service"]
            is_lost = change["update_type"] in ("expired", "deregistered") or instance["status"] != "active"
            if is_lost and any(replica.owns(instance) for replica in self._world.replicas):
                lost.setdefault(instance["id"], f"{change['update_type']} at {change['timestamp']}")
        self._verdict.judge("expired", len(lost), 0, str(lost))
        self._verdict.judge("learns_s", max(self.times_to_learn), LEARNS_S_MAX)
        self._verdict.judge_calls(self._world.load.since(self._start))
        self._server.process.kill()


def each_node_in_turn(world: World) -> list[Node]:
    """Begins with the node that has the watchers, because a proxy may move them at any change."""
    return sorted(world.cluster.nodes, key=lambda node: node.metric("rollcall_watchers"), reverse=True)


def killed_node(world: World, verdict: Verdict) -> None:
    """Each node in turn is killed, so the leader and the client's own are among them."""
    disturbance = Disturbance(world, verdict)
    for node in each_node_in_turn(world):
        world.note(f"kill {node.name}")
        node.kill()
        disturbance.change_the_service()
        _wait_for_renewals(world, world.replicas)
        world.cluster.recover()
    disturbance.judge()


def frozen_node(world: World, verdict: Verdict) -> None:
    """Each node in turn is frozen for longer than a lease."""
    disturbance = Disturbance(world, verdict)
    for node in each_node_in_turn(world):
        world.note(f"freeze {node.name}")
        node.freeze()
        thaw_at = time.monotonic() + disturbance.lease_s + 2
        disturbance.change_the_service()
        wait_for(thaw_at - time.monotonic())
        _wait_for_renewals(world, world.replicas)
        world.note(f"thaw {node.name}")
        world.cluster.recover()
    disturbance.judge()


def lost_quorum(world: World, verdict: Verdict) -> None:
    """Two nodes are dead for several leases. Afterwards each lease has a grace, which the scenario outwaits."""
    disturbance = Disturbance(world, verdict)
    for node in each_node_in_turn(world)[:2]:
        world.note(f"kill {node.name}")
        node.kill()
    wait_for(max(OUTAGE_S_MIN, OUTAGE_LEASES * disturbance.lease_s))
    world.cluster.recover()
    world.note("the quorum is back")
    grace_ends_at = time.monotonic() + disturbance.lease_s + 2
    disturbance.change_the_service()
    wait_for(grace_ends_at - time.monotonic())
    _wait_for_renewals(world, world.replicas)
    disturbance.judge()


def no_nodes(world: World, verdict: Verdict) -> None:
    """All nodes are dead for a short time, so a proxy answers by itself."""
    disturbance = Disturbance(world, verdict)
    world.cluster.close()
    wait_for(NO_NODES_S)
    world.cluster.recover()
    disturbance.change_the_service()
    disturbance.judge()


def cold_start(world: World, verdict: Verdict) -> None:
    """A caller that starts during an outage of the quorum finds the replicas."""
    world.use_replicas()
    for node in world.cluster.nodes[:2]:
        node.kill()
    survivor = world.cluster.nodes[2]
    until("the last node has no leader", lambda: survivor.metric("rollcall_raft_leader_known") == 0)
    start = time.monotonic()
    with world.second_caller(world.client.caller) as load:
        until("the new caller reaches a replica", lambda: load.streak(start), LEARNS_S_MAX + _STREAK_S)
        first_call = next(sent for sent in load.since(start) if sent.replica)
    verdict.judge("learns_s", first_call.sent_at - start, LEARNS_S_MAX)
    world.cluster.recover()


def _replace_replicas(world: World, verdict: Verdict, *, is_supervised: bool) -> None:
    """Follows the three steps of docs/guides/deploy.md for each replica."""
    world.use_replicas(is_supervised=is_supervised)
    start = time.monotonic()
    for old_replica in list(world.replicas):
        new_replica = world.start_replica(is_supervised=is_supervised)
        world.replicas.append(new_replica)
        world.wait_until_active(new_replica)
        world.register_awkward_agent()
        world.note(f"terminate {old_replica.name}")
        old_replica.process.terminate()
        world.replicas.remove(old_replica)
        verdict.require(world.instance_of(old_replica) is None, f"{old_replica.name} did not deregister")
    world.wait_until_calls_reach(world.replicas)
    verdict.judge_calls(world.load.since(start))


def deploy(world: World, verdict: Verdict) -> None:
    """A rolling deploy of the client's own replicas."""
    _replace_replicas(world, verdict, is_supervised=False)


def deploy_run(world: World, verdict: Verdict) -> None:
    """A rolling deploy of servers under `rollcall run`."""
    _replace_replicas(world, verdict, is_supervised=True)


def killed_replica(world: World, verdict: Verdict) -> None:
    """A replica dies with its machine just after a renewal, which is the worst moment."""
    world.use_replicas()
    bound_s = world.manual.row(world.client.name).killed_replica_s
    world.register_awkward_agent()
    victim = world.replicas.pop()
    _wait_for_renewals(world, [victim])
    world.note(f"kill {victim.name}")
    killed_at = time.monotonic()
    victim.process.kill()
    # Calls might begin to fail again when the lease ends.
    wait_for(_lease_s(world) + 2)
    world.wait_until_calls_reach(world.replicas)
    failures_s = [sent.sent_at - killed_at for sent in world.load.since(killed_at) if sent.error]
    verdict.judge("calls_for_s", max(failures_s, default=0), bound_s)


def maintenance(world: World, verdict: Verdict) -> None:
    """An operator takes an instance out of service, and puts it back."""
    world.use_replicas()
    world.register_awkward_agent()
    instance_id = world.instance_of(world.replicas[0])["id"]
    start = time.monotonic()
    world.cluster.command("maintenance", "on", instance_id)
    world.wait_until_calls_reach(world.replicas[1:])
    calls_s = [sent.sent_at - start for sent in world.load.since(start) if sent.replica == world.replicas[0].name]
    verdict.judge("calls_for_s", max(calls_s, default=0), LEARNS_S_MAX)
    world.cluster.command("maintenance", "off", instance_id)
    world.wait_until_calls_reach(world.replicas)
    verdict.judge_calls(world.load.since(start))


def last_instance(world: World, verdict: Verdict) -> None:
    """The caller stops calling the last instance of a service when that has left, and resumes when it is back."""
    server = world.start_server()
    instance_id = world.register(SERVICE, server.port)
    for replica in world.replicas:
        replica.process.terminate()
    world.wait_until_calls_reach([server])
    world.deregister(instance_id)
    removed_at = time.monotonic()

    def last_call_s() -> float:
        return max((sent.sent_at - removed_at for sent in world.load.since(removed_at) if sent.replica), default=0)

    def is_decided() -> bool:
        return last_call_s() > LEARNS_S_MAX or time.monotonic() - removed_at > last_call_s() + _STREAK_S

    until("the calls have stopped, or have gone on for too long", is_decided)
    verdict.judge("calls_for_s", last_call_s(), LEARNS_S_MAX)
    instance_id = world.register(SERVICE, server.port)
    world.wait_until_calls_reach([server])
    world.deregister(instance_id)


Scenario = Callable[[World, Verdict], None]

SCENARIOS: dict[str, Scenario] = {
    "secure": secure,
    "killed-node": killed_node,
    "frozen-node": frozen_node,
    "lost-quorum": lost_quorum,
    "maintenance": maintenance,
    "deploy": deploy,
    "killed-replica": killed_replica,
    "deploy-run": deploy_run,
}
"""In the order that starts the fewest programs. `plain` is `ordinary_life` in a world of its own."""

OUTAGE_SCENARIOS: Mapping[str, Scenario] = {"cold-start": cold_start, "no-nodes": no_nodes}
"""For the `extra_scenarios` of clients about which the page promises that."""
