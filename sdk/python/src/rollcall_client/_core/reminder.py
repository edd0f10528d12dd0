"""Tells the log of instances that are not registered although the program has gone on as if they were."""

import asyncio
import logging
from collections.abc import Callable, Collection

from ..errors import LimitError, RollcallError
from .answers import is_refusal
from .lease import Lease

log = logging.getLogger("rollcall_client")

REMIND_EVERY = 60.0
"""In seconds. A single line would be lost among those of the program's start."""

RATE_LIMIT_WAIT_MAX = 5.0
"""In seconds. A rate limit ends sooner, while a node with a full quota asks the client to wait for a minute."""

LINES_MAX = 10
"""A program may register thousands of instances, which then all fail for the same reason."""


class Reminder:
    """Belongs to the client's loop."""

    def __init__(self, kept: Collection[Lease], on_ended: Callable[[], None]) -> None:
        self._kept = kept
        self._on_ended = on_ended
        self._causes: dict[Lease, RollcallError] = {}
        self._timer: asyncio.TimerHandle | None = None

    @property
    def is_needed(self) -> bool:
        """Whether there may be something to remind of."""
        return bool(self._causes)

    def note(self, lease: Lease, error: RollcallError) -> None:
        """A registration in the background has failed. An outage or a rate limit is logged only if it lasts."""
        before = self._causes.get(lease)
        self._causes[lease] = error
        is_news = _needs_operator(error) and (before is None or not _needs_operator(before))
        if is_news or lease.is_final:
            _tell(lease, error)
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(REMIND_EVERY, self._remind)

    def forget(self, lease: Lease) -> None:
        """The instance is registered, or the program no longer wants that."""
        if self._causes.pop(lease, None) is None or self._causes:
            return
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self._on_ended()

    def forget_all(self) -> None:
        """The program has closed the client."""
        for lease in tuple(self._causes):
            self.forget(lease)

    def _remind(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(REMIND_EVERY, self._remind)
        # The program may have answered a refusal by another registration.
        registered = {_place(lease) for lease in self._kept if lease.state == "held"}
        for lease in tuple(self._causes):
            if lease.is_final and _place(lease) in registered:
                self.forget(lease)
        for lease, error in tuple(self._causes.items())[:LINES_MAX]:
            _tell(lease, error)
        if len(self._causes) > LINES_MAX:
            log.error("%d more instances are not registered", len(self._causes) - LINES_MAX)


def _needs_operator(error: RollcallError) -> bool:
    is_rate_limit = isinstance(error, LimitError) and (error.retry_after or 0) <= RATE_LIMIT_WAIT_MAX
    return is_refusal(error) and not is_rate_limit


def _place(lease: Lease) -> tuple[str, str]:
    return lease.document["name"], lease.document["url"]


def _tell(lease: Lease, error: RollcallError) -> None:
    if lease.is_final:
        log.error("%s is refused, so no caller finds it, and the SDK does not try again: %s", lease.id, error)
    else:
        log.error("%s is not registered, so no caller finds it; the SDK keeps trying: %s", lease.id, error)
