"""Tells a crash from a stop by the exception that ends a program (rule 20)."""

import asyncio
import sys
from collections.abc import Sequence
from typing import Any

MARK = "rollcall-crashed"
"""The key of the metadata that says how the program has failed. An empty text counts as none."""

SIGNAL_CODES = (130, 143)
"""The exit codes after SIGINT and SIGTERM."""


def reason(error: BaseException | None) -> str | None:
    """Returns None for a stop. It never has the exception's message, which can contain secrets."""
    if error is None or isinstance(error, asyncio.CancelledError | GeneratorExit) or _follows_signal(error):
        return None
    if isinstance(error, SystemExit):
        # Python prints any other value, and exits with 1.
        code = error.code if isinstance(error.code, int | None) else 1
        return f"exit code {code:d}" if code else None
    if issubclass(type(error), BaseExceptionGroup):
        members: Sequence[BaseException] = getattr(error, "exceptions", ())
        return next(filter(None, map(reason, members)), None)
    return type(error).__name__


def _follows_signal(error: BaseException | None) -> bool:
    """A failure while the program cleans up after a signal belongs to the stop."""
    seen: set[int] = set()
    while error is not None and id(error) not in seen:
        if isinstance(error, KeyboardInterrupt) or (isinstance(error, SystemExit) and error.code in SIGNAL_CODES):
            return True
        seen.add(id(error))
        error = error.__context__
    return False


def uncaught() -> BaseException | None:
    """Returns the exception that ends the interpreter. Python keeps no `SystemExit`."""
    error: BaseException | None = getattr(sys, "last_exc", None)
    # Interactive shells and test runners also store exceptions there, and then go on.
    if error is None or error.__traceback__ is None or hasattr(sys, "ps1"):
        return None
    return None if error.__traceback__.tb_frame.f_back else error


def report(reason: str) -> dict[str, Any]:
    """Returns the values of the last heartbeat."""
    return {"status": "error", "metadata": {MARK: reason}}
