"""Notices that the web server of this process shuts down.

A server first closes its port, then waits for all requests, and only then ends the application. Neither ASGI nor WSGI
tells the application of the first step. But the handler of SIGTERM is a method of the server, whose attributes do.
Reading them leaves the program's signals alone, and works in any thread.
"""

import signal
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

from .stop import Stage


def _uvicorn(server: Any) -> bool:
    # After `--limit-max-requests`, it closes its ports without `should_exit`.
    return bool(server.should_exit) or any(not port.is_serving() for port in server.servers)


_IS_STOPPING: Mapping[str, Callable[[Any], bool]] = {
    "uvicorn.server.Server": _uvicorn,
    "gunicorn.workers.base.Worker": lambda worker: not worker.alive,
    # With `--preload`, the master has the registration.
    "gunicorn.arbiter.Arbiter": lambda master: bool(master.WORKERS) and not master.LISTENERS,
}


def _server() -> object:
    return getattr(signal.getsignal(signal.SIGTERM), "__self__", None)


def stage() -> Stage:
    """How far the web server of this process has shut down."""
    if not is_stopping():
        return Stage.SERVING
    server: Any = _server()
    with suppress(AttributeError):  # only uvicorn has `--timeout-lame-duck`
        if server.config.timeout_lame_duck and any(port.is_serving() for port in server.servers):
            return Stage.PAUSING
    return Stage.WITHDRAWN


def is_stopping() -> bool:
    """Whether this process runs a web server that has begun to shut down."""
    server = _server()
    for kind in type(server).__mro__:
        if ask := _IS_STOPPING.get(f"{kind.__module__}.{kind.__name__}"):
            with suppress(AttributeError):  # it is still starting
                return ask(server)
    return False
