"""Lets the calls of a uvicorn server finish at a stop, and then ends its idle streams.

The libraries for MCP and A2A stream by sse-starlette, which ends every stream as soon as uvicorn gets the signal. So
the signal waits for the streamed calls that are open after the pause, and for the calls that MCP sessions begin
meanwhile. That also keeps the port open for the answers to a tool's questions. Only the other calls that begin
meanwhile need sse-starlette's own switch.
"""

import math
import sys
import threading
from collections.abc import Callable
from time import monotonic, sleep
from typing import Any

from .open_requests import OpenRequests

LOOK_EVERY = 0.05

LINGER = 1.0
"""How many seconds the port stays open after a streamed call. MCP's client then asks for the schema of the result."""

FASTMCP_TIMEOUT = 2
"""FastMCP gives uvicorn this `timeout_graceful_shutdown`, which would cut calls together with the idle streams."""


class Drain:
    """Runs in the thread of the stop. It reads the server's attributes, which any thread may do."""

    def __init__(self, server: Any) -> None:
        """Raises `AttributeError` for a server that is no uvicorn, or that has not loaded its application."""
        self._server = server
        if not isinstance(server.config.loaded_app, OpenRequests):
            server.config.loaded_app = OpenRequests(server.config.loaded_app)
        self._requests: OpenRequests = server.config.loaded_app

    def run(self, pass_signal_on: Callable[[], None], gives_up: threading.Event) -> None:
        """Gives the server its signal at the right time, and returns when it has no request left."""
        self._await_streamed_calls(gives_up)
        self._requests.first_calls = []
        app_status = _keep_streams_open()
        try:
            pass_signal_on()
            while not gives_up.is_set() and (self._is_listening() or self._has_calls()):
                sleep(LOOK_EVERY)
        finally:
            if app_status is not None:
                app_status.enable_automatic_graceful_drain = True
                app_status.should_exit = True
        while requests := self._requests.now():
            for request in requests:
                if request.is_idle_agent_stream:
                    request.end()
            sleep(LOOK_EVERY)

    def _await_streamed_calls(self, gives_up: threading.Event) -> None:
        """The program's own limit for a graceful shutdown includes this time."""
        began = monotonic()
        config = self._server.config
        limit = getattr(config, "timeout_graceful_shutdown", None)
        if limit is None or (limit == FASTMCP_TIMEOUT and "fastmcp" in sys.modules):
            limit = math.inf
        calls = list(self._requests.now())
        closes_at = began
        # Ctrl-C goes to the server directly.
        while not (gives_up.is_set() or self._server.should_exit):
            calls = self._requests.first_calls = self._requests.still_streaming(calls)
            if calls or any(request.is_session_call for request in self._requests.now()):
                closes_at = monotonic() + LINGER
            if monotonic() >= min(closes_at, began + limit):
                time_left = max(began + limit - monotonic(), LOOK_EVERY)
                config.timeout_graceful_shutdown = None if limit == math.inf else time_left
                return
            sleep(LOOK_EVERY)

    def _is_listening(self) -> bool:
        return any(port.is_serving() for port in getattr(self._server, "servers", ()))

    def _has_calls(self) -> bool:
        return any(request.is_call for request in self._requests.now())


def _keep_streams_open() -> Any:
    """Returns sse-starlette's `AppStatus`. None if it lacks the switch, or if the program ends its streams itself."""
    app_status: Any = getattr(sys.modules.get("sse_starlette.sse"), "AppStatus", None)
    if getattr(app_status, "enable_automatic_graceful_drain", None) is not True:
        return None
    app_status.enable_automatic_graceful_drain = False
    return app_status
