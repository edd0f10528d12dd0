"""Holds SIGTERM back from its handler until the instances of this process are out of service."""

import os
import signal
import threading
from collections.abc import Callable
from concurrent.futures import Future, wait
from contextlib import suppress
from types import FrameType

from . import web_server
from .core import open_clients

Handler = Callable[[int, FrameType | None], object]


class DelayedSigterm:
    """A handler of SIGTERM that stands before another one.

    A handler interrupts the main thread, which may hold any lock, and must go on serving. So a thread stops the
    instances, and then sends the signal again.
    """

    def __init__(self, handler: Handler, pause: float) -> None:
        self.handler = handler
        self.__self__: object = getattr(handler, "__self__", None)
        """`web_server` finds the server by its handler, and so does sse-starlette."""
        self._pause = pause
        self._process = os.getpid()
        self._is_over = threading.Lock()
        """The first thread that ends takes it for good, so that the other handler gets one signal."""

    def __call__(self, number: int, frame: FrameType | None) -> None:
        # After Ctrl-C, uvicorn sends SIGTERM to workers that are already shutting down.
        if self._is_over.locked() or os.getpid() != self._process or web_server.is_stopping():
            self.handler(number, frame)
            return
        # A second signal skips the pause.
        pause, self._pause = self._pause, 0.0
        threading.Thread(target=self._stop, args=(pause,), name="rollcall-stop", daemon=True).start()

    def _stop(self, pause: float) -> None:
        stops: list[Future[None]] = []
        try:
            for client in open_clients():
                with suppress(RuntimeError):  # the program has just closed it
                    stops.append(client.start(client.leases.stop(pause)))
            wait(stops, pause + 1)
        finally:
            main = threading.main_thread()
            if self._is_over.acquire(blocking=False) and main.is_alive() and main.ident is not None:
                # Only a signal to the main thread interrupts a call that blocks it.
                signal.pthread_kill(main.ident, signal.SIGTERM)
