"""Runs the recipes of docs/register.md for MCP servers and A2A agents."""

import signal
import socket
import sys
from collections.abc import Generator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from rollcall_client import Client, Service

from .manual import recipe
from .nodes import reserved_port
from .program import Program, run_command
from .until import DEADLINE, until

MODULES = {
    "python-mcp": "mcp.server.mcpserver",
    "python-mcp-1": "mcp.server.fastmcp.server",
    "python-fastmcp": "fastmcp",
    "python-a2a": "a2a.server.routes",
}
"""What shows that the library of a recipe is installed."""


@dataclass(frozen=True)
class Agent:
    program: Program
    instance: Service
    client: Client

    def is_listening(self) -> bool:
        address = urlsplit(self.instance.url)
        with socket.socket() as probe:
            return probe.connect_ex((address.hostname, address.port)) == 0

    def stop(self) -> None:
        """Sends SIGTERM, and returns when the pause is over."""
        self.program.signal(signal.SIGTERM)
        until("the pause is over", lambda: not self.client.find(status=["active", "degraded"]))

    def ends_cleanly(self) -> None:
        status, output = self.program.finish()
        assert status in (-signal.SIGTERM, 143), output
        assert "Traceback" not in output
        assert "ERROR" not in output
        assert self.client.find(consistency="linearizable") == []


@contextmanager
def running(
    name: str, changes: Mapping[str, str], home: Path, endpoints: Sequence[str], tenant: str
) -> Generator[Agent]:
    """Starts a recipe with a short pause, and returns when it is registered and listens."""
    pytest.importorskip(MODULES[name])
    with reserved_port() as port, Client(endpoints, tenant=tenant) as client:
        code = recipe("sdk/python/docs/register.md", name, port)
        for old, new in changes.items():
            assert old in code, f"the recipe {name} has no {old!r}"
            code = code.replace(old, new)
        main = home / "main.py"
        main.write_text(code.replace("stop_on_sigterm()", "stop_on_sigterm(0.1)"))
        variables = {"ROLLCALL_TENANT": tenant, "FASTMCP_CHECK_FOR_UPDATES": "off"}
        with run_command([sys.executable, str(main)], endpoints, variables) as program:
            agent = Agent(program, client.pick(wait=DEADLINE), client)
            until("the server listens", agent.is_listening)
            yield agent
