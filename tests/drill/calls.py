"""Calls a service five times a second: `calls.py SERVICE`. Prints `ok` for each call, or the kind of its error."""

import sys
import time

import httpx2
from rollcall_client import Client

with Client(timeout=60) as client, client.directory(name=sys.argv[1]) as directory:
    while not directory.services:
        time.sleep(0.2)
    with httpx2.Client(transport=directory.transport(), timeout=1, trust_env=False) as http:
        while True:
            try:
                http.post(f"http://{sys.argv[1]}/").raise_for_status()
                print("ok", flush=True)
            except httpx2.HTTPError as error:
                print(type(error).__name__, flush=True)
            time.sleep(0.2)
