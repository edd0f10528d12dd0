"""Keeps an instance registered: `agent.py ID SERVICE URL TTL_MS`. The environment names the nodes."""

import signal
import sys

from rollcall_client import Client

instance, service, url, ttl_ms = sys.argv[1:]
with Client() as client, client.register(service, url, id=instance, ttl=int(ttl_ms) / 1000, visibility="internal"):
    signal.pause()
