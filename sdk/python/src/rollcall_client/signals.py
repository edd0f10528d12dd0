"""Turns SIGTERM into an ordinary end of the program."""

import asyncio
import logging
import signal
import sys
import threading
from types import FrameType

from ._core.sigterm import DelayedSigterm
from ._core.stop import PAUSE, checked_pause

log = logging.getLogger("rollcall_client")


def stop_on_sigterm(pause: float = PAUSE) -> None:
    """Lets SIGTERM take all instances of this process out of service before it stops the program.

    The program goes on serving during `Registration.stop`. Then the present handler of SIGTERM gets the signal, or
    `SystemExit(143)` is raised if there is none. So call this after a web server has set its handler, such as in
    the lifespan. uvicorn may also start later. Under uvicorn, streamed calls may finish too.
    A second signal skips the pause, and ends the waiting for them.

    >>> stop_on_sigterm()
    """
    pause, handler = checked_pause(pause), signal.getsignal(signal.SIGTERM)
    if isinstance(handler, DelayedSigterm):
        handler = handler.handler
    if threading.current_thread() is not threading.main_thread():
        # Test clients run the lifespan in a thread, so this is no error.
        log.warning("stop_on_sigterm() works only in the main thread; call stop() of the registration instead")
    elif handler is None or _is_of_event_loop(handler):
        log.warning("stop_on_sigterm() cannot delay this server's signals; start the program by `rollcall run`")
    elif handler is not signal.SIG_IGN:
        DelayedSigterm.install(handler if callable(handler) else _exit, pause)


def _is_of_event_loop(handler: object) -> bool:
    """After `add_signal_handler`, a loop learns of the signal through a file, whichever handler Python has."""
    is_method = isinstance(getattr(handler, "__self__", None), asyncio.AbstractEventLoop)
    return is_method or getattr(handler, "__module__", None) == "asyncio.unix_events"


def exit_on_sigterm() -> None:
    """Lets SIGTERM raise `SystemExit(143)`, unless the program already handles it. Call it in the main thread.

    Without this, SIGTERM ends Python at once, and the instances stay registered until their leases expire. Web
    servers turn SIGTERM into a shutdown themselves.

    >>> exit_on_sigterm()
    """
    if signal.getsignal(signal.SIGTERM) is signal.SIG_DFL:
        signal.signal(signal.SIGTERM, _exit)


def _exit(number: int, _frame: FrameType | None) -> None:
    sys.exit(128 + number)
