"""Lets a call try several instances."""

import asyncio
import logging
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from time import monotonic
from types import TracebackType
from typing import Self, TypeVar, get_args

from ..errors import NobodyFitsError
from ..service import Service
from .failures import is_broken, is_unreached, status_of, unavailable_status
from .mirror import Mirror
from .selection import Strategy, server_of

log = logging.getLogger("rollcall_client")

CONNECT_TIMEOUT = 2.0
"""How long an attempt may connect while another instance is left. TCP repeats a lost first packet after 1 s."""

R = TypeVar("R")

Errors = type[Exception] | tuple[type[Exception], ...]

Pick = Callable[[Sequence[Service]], Service]
"""Returns an instance besides those that were tried, or raises `NobodyFitsError`."""


def check_options(strategy: Strategy | None, attempts: int) -> None:
    """Checks what calls and transports have in common."""
    if attempts < 1:
        raise ValueError(f"attempts must be at least 1, not {attempts}")
    if strategy is not None and strategy not in get_args(Strategy):
        raise ValueError(f"strategy must be one of {', '.join(get_args(Strategy))}, not {strategy!r}")


class Attempts:
    """Yields itself for each attempt. As a context manager, it provides the instance, and decides about errors."""

    def __init__(self, mirror: Mirror, pick: Pick, count: int, retry_on: Errors = ()) -> None:
        self.may_have_arrived = False
        """Rules out another attempt, whatever the error says."""
        self.awaits_answer = True
        """Whether a cancellation counts as a hang. A timeout around the call looks like any other cancellation."""
        self.can_end_avoidance = True
        self.is_work = True
        """Whether it counts as an unanswered request. A stream of notifications does not."""
        self._mirror = mirror
        self._pick = pick
        self._count = count
        self._retry_on = retry_on
        self._tried: list[Service] = []
        self._offered: Sequence[Service] = ()
        self._hurried: Service | None = None
        """The first instance that got no connection within `CONNECT_TIMEOUT`."""
        self._begin()

    def __iter__(self) -> Iterator[Self]:
        while True:
            yield self

    def __enter__(self) -> Service:
        self.begin_work()
        return self.service

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool:
        self.end_work()
        if error is None:
            return False
        if not self._allows_another(error):
            self.may_have_arrived = True
            self.interrupted(error)
            return False
        self._avoid(type(error).__name__, is_unreachable=is_unreached(error))
        self._tried.append(self.service)
        if monotonic() - self._began >= CONNECT_TIMEOUT:
            # The program's own time for connecting is spent only once.
            self._hurried = (self._hurried or self.service) if self._is_bounded else None
        if len(self._tried) < self._count:
            with suppress(NobodyFitsError):
                self._begin()
                return True
        if self._hurried is None:
            return False
        # No other instance took the call, and this one may only be slow.
        self._begin(self._hurried)
        self._hurried, self._count = None, 0
        return True

    def begin_work(self) -> None:
        """The program waits for the instance from now on."""
        if self.is_work:
            self._mirror.balancer.begin(self, self.service)

    def end_work(self) -> None:
        """The program waits no longer."""
        self._mirror.balancer.end(self)

    def connect_timeout(self, given: float | None, fits: Callable[[Service], bool]) -> float | None:
        """Bounds the program's time for connecting while another server would get the call."""
        servers = set(map(server_of, (*self._tried, self.service)))
        self._is_bounded = (
            (given is None or given > CONNECT_TIMEOUT)
            and len(self._tried) + 1 < self._count
            and any(server_of(other) not in servers and fits(other) for other in self._offered)
        )
        return CONNECT_TIMEOUT if self._is_bounded else given

    def pick_again(self) -> None:
        """Lets a failure count that became known just before the first attempt."""
        self._begin()
        self.can_end_avoidance = False

    def answered(self, result: R) -> R:
        """Learns from the result of an attempt, and returns it."""
        self.may_have_arrived = True
        self._mirror.balancer.note_answer(self.service, status_of(result) >= 500 or status_of(result) == 429)
        if status := unavailable_status(result):
            self._avoid(f"status {status}")
        elif self.can_end_avoidance:
            self._mirror.avoidance.succeeded(self.service, self._offered, self._began)
        return result

    def interrupted(self, error: BaseException) -> None:
        """Learns from an error that goes to the program."""
        self.end_work()
        if isinstance(error, Exception):
            self._mirror.balancer.note_answer(self.service, is_error=True)
        if self.awaits_answer if isinstance(error, asyncio.CancelledError) else is_broken(error):
            self._avoid(type(error).__name__)

    def _begin(self, service: Service | None = None) -> None:
        self.service, self._is_bounded = service or self._pick(self._tried), False
        self._offered, self._began = self._mirror.views().offered, monotonic()

    def _allows_another(self, error: BaseException) -> bool:
        if self.may_have_arrived or not isinstance(error, Exception):
            return False
        return is_unreached(error) or isinstance(error, self._retry_on)

    def _avoid(self, reason: str, *, is_unreachable: bool = False) -> None:
        log.info("calls avoid the instance %s after %s", self.service.id, reason)
        self._mirror.avoidance.failed(self.service, self._offered, is_unreachable=is_unreachable)
