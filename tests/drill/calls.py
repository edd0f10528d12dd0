"""Calls a service five times a second: `calls.py SERVICE`. Prints `ok` for each call, or the kind of its error."""

import sys
import time

import httpx2
from rollcall_client import Client

with Client(timeout=60) as client, client.directory(name=sys.argv[1]) as directory:
    while not directory.services:
        time.sleep(0.2)
    # The SDKs up to 0.3 have only `call`.
    transport = directory.transport() if hasattr(directory, "transport") else None
    with httpx2.Client(transport=transport, timeout=1, trust_env=False) as http:
        while True:
            try:
                response = (
                    http.post(f"http://{sys.argv[1]}/") if transport else directory.call(lambda it: http.post(it.url))
                )
                response.raise_for_status()
                print("ok", flush=True)
            except httpx2.HTTPError as error:
                print(type(error).__name__, flush=True)
            time.sleep(0.2)
