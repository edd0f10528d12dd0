"""The handle of a registration that the SDK keeps alive."""

from collections.abc import Mapping
from typing import Any, Unpack

from . import arguments
from ._core import described, fork
from ._core.closing import AsyncClosing, Block, Closing
from ._core.core import Core
from ._core.lease import Lease, LeaseState
from ._core.stop import PAUSE, checked_pause
from .arguments import Fields
from .errors import RollcallError
from .service import Service, Status


class _Base(Block):
    """What both kinds of registration show. Reading it never waits."""

    def __init__(self, core: Core, lease: Lease) -> None:
        self._core = core
        self._kept = lease
        core.belong_to(self)

    @property
    def _lease(self) -> Lease:
        fork.notice()
        return self._kept

    @property
    def id(self) -> str:
        """The id of the instance."""
        return self._lease.id

    @property
    def state(self) -> LeaseState:
        """Whether the instance is registered now."""
        return self._lease.state

    @property
    def error(self) -> RollcallError | None:
        """Why the state is not `held`. None if it is, or if the program closed the registration."""
        return self._lease.error

    @property
    def service(self) -> Service | None:
        """The instance as a node last registered it. None before the first time."""
        return self._lease.service

    @property
    def _needs_closing(self) -> bool:
        # The log reminds of a refusal until the program closes the registration.
        return not self._lease.is_final or (self.state == "refused" and not self._core.is_closed)

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.id!r} {self.state}>"

    def _ends_by(self, error: BaseException | None) -> None:
        self._core.note_end(error, self._lease)

    def _report(self, status: Status | None, metadata: Mapping[str, Any] | None) -> dict[str, Any]:
        self._check_open()
        values = {"status": status, "metadata": metadata}
        return arguments.copy({name: value for name, value in values.items() if value is not None})

    def _change(self, fields: Fields) -> dict[str, Any]:
        self._check_open()
        if "id" in fields:
            raise TypeError("change() cannot change the id: register another instance")
        if "checks" in fields and fields["checks"] is None:
            # Without the member, the nodes would keep the checks.
            fields["checks"] = []
        members = arguments.copy(arguments.registration("change", fields))
        described.check({**self._lease.document, **members}, self._core.registrar.signs)
        return members

    def _check_open(self) -> None:
        if self._lease.is_final:
            raise self._lease.error or RuntimeError(f"the registration of {self.id} is closed")


class Registration(_Base, Closing):
    """An instance that stays registered until `close`, or until the `with` block ends.

    >>> with client.register("translator", "http://10.0.0.7:8080", capabilities=["translate"]) as me:
    ...     me.report(status="degraded", metadata={"load": 0.7})
    ...     me.state
    'held'
    """

    def report(self, *, status: Status | None = None, metadata: Mapping[str, Any] | None = None) -> None:
        """Reports the instance's status, and adds metadata to the registered ones.

        If no node answers, the SDK reports the values as soon as one does. The same happens after the lease was lost.

        >>> me.report(metadata={"load": 0.2})
        """
        self._core.wait(self._core.leases.report(self._lease, self._report(status, metadata)))

    def change(self, **fields: Unpack[Fields]) -> None:
        """Registers the instance with other fields. The others stay, and None removes one.

        If no node answers, the SDK changes the registration as soon as one does.

        >>> me.change(capabilities=["translate", "summarize"])
        """
        self._core.wait(self._core.leases.change(self._lease, self._change(fields)))

    def wait(self, timeout: float | None = None) -> LeaseState:
        """Waits until the state is final, or until the timeout. Returns the state.

        >>> me.wait(timeout=0.01)
        'held'
        """
        return self.state if self._lease.is_final else self._core.wait(self._lease.wait(timeout))

    def stop(self, pause: float = PAUSE) -> None:
        """Takes the instance out of service without failed calls. Keep serving until this returns.

        The instance reports `degraded`, marked as stopping, so callers prefer other instances and no alert is raised.
        After `pause` seconds it reports `maintenance`, until `close`. By default this takes less than 7 s, also if
        no node answers. `stop_on_sigterm` calls it for you.

        >>> me.stop(pause=0)
        >>> client.get(me.id).status
        'maintenance'
        """
        if not self._lease.is_final:
            self._core.wait(self._core.leases.stop(checked_pause(pause), self._lease))

    def close(self) -> None:
        """Deregisters the instance.

        >>> me.close()
        >>> me.state
        'closed'
        """
        if self._needs_closing:
            self._core.wait(self._core.leases.close(self._lease))


class AsyncRegistration(_Base, AsyncClosing):
    """An instance that stays registered until `close`, or until the `async with` block ends."""

    async def report(self, *, status: Status | None = None, metadata: Mapping[str, Any] | None = None) -> None:
        """Does as `Registration.report`: `await me.report(status="degraded")`."""
        await self._core.join(self._core.leases.report(self._lease, self._report(status, metadata)))

    async def change(self, **fields: Unpack[Fields]) -> None:
        """Does as `Registration.change`: `await me.change(capabilities=["translate"])`."""
        await self._core.join(self._core.leases.change(self._lease, self._change(fields)))

    async def wait(self, timeout: float | None = None) -> LeaseState:
        """Does as `Registration.wait`: `state = await me.wait()`."""
        return self.state if self._lease.is_final else await self._core.join(self._lease.wait(timeout))

    async def stop(self, pause: float = PAUSE) -> None:
        """Does as `Registration.stop`: `await me.stop()`."""
        if not self._lease.is_final:
            await self._core.join(self._core.leases.stop(checked_pause(pause), self._lease))

    async def close(self) -> None:
        """Deregisters the instance."""
        if self._needs_closing:
            await self._core.join(self._core.leases.close(self._lease))
