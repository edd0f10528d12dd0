"""Keeps an instance registered: `agent.py ID SERVICE URL TTL_MS`. The environment names the nodes."""

import logging
import signal
import sys

from rollcall_client import Client

logging.basicConfig(format="%(asctime)s %(message)s")
logging.getLogger("rollcall_client").setLevel(logging.DEBUG)
instance, service, url, ttl_ms = sys.argv[1:]
ttl = int(ttl_ms) / 1000
# A call that waits gives up during an outage, and its registration may still be applied.
with Client() as client, client.register(service, url, id=instance, ttl=ttl, visibility="internal", wait=False) as me:
    while me.wait(timeout=0.1) == "waiting":
        pass
    print("registered", instance, flush=True)
    signal.pause()
