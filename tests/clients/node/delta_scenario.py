"""eureka-js-client applies a delta in order, knows an instance by its address, and never checks the result."""

from harness.client import SERVICE
from harness.verdict import Verdict
from harness.world import World


def restart_in_place(world: World, _verdict: Verdict) -> None:
    """A replica comes back at its address with another id, which sorts before or after the old one."""
    world.use_replicas()
    server = world.start_server()
    instance_id = world.register(SERVICE, server.port, id="m-first")
    for next_id in ["a-second", "z-third"]:
        world.wait_until_calls_reach([*world.replicas, server])
        world.deregister(instance_id)
        instance_id = world.register(SERVICE, server.port, id=next_id)
        # A streak lasts longer than the pause between two fetches, so the next one shows the effect of the delta.
        world.wait_until_calls_reach([*world.replicas, server])
    world.wait_until_calls_reach([*world.replicas, server])
    world.deregister(instance_id)
