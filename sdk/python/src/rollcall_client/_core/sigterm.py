"""Holds SIGTERM back from its handler until the instances of this process are out of service."""

import functools
import logging
import os
import signal
import threading
from collections.abc import Callable
from concurrent.futures import Future, wait
from contextlib import suppress
from importlib import import_module
from time import monotonic
from types import FrameType
from typing import Any, ClassVar

from . import web_server
from .core import open_clients
from .drain import Drain

Handler = Callable[[int, FrameType | None], object]

log = logging.getLogger("rollcall_client")

ECHO_WITHIN = 0.25
"""A signal to a process group arrives twice within these seconds if a parent, such as `uv run`, passes it on too."""

WORKER_ECHO_WITHIN = 3.0
"""The parent of uvicorn's workers looks at its signals only now and then."""


class DelayedSigterm:
    """A handler of SIGTERM that stands before another one.

    A handler interrupts the main thread, which may hold any lock, and must go on serving. So a thread stops the
    instances, lets the streamed calls finish, and then sends the signal again.
    """

    latest: ClassVar[DelayedSigterm | None] = None

    def __init__(self, handler: Handler, pause: float) -> None:
        self.handler = handler
        self.__self__: object = getattr(handler, "__self__", None)
        """`web_server` finds the server by its handler, and so does sse-starlette."""
        self.pause = pause
        self.process = os.getpid()
        self._drain: Drain | None = None
        self._echo_within = ECHO_WITHIN
        server: Any = self.__self__
        with suppress(AttributeError, TypeError):  # only uvicorn has these
            self._drain = Drain(server)
            self._echo_within = WORKER_ECHO_WITHIN if server.config.workers > 1 else ECHO_WITHIN
        self._first_signal_at: float | None = None
        self._gives_up = threading.Event()
        self._pause_is_over = threading.Lock()
        """The first thread that ends its pause takes it for good, so that the other handler gets one signal."""
        self._is_sent = False
        self.is_passed_on = False

    @classmethod
    def install(cls, handler: Handler, pause: float) -> None:
        """Delays the signals for this handler, and for that of a uvicorn server that starts later."""
        cls.latest = cls(handler.handler if isinstance(handler, DelayedSigterm) else handler, pause)
        signal.signal(signal.SIGTERM, cls.latest)
        _follow_uvicorn()

    @classmethod
    def install_before(cls, server: object) -> None:
        """Delays the signals of a server that has replaced the handler."""
        handler = signal.getsignal(signal.SIGTERM)
        is_main_thread = threading.current_thread() is threading.main_thread()
        if cls.latest and is_main_thread and callable(handler) and getattr(handler, "__self__", None) is server:
            # A forked worker gets its signal only after the pause of its master.
            cls.install(handler, cls.latest.pause if cls.latest.process == os.getpid() else 0.0)

    def __call__(self, number: int, frame: FrameType | None) -> None:
        is_first = self._first_signal_at is None
        is_own = self._is_sent and not self.is_passed_on
        if self._first_signal_at is None:
            self._first_signal_at = monotonic()
        elif not is_own and monotonic() > self._first_signal_at + self._echo_within:
            self._gives_up.set()
        # A server that has ended raises its signal again, for the handler that it had replaced.
        has_stopped = self._is_sent or (self.latest is not None and self.latest.is_passed_on)
        # After Ctrl-C, uvicorn sends SIGTERM to workers that are already shutting down.
        if has_stopped or os.getpid() != self.process or web_server.is_stopping():
            self.is_passed_on = True
            self.handler(number, frame)
            return
        # A second signal skips the pause.
        pause = self.pause if is_first else 0.0
        threading.Thread(target=self._stop, args=(pause,), name="rollcall-stop", daemon=True).start()

    def _stop(self, pause: float) -> None:
        stops: list[Future[None]] = []
        pause_ends_at = monotonic() + pause
        try:
            for client in open_clients():
                with suppress(RuntimeError):  # the program has just closed it
                    stops.append(client.start(client.leases.stop(pause)))
            ended, _ = wait(stops, pause + 1)
            # The program has closed a client, probably after Ctrl-C. A signal now would interrupt its cleanup.
            if any(stop.cancelled() or stop.exception() for stop in ended):
                self._gives_up.wait(pause_ends_at - monotonic())
        finally:
            if self._pause_is_over.acquire(blocking=False):
                self._finish_calls()

    def _finish_calls(self) -> None:
        try:
            if self._drain is not None:
                self._drain.run(self._send_again, self._gives_up)
        except Exception:
            # Whatever another version of a library does, the program must still stop.
            log.warning("the stop cannot wait for the streams of this server", exc_info=True)
        finally:
            self._send_again()

    def _send_again(self) -> None:
        main = threading.main_thread()
        if not self._is_sent and main.is_alive() and main.ident is not None:
            self._is_sent = True
            # Only a signal to the main thread interrupts a call that blocks it.
            signal.pthread_kill(main.ident, signal.SIGTERM)


def _follow_uvicorn() -> None:
    """Lets uvicorn's start delay its new handler. FastMCP runs the lifespan before it starts uvicorn."""
    try:
        # Many programs and libraries import it only when they start their server.
        server_class = import_module("uvicorn.server").Server
        startup = server_class.startup
    except ImportError, AttributeError:
        return
    if hasattr(startup, "delays_sigterm"):
        return

    @functools.wraps(startup)
    def delaying_startup(server: object, *arguments: Any, **keywords: Any) -> Any:
        DelayedSigterm.install_before(server)
        return startup(server, *arguments, **keywords)

    vars(delaying_startup)["delays_sigterm"] = True
    server_class.startup = delaying_startup
