"""Prints each second what a directory offers: `directory.py SERVICE`. The environment names the nodes."""

import json
import sys
import time

from rollcall_client import Client

with Client(timeout=60) as client, client.directory(name=sys.argv[1], status="active") as directory:
    while True:
        services = [{"url": service.url} for service in directory.services]
        is_stale = directory.staleness is not None
        print(json.dumps({"services": services, "stale": is_stale}), flush=True)
        time.sleep(1)
