import time
from collections.abc import Callable

DEADLINE = 60.0
"""Longer than any condition takes, even on a busy machine."""

PAUSE_MIN, PAUSE_MAX = 0.01, 0.1
"""The pause between two looks doubles from the first value to the second, because many of them ask a node."""


def until[T](what: str, holds: Callable[[], T | bool | None]) -> T:
    """Waits for a condition, and returns what it returned. No other function of the tests sleeps."""
    end, pause = time.monotonic() + DEADLINE, PAUSE_MIN
    while True:
        if found := holds():
            return found  # type: ignore[return-value]
        assert time.monotonic() < end, f"not in time: {what}"
        time.sleep(pause)
        pause = min(2 * pause, PAUSE_MAX)
