"""Keeps the registrations of one client alive."""

import asyncio
import logging
import math
from collections.abc import Callable, Coroutine, Iterable, Sequence
from contextlib import suppress
from itertools import islice
from time import monotonic, time
from typing import Any

from ..errors import ConflictError, NotFoundError, RefusedError, RollcallError, UnavailableError
from . import calls, web_server
from .answers import is_other_cluster, is_refusal, is_transient
from .lease import Lease
from .nodes import Nodes
from .registrar import Registrar
from .reminder import Reminder
from .startup_port import StartupPort
from .stop import CONFIRMATION_TIMEOUT, Stage

log = logging.getLogger("rollcall_client")

BATCH_MAX = 10_000
"""The most leases that a node renews or ends by one request."""

REPORTS_MAX = 1_000
"""The most instances that can report something by one request."""

TOGETHER = 0.8
"""A heartbeat takes along every lease that is due within this share of its interval, so that they stay together."""

TIMEOUT_MIN = 1.0
"""A request about a lease has at least this time. An election takes about as long."""

CLOSE_TIMEOUT = 3.0
"""A program that ends must not wait for a cluster that is down: containers are killed after ten seconds."""

CLOSE_TIMEOUT_MIN = 0.1
"""What is left of that time if a stop has already tried in vain to reach a node."""

CLOSING_MAX = 32
"""How many instances are deregistered at the same time."""

LOOK_EVERY = 1.0
"""How often the client compares the clocks and looks at the web server, in seconds."""


def _close_deadline(leases: Iterable[Lease]) -> float:
    now = monotonic()
    began = max((lease.unheard_since or now for lease in leases), default=now)
    return max(began + CLOSE_TIMEOUT, now + CLOSE_TIMEOUT_MIN)


class Leases:
    """Runs in the client's own loop, so no other work of the program can delay a heartbeat."""

    def __init__(
        self, nodes: Nodes, registrar: Registrar, on_ended: Callable[[], None], startup_port: tuple[str, int] | None
    ) -> None:
        self._startup_port = StartupPort(nodes, startup_port) if startup_port and not nodes.is_in_memory else None
        self._nodes = nodes
        self._registrar = registrar
        self._on_ended = on_ended
        self._kept: set[Lease] = set()
        self._reminder = Reminder(self._kept, on_ended)
        self._tasks: set[asyncio.Task[None]] = set()
        self._heartbeats: asyncio.Task[None] | None = None
        self._due_at = math.inf
        """No lease is due before this time, so the client need not look at each of them until then."""
        self._wake = asyncio.Event()
        self._batch_max = BATCH_MAX

    @property
    def is_empty(self) -> bool:
        """Whether the client keeps no registration, and has no refusal to remind the log of."""
        return not self._kept and not self._reminder.is_needed

    def leave_to_parent(self) -> None:
        """Closes all registrations in a forked child, without a request."""
        for lease in self._kept:
            lease.state = "closed"
        if self._startup_port:
            self._startup_port.leave_to_parent()

    async def register(self, lease: Lease, wait: bool, timeout: float | None) -> None:
        """Registers the instance, and keeps it registered."""
        if self._heartbeats is None:
            self._heartbeats = self._start(self._send_heartbeats())
        self._kept.add(lease)
        if self._startup_port:
            self._start(self._startup_port.follow(lease))
        if not wait:
            if self._nodes.is_in_memory:
                # It answers at once, and then a test that looks at it sees the instance.
                with suppress(RollcallError):
                    await self._registrar.try_lease(lease, timeout)
            if lease.lease_id is None:
                self._register_soon(lease)
            else:
                self._expect(lease.due_at)
            return
        timeout = self._nodes.limit(timeout)
        try:
            await self._registrar.register_lease(lease, timeout, monotonic() + timeout)
        except BaseException as error:
            if isinstance(error, RollcallError) and is_refusal(error) and not lease.outcome_unknown:
                lease.enter("refused", error)
                self._drop(lease)
            else:
                # A node may have registered the instance all the same.
                self._start(self.close(lease))
            raise
        self._expect(lease.due_at)

    async def report(self, lease: Lease, values: dict[str, Any]) -> None:
        """Reports values. If no node answers, the next accepted heartbeat does it."""
        before = lease.reported
        metadata = {**before.get("metadata", {}), **values.get("metadata", {})}
        lease.reported = {**before, **values, **({"metadata": metadata} if metadata else {})}
        lease.has_news = True
        try:
            await self._send_news(lease)
        except RefusedError:
            lease.reported, lease.has_news = before, bool(lease.stage or lease.server_stage)
            raise

    async def change(self, lease: Lease, members: dict[str, Any]) -> None:
        """Registers the instance with other content. If no node answers, the next accepted registration does it."""
        async with lease.request:
            before = lease.document, lease.reported
            lease.document = {**lease.document, **members}
            lease.reported = {name: value for name, value in lease.reported.items() if name not in members}
        # A new registration would offer an instance again that the program has stopped.
        if lease.lease_id is None or lease.stage:
            return
        try:
            await self._registrar.try_lease(lease, self._time_for([lease]))
        except RollcallError as error:
            if is_refusal(error) or not is_transient(error):
                lease.document, lease.reported = before
                raise
            lease.missed(error)
            self._register_soon(lease)
            return
        self._expect(lease.due_at)
        await self._report_again(lease)

    async def stop(self, pause: float, only: Lease | None = None) -> None:
        """Takes one instance out of service, or all. They stay registered for the requests that still run."""
        leases = [only] if only else list(self._kept)
        # An instance that was never offered has no callers.
        if pause and any(lease.service for lease in leases):
            self._advance(leases, Stage.PAUSING)
            await asyncio.sleep(pause)
        self._advance(leases, Stage.WITHDRAWN)
        with suppress(TimeoutError):
            async with asyncio.timeout(CONFIRMATION_TIMEOUT):
                while any(lease.has_news and lease.state == "held" for lease in leases):  # noqa: ASYNC110
                    await asyncio.sleep(0.01)

    def _advance(self, leases: Sequence[Lease], stage: Stage) -> None:
        for lease in leases:
            self._reminder.forget(lease)
            if lease.registering is not None:
                lease.registering.cancel()
            if lease.stage < stage:
                lease.unheard_since = lease.unheard_since if lease.stage else monotonic()
                lease.stage = stage
                lease.tell_stage()
                self._expect(lease.due_at)

    def fail(self, reason: str, only: Lease | None) -> None:
        """Notes a crash for the `close` that follows. Any end after a stop began is a stop."""
        if web_server.is_stopping():
            return
        for lease in [only] if only else self._kept:
            if not (lease.stage or lease.server_stage or lease.is_closing):
                lease.crash = reason

    async def close(self, lease: Lease, until: float | None = None) -> None:
        """Deregisters the instance."""
        until = until or _close_deadline([lease])
        lease.is_closing = True
        self._reminder.forget(lease)
        if lease.registering is not None:
            lease.registering.cancel()
        # The program may close the registration and the client at the same time.
        async with lease.closing:
            if lease.is_final:
                return
            try:
                async with asyncio.timeout_at(until):
                    await self._registrar.withdraw(lease, until)
            except (RollcallError, TimeoutError) as error:
                reason = str(error) or "no node answered in time"
                log.warning("%s is not deregistered, and its lease will expire: %s", lease.id, reason)
            self._closed(lease)

    def _drop(self, lease: Lease) -> None:
        self._kept.discard(lease)
        self._on_ended()

    def _closed(self, lease: Lease) -> None:
        self._drop(lease)
        lease.enter("closed")

    async def close_all(self) -> None:
        """Deregisters all instances."""
        until, turn = _close_deadline(self._kept), asyncio.Semaphore(CLOSING_MAX)
        ready = [lease for lease in self._kept if lease.can_close_with_others]
        if len(ready) > 1 and not self._registrar.signs:
            for batch in self._batches(ready):
                await self._close_together(batch, until)

        async def close(lease: Lease) -> None:
            async with turn:
                await self.close(lease, until)

        await asyncio.gather(*map(close, tuple(self._kept)))
        # Refused instances are not in `_kept`, and the loop may run on for a moment after the client is closed.
        self._reminder.forget_all()

    def _batches(self, leases: Sequence[Lease]) -> list[list[Lease]]:
        """Divides leases among requests. The leases of a request are of one cluster."""
        granted: dict[str | None, list[Lease]] = {}
        for lease in leases:
            granted.setdefault(lease.cluster.name, []).append(lease)
        size = self._batch_max
        return [group[start : start + size] for group in granted.values() for start in range(0, len(group), size)]

    async def _close_together(self, batch: Sequence[Lease], until: float) -> None:
        """Deregisters instances by one request. Those that stay registered are then closed one by one."""
        leases = {lease.lease_id: lease for lease in batch if lease.lease_id is not None}
        refused: set[int] = set()
        for lease in batch:
            lease.is_closing = True
        try:
            async with asyncio.timeout_at(until):
                if not await self._report_crashes(batch, until):
                    return
                timeout = calls.time_left(until)
                refused = await calls.deregister_all(self._nodes, batch[0].cluster, list(leases), timeout)
        except (RollcallError, TimeoutError) as error:
            if not is_other_cluster(error):
                log.debug("closing the registrations one by one: %s", error)
                return
            # That cluster would refuse single requests too.
        for lease_id, lease in leases.items():
            if lease_id not in refused:
                self._closed(lease)

    async def _report_crashes(self, batch: Sequence[Lease], until: float) -> bool:
        """Returns whether a node has accepted all reports."""
        crashed = ((lease.lease_id, lease.news) for lease in batch if lease.crash and lease.lease_id is not None)
        while news := dict(islice(crashed, REPORTS_MAX)):
            timeout = calls.time_left(until)
            answer, has_news = await calls.renew(self._nodes, batch[0].cluster, list(news), news, timeout)
            if not has_news or answer.get("refused"):
                return False
        return True

    async def _send_heartbeats(self) -> None:
        ahead, stage = time() - monotonic(), Stage.SERVING
        while True:
            now = monotonic()
            # The monotonic clock stands still while the machine sleeps, but leases expire.
            slept, ahead = time() - now - ahead > LOOK_EVERY, time() - now
            before, stage = stage, web_server.stage()
            if before or stage:
                self._follow_server(stage)
            if slept or self._due_at <= now:
                self._renew_due(now, slept)
            self._wake.clear()
            try:
                async with asyncio.timeout(min(self._due_at - now, LOOK_EVERY)):
                    await self._wake.wait()
            except TimeoutError:
                continue

    def _follow_server(self, stage: Stage) -> None:
        """The instances stay registered, because requests that still run may use their registrations."""
        for lease in self._kept:
            if lease.server_stage != stage:
                lease.server_stage = stage
                lease.tell_stage()
                self._expect(lease.due_at)

    def _expect(self, due_at: float) -> None:
        """A lease is due at this time."""
        if due_at < self._due_at:
            self._due_at = due_at
            self._wake.set()

    def _renew_due(self, now: float, slept: bool) -> None:
        """Starts to renew the leases that are due, and those that are due soon. After a sleep, renews all."""
        ready = [lease for lease in self._kept if lease.can_renew]
        due: list[Lease] = []
        if slept or any(lease.due_at <= now for lease in ready):
            due = [lease for lease in ready if slept or lease.due_at - now <= lease.interval * TOGETHER]
        for lease in due:
            lease.is_renewing = True
        for batch in self._batches(due):
            self._start(self._renew(batch))
        self._due_at = min((lease.due_at for lease in ready if not lease.is_renewing), default=math.inf)
        if len(ready) < len(self._kept):
            # Another request is changing some of them. It may fail and leave them due.
            self._due_at = min(self._due_at, now + LOOK_EVERY)

    async def _renew(self, batch: Sequence[Lease]) -> None:
        leases = {lease.lease_id: lease for lease in batch if lease.lease_id is not None}
        sent_at, cluster = monotonic(), batch[0].cluster
        news = {lease_id: lease.news for lease_id, lease in leases.items() if lease.has_news}
        news = dict(islice(news.items(), REPORTS_MAX))
        reported = {lease_id: leases[lease_id].reported for lease_id in news}
        answer: dict[str, Any]
        try:
            answer, has_news = await calls.renew(self._nodes, cluster, list(leases), news, self._time_for(batch))
        except RollcallError as error:
            if isinstance(error, RefusedError) and error.status == 413 and len(batch) > 1:
                # The node's operator allows only smaller requests.
                self._batch_max = len(batch) // 2
                return
            if not is_other_cluster(error):
                for lease in batch:
                    lease.missed(error)
                return
            # That cluster has none of these leases.
            answer, has_news = {"not_found": list(leases), "superseded": []}, False
        finally:
            for lease in batch:
                lease.is_renewing = False
            self._expect(sent_at)
        lost, superseded = set(answer["not_found"]), set(answer["superseded"])
        refused = {report["lease_id"]: report["detail"] for report in answer.get("refused", ())}
        for lease_id, lease in leases.items():
            if lease.lease_id != lease_id or lease.request.locked():
                # This client is registering other content, so the answer is about an older lease.
                continue
            if lease_id in lost:
                self._lose(lease)
            elif lease_id in superseded:
                self._supersede(lease)
            else:
                lease.renewed(sent_at)
                if has_news and lease_id in news:
                    lease.has_news = lease.reported is not reported[lease_id]
                if lease_id in refused:
                    log.warning("a node refuses what %s reports: %s", lease.id, refused[lease_id])
                    if not lease.has_news:
                        lease.news_refused()
                if lease.has_news:
                    self._start(self._deliver_news(lease))

    def _time_for(self, leases: Sequence[Lease]) -> float:
        """How long a request about leases may take, so that another one can follow before they expire."""
        ttl = min(lease.ttl for lease in leases)
        return min(max(ttl / 2, TIMEOUT_MIN), self._nodes.timeout) if ttl else self._nodes.timeout

    async def _report_again(self, lease: Lease) -> None:
        """A new lease begins without what the program reported."""
        if lease.news:
            lease.has_news = True
            await self._deliver_news(lease)

    async def _deliver_news(self, lease: Lease) -> None:
        try:
            await self._send_news(lease)
        except RefusedError as error:
            # After a rate limit, the next heartbeat repeats the report.
            if not is_transient(error):
                lease.news_refused()
            log.warning("a node refuses what %s reports: %s", lease.id, error)

    async def _send_news(self, lease: Lease) -> None:
        async with lease.request:
            if lease.lease_id is None:
                return
            sent_at, values = monotonic(), lease.reported
            timeout = self._time_for([lease])
            try:
                await calls.report(self._nodes, lease.cluster, lease.id, lease.lease_id, lease.news, timeout)
            except UnavailableError as error:
                lease.missed(error)
                self._expect(lease.due_at)
            except NotFoundError:
                self._lose(lease)
            except ConflictError:
                self._supersede(lease)
            else:
                lease.renewed(sent_at)
                lease.has_news = lease.reported is not values

    def _lose(self, lease: Lease) -> None:
        """The registry no longer has the lease."""
        if lease.is_closing:
            return
        lease.expires_at = 0.0
        lease.enter("lapsed")
        self._register_soon(lease)

    def _supersede(self, lease: Lease) -> None:
        error = ConflictError(409, "lease_superseded", f"a newer registration has the id {lease.id}")
        lease.enter("superseded", error)
        self._drop(lease)

    def _register_soon(self, lease: Lease) -> None:
        lease.lease_id = None
        if not lease.stage:
            lease.registering = self._start(self._register(lease))

    async def _register(self, lease: Lease) -> None:
        try:
            await self._registrar.register_lease(lease, self._time_for([lease]), on_missed=self._reminder.note)
        except RollcallError as error:
            lease.enter("refused", error, logs=False)
            self._reminder.note(lease, error)
            self._drop(lease)
            return
        self._reminder.forget(lease)
        self._expect(lease.due_at)
        await self._report_again(lease)

    def _start(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Does work in the background."""
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._finished)
        return task

    def _finished(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            log.error("a bug in rollcall_client", exc_info=error)
