"""Looks up host names, however long a name server takes."""

import socket
import threading
from concurrent.futures import Future
from typing import Any

Addresses = list[tuple[Any, ...]]
"""As `socket.getaddrinfo` returns them."""

LOOKUP_WAIT = 0.2
"""How long a connection waits for name servers if earlier addresses are known."""


def look_up(host: str, port: Any) -> Future[Addresses]:
    """Finds the TCP addresses of a host, in a thread of its own.

    When a program ends, Python waits for the threads of its executors, also if a dead name server blocks one. It does
    not wait for this thread.
    """
    found: Future[Addresses] = Future()
    # A caller that stops waiting cannot cancel it then, so the thread can always deliver the result.
    found.set_running_or_notify_cancel()

    def run() -> None:
        try:
            found.set_result(list(socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)))
        except Exception as error:
            found.set_exception(error)

    try:
        threading.Thread(target=run, name="rollcall-lookup", daemon=True).start()
    except RuntimeError:
        # At the interpreter's end, Python starts no more threads.
        run()
    return found
