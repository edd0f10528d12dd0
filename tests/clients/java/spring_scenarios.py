"""What the manual says about Spring applications beyond the common scenarios."""

import contextlib
import time
from collections.abc import Callable
from functools import partial

from harness.client import SERVICE, Site
from harness.load import call
from harness.processes import FailedError, Launch, reserve_port, until, wait_for
from harness.verdict import Verdict
from harness.world import World

OUTAGE_S = 15
"""Several times as long as the load balancer keeps a list."""


def no_node(world: World, verdict: Verdict) -> None:
    """All nodes are dead. Only a caller that keeps its last list can go on."""
    world.use_replicas(is_supervised=True)
    start = time.monotonic()
    for node in world.cluster.nodes:
        node.kill()
    wait_for(OUTAGE_S)
    verdict.judge_calls(world.load.since(start))
    world.cluster.recover()
    world.wait_until_calls_reach(world.replicas)


def deregistered(world: World, verdict: Verdict) -> None:
    """An operator removes the instance of a running replica, which should register again within one lease."""
    replica = world.start_replica(is_supervised=False)
    world.wait_until_active(replica)
    instance = world.instance_of(replica)
    world.deregister(instance["id"])
    # The figure tells of a replica that has not come back.
    with contextlib.suppress(FailedError):
        until(f"{replica.name} is back", lambda: world.instance_of(replica), instance["lease"]["ttl_ms"] / 1000)
    verdict.judge("missing", int(world.instance_of(replica) is None), 0)
    replica.process.terminate()


def actuator(launch_at: Callable[[int, Site], Launch], world: World, verdict: Verdict) -> None:
    """With Consul, a management port is a second service, and one of its requests lacks the token."""
    management_service = f"{SERVICE}-management"
    management_port = reserve_port()
    scopes = ["--exact-service", SERVICE, "--exact-service", management_service]
    token = world.cluster.create_token("--role", "agent", *scopes)
    replica = world.start_program("managed", partial(launch_at, management_port), token)
    world.wait_until_active(replica)
    replica.process.wait_until_listening(management_port)
    until(f"{management_service} is registered", lambda: world.cluster.instances(management_service))
    if world.cluster.is_secure:
        error = call(management_port, "/actuator/serviceregistry").error
        verdict.judge("failed_requests", int(error is not None), 0)
        verdict.require(error is None or error.startswith("500 "), f"the request failed in another way: {error}")
    replica.process.terminate()
    verdict.require(not world.cluster.instances(management_service), f"{management_service} did not deregister")
