"""A rolling deploy by docs/guides/deploy.md loses no call."""

import os
import shlex
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import pytest
from support.manual import example
from support.nodes import reserved_port, three_nodes
from support.program import PROGRAMS, Program, node_command, run_command
from support.traffic import traffic
from support.until import DEADLINE, until

from rollcall_client import Client
from rollcall_client._core.stop import PAUSE

GUIDE = "docs/guides/deploy.md"

Replica = Callable[[str, int, str, Path], list[str]]
"""Returns the command for a host, a port and a version. Replicas share a machine here, so each names its address."""


def by_rollcall_run(host: str, port: int, version: str, _home: Path) -> list[str]:
    changes = {
        "rollcall": shlex.quote(os.environ["ROLLCALL_BIN"]),
        "--port 8080": f"--url http://{host}:{port} --version {version} --capability count-words",
        "./web-server": shlex.join([sys.executable, str(PROGRAMS / "abrupt.py"), host, str(port), version]),
    }
    return shlex.split(example(GUIDE, "rollcall run", changes))


def by_fastapi(host: str, port: int, version: str, home: Path) -> list[str]:
    fields = f'"web", "http://{host}:{port}", version="{version}", capabilities=["count-words"]'
    recipe = example("sdk/python/docs/register.md", "FastAPI", {'"translator", client.own_url(8080)': fields})
    home.mkdir()
    (home / "main.py").write_text(f'{recipe}\napp.post("/")(lambda: "{version}")\n')
    flags = f"main:app --host {host} --port {port} --workers 2 --no-access-log".split()
    return [sys.executable, "-m", "uvicorn", *flags, "--app-dir", str(home)]


def by_typescript(host: str, port: int, version: str, _home: Path) -> list[str]:
    changes = {
        "process.argv[2]": str(port),
        "listen(port)": f'listen(port, "{host}")',
        "`Hello from port ${port}`": f"'\"{version}\"'",
        '"greeter"': f'"web", version: "{version}", capabilities: ["count-words"]',
        "await client.ownUrl(port)": f'"http://{host}:{port}"',
    }
    return node_command(example("sdk/typescript/README.md", "createServer", changes))


def wait_until_active(address: str, endpoints: list[str]) -> None:
    rollcall = shlex.join([os.environ["ROLLCALL_BIN"], "--endpoint", ",".join(endpoints)])
    script = example(GUIDE, "until rollcall", {"rollcall": rollcall, "10.0.0.7:8080": address})
    subprocess.run(["sh", "-c", script], check=True, timeout=DEADLINE)


def stop(replica: Program) -> None:
    replica.signal(signal.SIGTERM)
    replica.finish()


@pytest.mark.parametrize("replica", [by_rollcall_run, by_fastapi, by_typescript])
def test_deploy_loses_no_call(replica: Replica, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    if not {"ROLLCALL_BIN", "NODE_BIN"} <= os.environ.keys() or not shutil.which("nginx"):
        pytest.skip("it needs ROLLCALL_BIN, NODE_BIN and nginx")
    monkeypatch.delenv("ROLLCALL_FIXED_ENDPOINTS")
    with three_nodes(with_dns=True) as nodes, reserved_port() as port, ExitStack() as block:

        def start(host: str, version: str) -> Program:
            command = replica(host, port, version, tmp_path / f"{host}-{version}")
            program = block.enter_context(run_command(command, nodes.endpoints, {}))
            wait_until_active(f"{host}:{port}", nodes.endpoints)
            return program

        old = [start("127.0.1.1", "1.0.0"), start("127.0.1.2", "1.0.0")]
        client = block.enter_context(Client(nodes.endpoints))
        calls = block.enter_context(traffic(nodes, port, tmp_path))
        calls.wait_for("1.0.0")

        # The first replica restarts at its address, and the second gets a successor beside it.
        stop(old[0])
        new = [start("127.0.1.1", "1.0.1"), start("127.0.1.3", "1.0.1")]
        stop(old[1])
        calls.wait_for("1.0.1")
        assert calls.failures == []

        earliest_end = time.monotonic() + PAUSE
        for program in new:
            program.signal(signal.SIGTERM)
        until("all replicas stop", lambda: not client.find(status="active"))
        assert client.request("GET", "/api/alerts")["problems"] == []
        for program in new:
            program.finish()
        assert [failure for at, failure in calls.failures if at < earliest_end] == []
        assert client.find(consistency="linearizable") == []
