"""Keeps a directory by name and one by task open, and prints what becomes of a call through each."""

import time

import httpx2
from rollcall_client import Client

CALL = {
    "jsonrpc": "2.0",
    "id": 1,
    "method": "tools/call",
    "params": {"name": "translate", "arguments": {"word": "hello"}},
}

client = Client()
directories = {"name": client.directory(name="translator"), "task": client.directory(task="translate a word")}
accept = {"accept": "application/json, text/event-stream"}
transports = {kind: directory.transport(host="agent") for kind, directory in directories.items()}
callers = {kind: httpx2.Client(transport=transport, headers=accept) for kind, transport in transports.items()}
while True:
    for kind, http in callers.items():
        try:
            text = http.post("http://agent", json=CALL).text
            print(kind, "ok" if "bonjour" in text else f"failed: {text}")
        except httpx2.HTTPError as error:
            print(kind, f"failed: {error!r}; the directory's error is {directories[kind].error}")
    time.sleep(0.2)
