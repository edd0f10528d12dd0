"""Registers itself, and waits. The first argument says how it ends, and the second is the TTL."""

import sys
import threading
from unittest import mock

from rollcall_client import Client, exit_on_sigterm

client = Client()
how = sys.argv[1]
if how == "sigterm":
    exit_on_sigterm()
if how == "leaked":
    client.register("plain", "http://10.0.0.7:8080", on_state=print)
    print("ready")
elif how == "interrupted":
    # As if SIGTERM came at the very moment at which a call begins.
    interruption = mock.patch("asyncio.run_coroutine_threadsafe", side_effect=SystemExit(143))
    with client, client.register("plain", "http://10.0.0.7:8080") as me, interruption:
        me.wait()
elif how == "hostname":
    # The first connection is made at the interpreter's end, when Python starts no threads.
    Client(token=lambda: "any").register("plain", "http://10.0.0.7:8080", wait=False)
elif how == "no-name-server":
    is_asked = threading.Event()

    def getaddrinfo(*_arguments: object, **_options: object) -> None:
        is_asked.set()
        threading.Event().wait()

    mock.patch("socket.getaddrinfo", getaddrinfo).start()
    client.register("plain", "http://10.0.0.7:8080", wait=False)
    is_asked.wait()
else:
    with client, client.register("plain", "http://10.0.0.7:8080", ttl=float(sys.argv[2]), on_state=print) as me:
        print("ready")
        me.wait()
