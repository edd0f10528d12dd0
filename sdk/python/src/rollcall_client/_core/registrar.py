"""Sends the requests that create, change and end one registration."""

import asyncio
import math
import random
from collections.abc import Callable, Mapping
from time import monotonic
from typing import Any

from ..errors import ConflictError, NotAllowedError, NotFoundError, RefusedError, RollcallError
from ..service import Service
from . import answers, calls
from .granting_cluster import GrantingCluster
from .lease import Lease
from .nodes import Nodes
from .signing import Signer, stamped

PAUSE_MIN = 0.05
PAUSE_MAX = 2.0


class Registrar:
    """Registers with and without signatures."""

    def __init__(self, nodes: Nodes, signer: Signer | None) -> None:
        self._nodes = nodes
        self._signer = signer

    @property
    def signs(self) -> bool:
        """Whether each registration and each removal needs a signature."""
        return self._signer is not None

    async def register(
        self, document: Mapping[str, Any], timeout: float | None, cluster: GrantingCluster | None = None
    ) -> tuple[Any, Mapping[str, Any]]:
        """Registers an instance once. Returns the answer, and the document that the node accepted."""
        if self._signer is None or "signature" in document:
            return await calls.register(self._nodes, document, timeout, cluster), document
        until = monotonic() + self._nodes.limit(timeout)
        try:
            return await calls.register(self._nodes, self._signer.registration(document), timeout, cluster), document
        except NotAllowedError as error:
            if error.code != "signature_replayed":
                raise
        # The owner withdrew this exact document. With the present time in it, it is another one.
        document = stamped(document)
        signed = self._signer.registration(document)
        return await calls.register(self._nodes, signed, calls.time_left(until), cluster), document

    async def register_once(self, document: Mapping[str, Any], timeout: float | None) -> Service:
        """Registers an instance without keeping its lease."""
        answer, _ = await self.register(document, timeout)
        return Service.from_raw(answer["service"])

    async def register_lease(
        self,
        lease: Lease,
        timeout: float,
        until: float = math.inf,
        on_missed: Callable[[Lease, RollcallError], None] | None = None,
    ) -> None:
        """Tries to register the instance until a node accepts it. Each attempt takes at most `timeout`.

        Raises a refusal that a repetition cannot change, and the last error if the next attempt would come too late.
        """
        pause = PAUSE_MIN
        while True:
            try:
                return await self.try_lease(lease, min(timeout, calls.time_left(until)))
            except RollcallError as error:
                if not (answers.is_transient(error) or self._awaits_expiry(lease, error)):
                    raise
                lease.missed(error)
                if on_missed is not None:
                    on_missed(lease, error)
                wait = max(pause * random.uniform(0.5, 1), answers.retry_after(error))
                if monotonic() + wait >= until:
                    raise
            await asyncio.sleep(wait)
            pause = min(pause * 2, PAUSE_MAX)

    def _awaits_expiry(self, lease: Lease, error: RollcallError) -> bool:
        """A new token may be another client's. The id is then forbidden to it until the old lease has expired."""
        is_forbidden = isinstance(error, NotAllowedError) and error.code == "forbidden"
        return is_forbidden and lease.service is not None and self._nodes.token.may_be_renewed

    async def try_lease(self, lease: Lease, timeout: float | None) -> None:
        """Registers the instance once, as the lease describes it now."""
        async with lease.request:
            sent_at, was_unknown = monotonic(), lease.outcome_unknown
            # This stays if the request is cancelled while it waits.
            lease.outcome_unknown = True
            cluster = GrantingCluster()
            try:
                answer, lease.document = await self.register(lease.document, timeout, cluster)
            except RollcallError as error:
                lease.outcome_unknown = was_unknown or answers.may_have_been_applied(error)
                raise
            lease.cluster = cluster
            lease.accepted(answer, sent_at)

    async def deregister(self, id: str, timeout: float | None) -> None:
        """Deregisters any instance."""
        until = monotonic() + self._nodes.limit(timeout)
        signature = None
        if self._signer is not None:
            # The signature must cover the latest registration, whichever node has it.
            request = calls.read_request(calls.service_path(id), consistency="linearizable")
            signature = self._signer.deregistration(answers.parse(await self._nodes.send(request, timeout)))
        await calls.deregister(self._nodes, id, None, signature, calls.time_left(until))

    async def withdraw(self, lease: Lease, until: float) -> None:
        """Deregisters the instance of a lease, also if it is unknown whether a node registered it."""
        if lease.outcome_unknown:
            # The same content again returns the lease of the registration that a node may have made.
            await self.try_lease(lease, calls.time_left(until))
        if lease.lease_id is None or lease.service is None:
            return
        signature = None if self._signer is None else self._signer.deregistration(lease.service.raw)
        try:
            if lease.crash:
                await self._report_crash(lease, lease.lease_id, until)
            left = calls.time_left(until)
            await calls.deregister(self._nodes, lease.id, lease.lease_id, signature, left, lease.cluster)
        except NotFoundError, ConflictError:
            # The instance has expired, or another program has registered it. Either way this registration is gone.
            # Another cluster keeps its instances, and the lease runs out where it was granted.
            return

    async def _report_crash(self, lease: Lease, lease_id: int, until: float) -> None:
        """Raises unless a node has the mark. A deregistration would look like a stop, while an expiry does not."""
        try:
            await calls.report(self._nodes, lease.cluster, lease.id, lease_id, lease.news, calls.time_left(until))
        except RefusedError as error:
            if not isinstance(error, NotFoundError | ConflictError):
                # Callers must learn of the crash even if a quota leaves no room for its mark.
                left = calls.time_left(until)
                await calls.report(self._nodes, lease.cluster, lease.id, lease_id, {"status": "error"}, left)
            raise
