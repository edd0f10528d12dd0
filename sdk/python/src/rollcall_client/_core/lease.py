"""One registration that the SDK keeps, and what is known about its lease."""

import asyncio
import logging
import random
from collections.abc import Callable, Mapping
from contextlib import suppress
from time import monotonic
from typing import Any, Literal

from ..errors import RollcallError
from ..service import Service
from . import crash
from .granting_cluster import GrantingCluster
from .stop import MARK, Stage

LeaseState = Literal["waiting", "held", "at_risk", "lapsed", "superseded", "refused", "closed"]
"""The state of a registration. The last three are final.

- `waiting`: no node has accepted the registration yet.
- `held`: a node accepted the last heartbeat.
- `at_risk`: no node accepts heartbeats, but the lease has not expired.
- `lapsed`: the lease is gone, or no node has renewed it within its TTL. The SDK keeps trying.
- `superseded`: a newer registration has the id, and keeps it.
- `refused`: a node refuses the registration.
- `closed`: the program closed the registration, or this process is a forked child.
"""

FINAL = ("superseded", "refused", "closed")

MESSAGES: Mapping[LeaseState, tuple[int, str]] = {
    "held": (logging.INFO, "%s is registered"),
    "at_risk": (logging.WARNING, "the lease of %s is at risk"),
    "lapsed": (logging.WARNING, "the lease of %s is gone, and the instance will be registered again"),
    "superseded": (logging.WARNING, "%s is superseded"),
    "refused": (logging.WARNING, "%s is refused"),
    "closed": (logging.INFO, "the registration of %s is closed"),
}

UNRENEWED = "no node has renewed the lease of %s within its TTL; it has expired unless the cluster is down"

log = logging.getLogger("rollcall_client")


class Lease:
    """Only the client's own loop changes it. Any thread may read it."""

    def __init__(self, document: Mapping[str, Any], notify: Callable[[LeaseState], None]) -> None:
        self.document = document
        self.id: str = document["id"]
        self.state: LeaseState = "waiting"
        self.error: RollcallError | None = None
        self.service: Service | None = None
        self.lease_id: int | None = None
        """None while the instance must be registered, for the first time or again."""
        self.cluster = GrantingCluster()
        """The cluster that granted the lease."""
        self.reported: dict[str, Any] = {}
        """Status and metadata from `report`. They are sent again after the registry has lost the lease."""
        self.stage = Stage.SERVING
        """How far the program has stopped the instance. It never goes back."""
        self.server_stage = Stage.SERVING
        """How far the program's web server has shut down. The program may go on without it."""
        self.unheard_since: float | None = None
        """When the program began a stop that has reached no node yet."""
        self.crash: str | None = None
        """How the program has failed. A node must know that before the instance is deregistered."""
        self._sends_mark = False
        self.has_news = False
        """Whether no node has these values yet."""
        self.outcome_unknown = False
        """Whether a node may have registered the instance although no answer arrived."""
        self.is_renewing = False
        self.is_closing = False
        """Whether the program closes it. The SDK then neither renews the lease nor registers the instance again."""
        self.request = asyncio.Lock()
        """Held by each request that can change the lease. Heartbeats leave out a lease whose lock is held."""
        self.closing = asyncio.Lock()
        self.registering: asyncio.Task[None] | None = None
        self.ended = asyncio.Event()
        self.ttl = 0.0
        self.interval = 0.0
        self.due_at = 0.0
        self.expires_at = 0.0
        self._notify = notify

    @property
    def is_final(self) -> bool:
        """Whether the state can no longer change."""
        return self.state in FINAL

    @property
    def can_renew(self) -> bool:
        """Whether a heartbeat can be sent now."""
        busy = self.is_renewing or self.is_closing or self.request.locked()
        return self.lease_id is not None and not (self.is_final or busy)

    @property
    def can_close_with_others(self) -> bool:
        """Whether its lease is certainly known, and no request is changing it."""
        return not (self.lease_id is None or self.is_final or self.outcome_unknown or self.request.locked())

    @property
    def news(self) -> dict[str, Any]:
        """What the nodes must know. No report of the program brings traffic back to a closed port."""
        if self.crash:
            return crash.report(self.crash)
        news = dict(self.reported)
        if stage := max(self.stage, self.server_stage):
            news["status"] = stage.status(self._own_status)
        if self._sends_mark:
            news["metadata"] = {**news.get("metadata", {}), MARK: "true" if stage else ""}
        elif stage:
            news.pop("metadata", None)
        return news

    @property
    def _own_status(self) -> str:
        return self.reported.get("status") or self.document.get("status") or "active"

    def tell_stage(self) -> None:
        """Lets a heartbeat take the instance out of service now, or give it its own status again."""
        self._sends_mark, self.has_news, self.due_at = True, True, 0.0
        self.reported = {**self.reported, "status": self._own_status}

    def news_refused(self) -> None:
        """Gives the news up. But callers must learn of a stop even if a quota leaves no room for its mark."""
        self.has_news, self._sends_mark = self._sends_mark, False

    def enter(self, state: LeaseState, error: RollcallError | None = None, logs: bool = True) -> None:
        """Changes the state, and tells the program and the log if it is another one."""
        if self.is_final:
            return
        self.error = error
        if state == self.state:
            return
        level, message = MESSAGES[state]
        if state == "held" and self.state != "waiting":
            # A log that shows the failure must also show the recovery.
            level = logging.WARNING
        elif state == "lapsed" and self.lease_id is not None and error is not None:
            message = UNRENEWED
        self.state = state
        if logs:
            log.log(level, message if error is None else f"{message}: %s", self.id, *([error] if error else []))
        if self.is_final:
            self.ended.set()
        self._notify(state)

    async def wait(self, timeout: float | None) -> LeaseState:
        """Waits until the state is final, or until the timeout. Returns the state."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                await self.ended.wait()
        return self.state

    def accepted(self, answer: Mapping[str, Any], sent_at: float) -> None:
        """A node registered the instance."""
        lease, is_first = answer["lease"], self.service is None
        self.service = Service.from_raw(answer["service"])
        self.lease_id, self.outcome_unknown = lease["id"], False
        self.ttl, self.interval = lease["ttl_ms"] / 1000, lease["heartbeat_interval_ms"] / 1000
        self.renewed(sent_at)
        # Programs that start together do not stay in step.
        self.due_at = sent_at + self.interval * random.uniform(0.5, 1)
        # The same id and content inherit the reports of a process that was killed while it stopped.
        if self.service.metadata.get(MARK):
            self.tell_stage()
        if is_first:
            self._end_inherited_crash(self.service)

    def _end_inherited_crash(self, service: Service) -> None:
        """An `error` alone counts too, because a quota may have left no room for the mark."""
        if service.metadata.get(crash.MARK):
            self.reported = {**self.reported, "metadata": {**self.reported.get("metadata", {}), crash.MARK: ""}}
        elif service.raw.get("reported_status", service.status) != "error" or self._own_status == "error":
            return
        self.reported = {**self.reported, "status": self._own_status}
        self.has_news, self.due_at = True, 0.0

    def renewed(self, sent_at: float) -> None:
        """A node accepted a heartbeat. The lease runs from when it was sent, however late the answer arrives."""
        self.expires_at, self.unheard_since = sent_at + self.ttl, None
        self.due_at = sent_at + self.interval
        self.enter("held")

    def missed(self, error: RollcallError) -> None:
        """No node accepted a heartbeat or a registration."""
        now = monotonic()
        self.due_at = now + self.interval / 4 * random.uniform(0.5, 1)
        if self.state == "waiting":
            self.error = error
        else:
            self.enter("at_risk" if now < self.expires_at else "lapsed", error)
