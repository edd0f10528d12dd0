"""A client of a control plane that the script `control-plane` has started."""

import http.client
import json
import socket
import subprocess
from contextlib import closing
from pathlib import Path
from typing import Any

SCRIPT = str(Path(__file__).with_name("control-plane"))

Json = dict[str, Any]


class CommandError(Exception):
    """A command failed. The message has its output."""


def run(*command: str) -> str:
    """Runs a command, which must succeed, and returns its output."""
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    if done.returncode:
        raise CommandError(f"{' '.join(command)}\n{done.stdout}{done.stderr}")
    return done.stdout


class Namespace:
    """A new namespace, which admits only pods of the strictest security standard."""

    def __init__(self, control_plane: str, name: str) -> None:
        self.name = name
        self._control_plane = control_plane
        self._socket = run(SCRIPT, control_plane, "directory").strip() + "/api.sock"
        self.run("kubectl", "create", "namespace", name)
        self.request("PATCH", "", {"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "restricted"}}})

    def run(self, program: str, *arguments: str) -> str:
        """Runs kubectl or helm."""
        return run(SCRIPT, self._control_plane, "run", program, "--namespace", self.name, *arguments)

    def request(self, method: str, path: str, body: Json | None = None, group: str = "api/v1") -> Json:
        """Calls the API, which is much cheaper than kubectl. The answer is empty if the object is gone."""
        with closing(http.client.HTTPConnection("localhost")) as connection:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.connect(self._socket)
            kind = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
            url = f"/{group}/namespaces/{self.name}/{path}".rstrip("/")
            connection.request(method, url, json.dumps(body) if body else None, {"Content-Type": kind})
            response = connection.getresponse()
            text = response.read()
        if response.status in (404, 409):
            return {}
        assert response.status < 300, f"{method} {url}: {text!r}"
        return dict(json.loads(text))

    def get(self, path: str, group: str = "api/v1") -> Json:
        """Reads an object or a list."""
        return self.request("GET", path, group=group)
