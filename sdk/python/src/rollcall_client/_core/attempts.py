"""Lets a call try several instances."""

from collections.abc import Iterator
from types import TracebackType

from ..service import Service
from .mirror import Mirror
from .unreached import is_unreached

Errors = type[Exception] | tuple[type[Exception], ...]


class Attempts:
    """Yields itself for each attempt. As a context manager, it provides the instance, and decides about errors."""

    def __init__(self, mirror: Mirror, count: int, retry_on: Errors) -> None:
        if count < 1:
            raise ValueError(f"attempts must be at least 1, not {count}")
        self._mirror = mirror
        self._service = mirror.pick("least_recently_failed")
        self._left = count
        self._retry_on = retry_on
        self._tried: list[Service] = []

    def __iter__(self) -> Iterator["Attempts"]:
        while True:
            yield self

    def __enter__(self) -> Service:
        return self._service

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool:
        if error is None:
            self._mirror.report(self._service, failed=False)
            return False
        if not isinstance(error, Exception) or not (is_unreached(error) or isinstance(error, self._retry_on)):
            return False
        self._mirror.report(self._service, failed=True)
        self._tried.append(self._service)
        self._left -= 1
        other = self._mirror.pick_other(self._tried) if self._left else None
        if other is None:
            return False
        self._service = other
        return True
