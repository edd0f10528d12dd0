"""Runs in a pod of each machine, and writes a line for each call, lookup, DNS query and write that it tries."""

import json
import os
import socket
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from urllib.request import Request, urlopen

from rollcall_client import Client

API = "http://rollcall-api:7900/api"
PAUSE_S = 0.4
TIMEOUT_S = 5


def fetch(url: str, body: object = None) -> bytes:
    """Makes one attempt, on a new connection."""
    data = None if body is None else json.dumps(body).encode()
    with urlopen(Request(url, data, {"content-type": "application/json"}), timeout=TIMEOUT_S) as response:
        return bytes(response.read())


def repeat(kind: str, attempt: Callable[[], object], log: Path) -> None:
    """Never returns."""
    while True:
        began, error = time.time(), None
        try:
            attempt()
        except Exception as failure:
            error = repr(failure)
        with log.open("a") as lines:
            lines.write(json.dumps({"kind": kind, "began": began, "ended": time.time(), "error": error}) + "\n")
        time.sleep(PAUSE_S)


def main(directory: Path) -> None:
    """Keeps an instance registered meanwhile."""
    machine, client = os.environ["MACHINE"], Client()
    client.register("prober", client.own_url(80), id=f"prober-{machine}", ttl=10, wait=False)
    written = {"id": f"written-{machine}", "name": "written", "url": "http://a", "ttl_ms": 3_600_000}
    attempts: dict[str, Callable[[], object]] = {
        "lookup": lambda: fetch(f"{API}/services?name=prober&consistency=linearizable"),
        "write": lambda: fetch(f"{API}/services/register", written | {"metadata": {"at": time.time()}}),
        "write by the SDK": lambda: client.register_once("written", "http://a", id=f"by-sdk-{machine}", ttl=3600),
        "dns": lambda: socket.getaddrinfo("prober.service.rollcall.internal.", 80, socket.AF_INET),
        "call web": lambda: fetch(client.pick(name="web", strategy="weighted").url),
        "call translator": lambda: fetch(client.pick(name="translator", strategy="weighted").url + "/openapi.json"),
    }
    for kind, attempt in attempts.items():
        threading.Thread(target=repeat, args=(kind, attempt, directory / f"{machine}.jsonl"), daemon=True).start()
    threading.Event().wait()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
