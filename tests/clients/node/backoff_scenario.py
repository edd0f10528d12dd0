"""gRPC for Node never resets the back-off of its xDS stream, so each new stream lengthens it for good."""

from harness.client import Limit
from harness.scenarios import LEARNS_S_MAX, Disturbance, each_node_in_turn
from harness.verdict import Verdict
from harness.world import World

BACKOFF_LIMIT = Limit(LEARNS_S_MAX, 150, "it can miss changes for up to 150 s")

STREAMS_MAX = 15
"""The back-off begins at 1 s and grows by 60 %, so it passes 45 s with about the tenth stream."""


def many_streams(world: World, verdict: Verdict) -> None:
    """The caller loses one node after the other, until it follows a change too late."""
    disturbance = Disturbance(world, verdict)
    for _ in range(STREAMS_MAX):
        each_node_in_turn(world)[0].kill()
        disturbance.change_the_service()
        world.cluster.recover()
        if disturbance.times_to_learn[-1] > LEARNS_S_MAX:
            break
    verdict.figures.append(f"killed_nodes={len(disturbance.times_to_learn)}")
    disturbance.judge()
