"""Decides when a lookup without an answer goes to the next endpoint too (rule 6).

A frozen node and an overloaded cluster look the same at first, but only the former is worth an extra request. So each
extra request is a debt, which quick lookups repay, and a client in debt waits longer. A budget that could run out
would leave the client with a frozen node for the whole timeout.
"""

from time import monotonic

from .endpoints import Endpoint

WAIT_MIN = 0.3
"""A healthy node nearby needs a small part of this, and a lookup that passes a frozen one takes under a second."""

SLOWDOWN_MAX = 1.5
"""A lookup may take this much longer than the last one. So a client far from all nodes sends no extra requests."""

DEBT_FREE = 2.0
"""Up to this debt, the wait is the shortest. Each further request doubles it."""

DEBT_MAX = 6.0
"""The wait is then 4.8 s, and even a client that rarely looks up gets the shortest one back within minutes."""

REPAYING_LOOKUPS = 20
REPAYING_TIME = 60.0
"""So many quick lookups repay one extra request, and so does this time."""


class Hedging:
    """The budget of one client for extra requests. Belongs to the client's loop."""

    def __init__(self) -> None:
        self._debt = 0.0
        self._counted_at = monotonic()
        self._last_answer_took = 0.0

    def take_extra(self, endpoint: Endpoint, waiting_since: float) -> bool:
        """Whether a lookup that waits for this endpoint may send an extra request. If so, it counts that request."""
        now = monotonic()
        # Another lookup has paid to find out that the node is silent, and that the next one answers.
        if endpoint.overtaken_at > waiting_since and now - endpoint.heard_at >= WAIT_MIN:
            return True
        wait_by_debt = WAIT_MIN * 2 ** max(self._debt_at(now) - DEBT_FREE, 0.0)
        if now - waiting_since < max(wait_by_debt, self._last_answer_took * SLOWDOWN_MAX):
            return False
        self.count_extra()
        return True

    def count_extra(self) -> None:
        """Adds one request to the debt."""
        self._add_debt(1.0)

    def note_answer(self, took: float) -> None:
        """A node has answered a lookup, so many seconds after its attempt began."""
        self._last_answer_took = took
        if took < WAIT_MIN:
            self._add_debt(-1 / REPAYING_LOOKUPS)

    def _add_debt(self, change: float) -> None:
        now = monotonic()
        self._debt = min(max(self._debt_at(now) + change, 0.0), DEBT_MAX)
        self._counted_at = now

    def _debt_at(self, now: float) -> float:
        return max(self._debt - (now - self._counted_at) / REPAYING_TIME, 0.0)
