"""Decides by probes whether a member's address may get a request, and when a given one is back (rules 3 and 4)."""

import asyncio
import math
import random
from collections.abc import Coroutine, Iterable
from contextlib import suppress
from time import monotonic
from typing import Any

import httpx2

from .answers import is_foreign
from .endpoints import Endpoint, Endpoints
from .pools import Pools
from .request import PROBE, USER_AGENT
from .staleness import Answer
from .tasks import discard
from .transport import AttemptError, Budget

PROBE_TIME = 2.0
"""The longest wait for probes whose silence decides something."""

RETURN_PAUSE = 3.0
"""The longest pause between two probes of the given endpoints. Each is shortened at random by up to a half."""

ROUNDS_BEFORE_TRIAL = 10
"""A proxy may pass on requests but no probes. So after this many rounds of probes, a request tries it anyway."""

TRIAL_TIME = 10.0
"""A trial also gives a slow connection its time."""

OWN_CLUSTER_WAIT = 10.0
"""How long a client waits for its own cluster before it takes another. That outlasts an election or a restart."""


class Fallback:
    """Belongs to the client's loop."""

    def __init__(self, endpoints: Endpoints, pools: Pools) -> None:
        self._endpoints = endpoints
        self._pools = pools
        self._returning: asyncio.Task[None] | None = None
        self._missed_since = math.inf
        """Since when probes have found no member current."""

    def leave_to_parent(self) -> object:
        """Forgets the task in a forked child, and returns it."""
        parents, self._returning = self._returning, None
        return parents

    async def close(self) -> None:
        """Ends the probes."""
        if self._returning is not None:
            await discard([self._returning])

    def keep_returning(self) -> None:
        """Makes sure that a task probes the endpoints to go back to."""
        if self._endpoints.awaited and (self._returning is None or self._returning.done()):
            self._returning = asyncio.create_task(self._return())

    async def probe(self, endpoint: Endpoint, deadline: float) -> Answer:
        """Asks an endpoint about itself, without token and tenant."""
        request = httpx2.Request("GET", f"{endpoint}{PROBE.path}", headers={"User-Agent": USER_AGENT})
        await self._pools.find_host(endpoint, deadline)
        # A short wait proves nothing.
        waits_long = deadline - monotonic() >= PROBE_TIME
        try:
            response = await self._pools.exchange(endpoint, request, Budget(deadline), False)
        except AttemptError as error:
            if error.timed_out and waits_long:
                endpoint.hung_at = monotonic()
            # The request that waits for this probe was not sent.
            error.reached, error.not_applied = False, True
            raise
        endpoint.hung_at = -math.inf
        return Answer.read(endpoint, response)

    async def may_leave(self, own: str, other: Endpoint, timeout: float) -> bool:
        """Whether to leave the cluster `own` for another one at a member's address.

        A node there may have founded an empty cluster by mistake. A restored or recovered one has a higher epoch.
        """
        deadline = monotonic() + timeout
        if (offered := await _first([self.probe(other, deadline)])) is None:
            return False
        epoch = offered.position[0] if offered.shows_registry else self._endpoints.epoch
        if epoch > self._endpoints.epoch:
            return True
        # An earlier cluster that is back must not win while its successor restarts.
        may_return = epoch < self._endpoints.epoch

        async def if_current(endpoint: Endpoint) -> Answer | None:
            nonlocal may_return
            answer = await self.probe(endpoint, deadline)
            # A node that starts names no cluster yet.
            may_return |= answer.cluster in (own, None)
            return answer if answer.is_current and answer.cluster == own else None

        if await _first(if_current(endpoint) for endpoint in self._endpoints.in_order() if endpoint is not other):
            self.note_current(own)
            return False
        now = monotonic()
        self._missed_since = min(self._missed_since, now)
        return not (may_return or now >= deadline) or now - self._missed_since >= OWN_CLUSTER_WAIT

    def note_current(self, cluster: str | None) -> None:
        """A current node of this cluster has answered."""
        if cluster == self._endpoints.cluster:
            self._missed_since = math.inf

    async def _return(self) -> None:
        rounds = 0
        while self._endpoints.awaited:
            await asyncio.sleep(RETURN_PAUSE * random.uniform(0.5, 1))
            rounds += 1
            is_trial = rounds % ROUNDS_BEFORE_TRIAL == 0
            back = await _first(self._if_back(endpoint, is_trial) for endpoint in self._endpoints.awaited)
            if back is not None and self._endpoints.awaited:
                self._endpoints.prefer(back)

    async def _if_back(self, endpoint: Endpoint, is_trial: bool) -> Endpoint | None:
        if await self._pools.has_lost_address(endpoint):
            return None
        answer = await self.probe(endpoint, monotonic() + (TRIAL_TIME if is_trial else PROBE_TIME))
        is_ready = answer.response.is_success and not is_foreign(PROBE, answer.response)
        if not (is_ready or (is_trial and not answer.response.is_server_error)):
            return None
        own = self._endpoints.cluster
        if own is None or own == answer.cluster or not endpoint.was_member:
            return endpoint
        return endpoint if answer.cluster and await self.may_leave(own, endpoint, PROBE_TIME) else None


async def _first[T](probes: Iterable[Coroutine[Any, Any, T | None]]) -> T | None:
    """Runs all at once, and returns the first result."""
    tasks = [asyncio.create_task(probe) for probe in probes]
    try:
        for ended in asyncio.as_completed(tasks):
            with suppress(AttemptError):
                if (result := await ended) is not None:
                    return result
        return None
    finally:
        await discard(tasks)
