"""Finds a better node than a stale one.

A stale node cannot tell whether it is cut off or the quorum is gone, so the client probes all nodes. It does not send
them the request itself: that may be costly or wait, and a later page does not show how far its node is. All lookups
and watches of a client share the probes, which go on in the background if a node is slow.
"""

import asyncio
import math
import random
from collections.abc import Awaitable, Callable
from time import monotonic

from .endpoints import Endpoint, Endpoints
from .race import SHORT_HEAD_START
from .staleness import Answer, Position, is_same_cluster
from .tasks import discard

PROBE_EVERY = 4.0
"""Without a quorum every answer is stale, and lookups must stay cheap."""

PROBE_WAIT = 2.0
"""How long a lookup waits for probes. It does not wait for a node that took longer the last time."""

Probe = Callable[[Endpoint], Awaitable[Answer | None]]


class Comparison:
    """What the nodes answered to their last probes. Belongs to the client's loop."""

    def __init__(self, endpoints: Endpoints) -> None:
        self._endpoints = endpoints
        self._probes: dict[Endpoint, asyncio.Task[None]] = {}
        self._probed_at = -math.inf
        self._found: dict[Endpoint, Answer] = {}
        self._slow: set[Endpoint] = set()

    async def better_than(self, own: Answer, probe: Probe, deadline: float) -> list[Endpoint]:
        """Returns the endpoints that are worth asking instead: the current ones, and then the newest."""
        if monotonic() >= self._probed_at + PROBE_EVERY and self._endpoints.in_order() != [own.endpoint]:
            self._start(probe)
        deadline = min(deadline, self._probed_at + PROBE_WAIT)
        while not self._current(own) and monotonic() < deadline:
            awaited = [task for endpoint, task in self._probes.items() if endpoint not in self._slow]
            if not awaited:
                break
            await asyncio.wait(awaited, timeout=deadline - monotonic(), return_when=asyncio.FIRST_COMPLETED)
        return [found.endpoint for found in (*self._current(own), *self._newer(own))]

    def note(self, answer: Answer) -> None:
        """A node that was current at its probe may be stale by now."""
        found = self._found.get(answer.endpoint)
        if found is not None and found.is_current and answer.stale_since is not None:
            self._found[answer.endpoint] = answer

    def forget(self, endpoint: Endpoint) -> None:
        """The node has failed, so it is not worth asking before its next probe."""
        self._found.pop(endpoint, None)

    async def close(self) -> None:
        """Ends the probes."""
        await discard(self._probes.values())

    def _start(self, probe: Probe) -> None:
        self._probed_at = monotonic()
        endpoints = self._endpoints.in_order()
        self._slow = self._slow.union(self._probes).intersection(endpoints)
        self._found = {endpoint: found for endpoint, found in self._found.items() if endpoint in self._slow}
        for endpoint in endpoints:
            if endpoint not in self._probes:
                self._probes[endpoint] = asyncio.create_task(self._ask(endpoint, probe))

    async def _ask(self, endpoint: Endpoint, probe: Probe) -> None:
        began = monotonic()
        try:
            if endpoint.is_learned and len(self._endpoints.given) > 1:
                # Another given endpoint comes first.
                await asyncio.sleep(SHORT_HEAD_START)
            answer = await probe(endpoint)
        finally:
            del self._probes[endpoint]
        (self._slow.add if monotonic() - began > PROBE_WAIT else self._slow.discard)(endpoint)
        self.forget(endpoint)
        if answer is not None:
            self._found[endpoint] = answer

    def _current(self, own: Answer) -> list[Answer]:
        current = [
            found for found in self._found.values() if found.is_current_for(own) and found.endpoint != own.endpoint
        ]
        # Random, so that the clients of a stale node do not all move to the same one.
        random.shuffle(current)
        return sorted(current, key=lambda it: (it.endpoint.is_learned, not is_same_cluster(it.cluster, own.cluster)))

    def _newer(self, own: Answer) -> list[Answer]:
        if own.stale_since is None:
            return []
        position = max(own.position, self._found.get(own.endpoint, own).position)
        # Each node's staleness is known only as exactly as its answer was quick. Smaller differences move nobody.
        least = position, own.stale_since + PROBE_WAIT
        stale = (found for found in self._found.values() if found.stale_since and found.endpoint != own.endpoint)
        newer = (found for found in stale if is_same_cluster(found.cluster, own.cluster) and _rank(found) > least)
        return sorted(newer, key=_rank, reverse=True)


def _rank(answer: Answer) -> tuple[Position, float]:
    return answer.position, answer.stale_since or math.inf
