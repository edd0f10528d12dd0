"""What an answer says about the state of its node, and how the client tells that its data is old."""

import logging
import math
from dataclasses import dataclass
from time import monotonic

import httpx2

from . import granting_cluster
from .endpoints import Endpoint

log = logging.getLogger("rollcall_client")

STALE_AFTER_MS = 3_000
"""A node is stale if its state may be older than this. An ordinary failover takes less."""

WARNING_PAUSE = 10.0
"""Behind a load balancer, stale and current answers may alternate. That must not fill the log."""

Position = tuple[int, int]
"""An epoch and a revision. Only those of one cluster can be compared."""


@dataclass(frozen=True)
class Answer:
    """The final response of one node, which may be a refusal."""

    endpoint: Endpoint
    response: httpx2.Response
    cluster: str | None
    position: Position
    """Of a later page or a resumed stream: where that began. The node itself may be further."""
    is_current: bool
    """Answers to writes, and those of proxies, are neither current nor stale."""
    stale_since: float | None
    """If the node is stale: when it last was current, by the monotonic clock."""

    @classmethod
    def read(cls, endpoint: Endpoint, response: httpx2.Response) -> Answer:
        """Reads the headers of a response that has just arrived."""
        texts = (response.headers.get(f"rollcall-{name}", "") for name in ("epoch", "revision", "staleness-ms"))
        epoch, revision, staleness_ms = (int(text) if text.isdecimal() else None for text in texts)
        since, cluster = stale_since(staleness_ms), response.headers.get(granting_cluster.HEADER)
        is_current = staleness_ms is not None and since is None
        return cls(endpoint, response, cluster, (epoch or 0, revision or 0), is_current, since)

    @property
    def shows_registry(self) -> bool:
        """Whether a node has read its state for it, as also for a "not found"."""
        return self.is_current or self.stale_since is not None

    def is_current_for(self, stale: Answer) -> bool:
        """A restore makes another cluster with a higher epoch. A node may have founded any other by mistake."""
        return self.is_current and (
            is_same_cluster(self.cluster, stale.cluster) or self.position[0] > stale.position[0]
        )


def stale_since(staleness_ms: int | None) -> float | None:
    """When a node that reports this staleness last was current. None if it is not stale."""
    return None if staleness_ms is None or staleness_ms <= STALE_AFTER_MS else monotonic() - staleness_ms / 1000


def age(since: float | None) -> float | None:
    """The seconds since this time, if there is one."""
    return None if since is None else monotonic() - since


def is_same_cluster(one: str | None, other: str | None) -> bool:
    """An unknown cluster may be any: a proxy or a node that starts names none, and a new client knows none."""
    return one == other or None in (one, other)


class Staleness:
    """Whether the client's latest data is from a stale node. The client's loop writes it, and any thread reads it."""

    def __init__(self) -> None:
        self.since: float | None = None
        self._has_warned = False
        self._warned_at = -math.inf

    def note(self, endpoint: str, since: float | None) -> None:
        """The best node that the client found is current, or has been stale since this time."""
        if since is None and self._has_warned:
            self._has_warned = False
            log.info("the data is current again, from %s", endpoint)
        elif since is not None and not self._has_warned and monotonic() >= self._warned_at + WARNING_PAUSE:
            self._has_warned, self._warned_at = True, monotonic()
            log.warning("only stale nodes answer: the data from %s may be %.0f s old", endpoint, age(since))
        self.since = since
