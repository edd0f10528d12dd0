"""A WSGI module that opens a directory and registers itself when a server loads it."""

import os
from collections.abc import Callable
from typing import Any

from rollcall_client import Client

client = Client(timeout=60)
directory = client.directory(name="back")
me = client.register("front", "http://127.0.0.1:1", ttl=600)


def application(request: dict[str, Any], respond: Callable[[str, list[tuple[str, str]]], object]) -> list[bytes]:
    if request["PATH_INFO"] == "/slow":
        os.write(1, b"the request runs\n")
        client.pick(name="go", wait=600)
    respond("200 OK", [])
    if request["PATH_INFO"] != "/back":
        return [b"done"]
    return [f"{directory.pick().id} {directory.error} {client.find(name='back')[0].id} {me.state}".encode()]
