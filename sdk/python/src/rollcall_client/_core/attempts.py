"""Lets a call try several instances."""

import asyncio
import logging
from collections.abc import Callable, Iterator, Sequence
from time import monotonic
from types import TracebackType
from typing import Self, TypeVar, get_args

from ..errors import NobodyFitsError
from ..service import Service
from .failures import is_broken, is_unavailable, is_unreached
from .selection import Chooser, Strategy

log = logging.getLogger("rollcall_client")

R = TypeVar("R")

Errors = type[Exception] | tuple[type[Exception], ...]

Pick = Callable[[Sequence[Service]], Service]
"""Returns an instance besides those that were tried, or raises `NobodyFitsError`."""


def check_options(strategy: Strategy, attempts: int) -> None:
    """Checks what calls and transports have in common."""
    if attempts < 1:
        raise ValueError(f"attempts must be at least 1, not {attempts}")
    if strategy not in get_args(Strategy):
        raise ValueError(f"strategy must be one of {', '.join(get_args(Strategy))}, not {strategy!r}")


class Attempts:
    """Yields itself for each attempt. As a context manager, it provides the instance, and decides about errors."""

    def __init__(self, chooser: Chooser, pick: Pick, count: int, retry_on: Errors = ()) -> None:
        self.service = pick(())
        self.may_have_arrived = False
        """Rules out another attempt, whatever the error says."""
        self.awaits_answer = True
        """Whether a cancellation counts as a hang. A timeout around the call looks like any other cancellation."""
        self.can_end_avoidance = True
        self._chooser = chooser
        self._pick = pick
        self._count = count
        self._retry_on = retry_on
        self._tried: list[Service] = []
        self._began = monotonic()

    def __iter__(self) -> Iterator[Self]:
        while True:
            yield self

    def __enter__(self) -> Service:
        return self.service

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool:
        if error is None:
            return False
        if not self._allows_another(error):
            self.may_have_arrived = True
            self.interrupted(error)
            return False
        self._avoid(type(error).__name__)
        self._tried.append(self.service)
        if len(self._tried) >= self._count:
            return False
        try:
            self.service = self._pick(self._tried)
        except NobodyFitsError:
            return False
        return True

    def pick_again(self) -> None:
        """Lets a failure count that became known just before the first attempt."""
        self.service, self.can_end_avoidance = self._pick(()), False

    def answered(self, result: R) -> R:
        """Learns from the result of an attempt, and returns it."""
        self.may_have_arrived = True
        if is_unavailable(result):
            self._avoid("status 503")
        elif self.can_end_avoidance:
            self._chooser.succeeded(self.service, self._began)
        return result

    def interrupted(self, error: BaseException) -> None:
        """Learns from an error that goes to the program."""
        if self.awaits_answer if isinstance(error, asyncio.CancelledError) else is_broken(error):
            self._avoid(type(error).__name__)

    def _allows_another(self, error: BaseException) -> bool:
        if self.may_have_arrived or not isinstance(error, Exception):
            return False
        return is_unreached(error) or isinstance(error, self._retry_on)

    def _avoid(self, reason: str) -> None:
        log.info("calls avoid the instance %s after %s", self.service.id, reason)
        self._chooser.failed(self.service)
