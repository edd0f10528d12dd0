"""Programs under real `rollcall run`, so that ids, addresses and changes are those that operators see."""

import os
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Health(BaseHTTPRequestHandler):
    server: Program

    def do_GET(self) -> None:
        self.send_response_only(self.server.status)
        self.send_header("Content-Length", "0")
        self.end_headers()


class Program(ThreadingHTTPServer):
    """The port of a program. Its health check gets `status`."""

    status = 200


class Fleet:
    def __init__(self, endpoint: str, token: str) -> None:
        self.rollcall = [os.environ["PROGRAM"], "--endpoint", endpoint, *(["--token", token] if token else [])]
        self.ports: dict[subprocess.Popen[bytes], Program] = {}
        self.unregistered: list[subprocess.Popen[bytes]] = []

    def command(self, *arguments: str) -> None:
        subprocess.run([*self.rollcall, *arguments], check=True)

    def run(self, tenant: str, name: str, zone: str, *flags: str, host: str = "127.0.0.1") -> subprocess.Popen[bytes]:
        """The program ends with this process, because it reads a pipe from it."""
        port = Program((host, 0), Health)
        threading.Thread(target=port.serve_forever, daemon=True).start()
        description = ["--name", name, "--zone", zone, "--url", f"http://{host}:{port.server_port}", *flags]
        command = [*self.rollcall, "--tenant", tenant, "run", *description, "--stop-pause", "0s", "--", "cat"]
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.ports[process] = port
        self.unregistered.append(process)
        return process

    def wait_until_registered(self) -> None:
        while self.unregistered:
            said = self.unregistered.pop().stdout
            assert said
            assert any(b"registered " in line for line in said), "the program has ended"

    def stop(self) -> None:
        for process in self.ports:
            process.terminate()
        for process in self.ports:
            process.wait()
