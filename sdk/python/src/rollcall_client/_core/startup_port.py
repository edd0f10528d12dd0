"""Shows a platform that callers can find this program, by a TCP port that opens then (rule 25)."""

import asyncio
import errno
import logging
import socket
from time import monotonic

from ..errors import NotAllowedError, RollcallError
from . import calls
from .lease import Lease
from .nodes import Nodes

log = logging.getLogger("rollcall_client")

PAUSE_MIN = 0.25
PAUSE_MAX = 5.0
"""The pause between two questions grows with the wait, so that instances that never start cost the nodes little."""

LISTEN_PAUSE = 1.0


class StartupPort:
    """Belongs to the client's loop. Of the client's instances, the oldest has the port."""

    def __init__(self, nodes: Nodes, address: tuple[str, int]) -> None:
        self._nodes = nodes
        self._address = address
        self._turn = asyncio.Lock()
        self._listener: socket.socket | None = None

    def leave_to_parent(self) -> None:
        """In a forked child, whose copy would keep the port open after the parent's end."""
        if self._listener is not None:
            self._listener.close()

    async def follow(self, lease: Lease) -> None:
        """Opens the port once the instance is active, and until its registration ends."""
        async with self._turn:
            await self._until_active(lease)
            has_said = False
            while not lease.is_final:
                try:
                    await self._accept(lease)
                except OSError as error:
                    # The workers of one server share their variables, so another one may have the port.
                    level = logging.INFO if error.errno == errno.EADDRINUSE else logging.WARNING
                    if not has_said:
                        log.log(level, "cannot open the startup port; the SDK keeps trying: %s", error)
                    has_said = True
                    await lease.wait(LISTEN_PAUSE)

    async def _until_active(self, lease: Lease) -> None:
        """Only the nodes know the status, because it includes their checks and the orders of operators."""
        began, has_said = monotonic(), False
        while not (lease.is_final or (lease.service and lease.service.status == "active")):
            await lease.wait(min(max((monotonic() - began) / 10, PAUSE_MIN), PAUSE_MAX))
            try:
                if lease.state == "held" and (await calls.get(self._nodes, lease.id, None)).status == "active":
                    return
            except RollcallError as error:
                if isinstance(error, NotAllowedError) and not has_said:
                    has_said = True
                    log.warning("cannot learn whether %s is active: %s", lease.id, error)

    async def _accept(self, lease: Lease) -> None:
        host, _ = self._address
        has_both = not host and socket.has_dualstack_ipv6()
        family = socket.AF_INET6 if has_both or ":" in host else socket.AF_INET
        self._listener = socket.create_server(self._address, family=family, dualstack_ipv6=has_both)
        server = await asyncio.start_server(lambda _, writer: writer.close(), sock=self._listener)
        try:
            await lease.ended.wait()
        finally:
            server.close()
