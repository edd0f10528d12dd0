"""Calls a service through a directory until SIGTERM: `paced_calls.py SERVICE INTERVAL_MS TIMEOUT_MS`.

A call begins at each interval, also while earlier ones wait. Prints `ok` for each call, or `failed: ` and its error.
"""

import os
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import httpx2
from rollcall_client import Client

service = sys.argv[1]
interval, timeout = (int(ms) / 1000 for ms in sys.argv[2:])
signals: list[int] = []
signal.signal(signal.SIGTERM, lambda number, _frame: signals.append(number))


def call(http: httpx2.Client) -> None:
    """Makes one call, and prints its result."""
    try:
        http.post(f"http://{service}/", json={}).raise_for_status()
        line = "ok"
    except Exception as error:
        line = f"failed: {error!r}"
    # One system call, so that the lines of two threads do not mix.
    os.write(sys.stdout.fileno(), f"{line}\n".encode())


with (
    Client() as client,
    client.directory(name=service) as directory,
    httpx2.Client(transport=directory.transport(), timeout=timeout, trust_env=False) as http,
    ThreadPoolExecutor(max_workers=round(timeout / interval)) as threads,
):
    due = time.monotonic()
    while not signals:
        threads.submit(call, http)
        due = max(due + interval, time.monotonic())
        time.sleep(max(0, due - time.monotonic()))
