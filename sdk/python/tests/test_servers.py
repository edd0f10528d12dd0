"""The SDK under real web servers: their forks, and their shutdown."""

import os
import re
import secrets
import signal
import socket
import sys
from collections.abc import Generator, Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path

import pytest
from support.program import PROGRAMS, Program, run_command
from support.until import DEADLINE, until

from rollcall_client import Client

# A uWSGI from elsewhere may embed another version of Python.
UWSGI = Path(sys.executable).with_name("uwsgi")

SLOW_ROUTE = """
from fastapi import Request, Response

@app.get("/slow")
async def slow(request: Request) -> Response:
    print("the request runs")
    await request.state.registry.pick(name="go", wait=600)
    return Response("done")
"""


@pytest.fixture
def client(endpoints: list[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[Client]:
    monkeypatch.setenv("ROLLCALL_TENANT", f"t-{secrets.token_hex(4)}")
    # uWSGI embeds its own interpreter, which needs the packages of this one.
    packages = [path for path in sys.path if path.endswith(("-packages", "src"))]
    monkeypatch.setenv("PYTHONPATH", os.pathsep.join([str(tmp_path), str(PROGRAMS), *packages]))
    monkeypatch.setenv("HOME", str(tmp_path))
    with Client(endpoints) as found:
        yield found


@contextmanager
def serve(line: str, endpoints: list[str]) -> Generator[tuple[Program, HTTPConnection]]:
    """Starts a server. It gets a port that is open already, so requests wait for its start."""
    with socket.create_server(("127.0.0.1", 0)) as port:
        command = line.format(fd=port.fileno()).split()
        if command[0] != "uwsgi":
            pytest.importorskip(command[0])
            command = [sys.executable, "-m", *command]
        elif UWSGI.exists():
            command[0] = str(UWSGI)
        else:
            pytest.skip("uWSGI is not installed")
        connection = HTTPConnection("127.0.0.1", port.getsockname()[1], timeout=DEADLINE)
        with run_command(command, endpoints, {}, [port.fileno()]) as program, closing(connection):
            port.close()
            yield program, connection


@pytest.mark.parametrize(
    "line",
    [
        "gunicorn --preload --bind fd://{fd} wsgi",
        "uwsgi --master --enable-threads --need-app --http-socket fd://{fd} --module wsgi",
    ],
    ids=["gunicorn", "uwsgi"],
)
def test_forked_worker_begins_with_present_data(line: str, endpoints: list[str], client: Client) -> None:
    client.register_once("back", "http://127.0.0.1:1", id="old", ttl=600)
    with serve(line, endpoints) as (program, connection):
        if "uwsgi" in line:
            program.wait_for("start uWSGI with --py-call-uwsgi-fork-hooks")
        connection.request("GET", "/")
        assert connection.getresponse().read() == b"done"
        client.deregister("old")
        client.register_once("back", "http://127.0.0.1:2", id="new", ttl=600)
        assert [service.id for service in client.find(name="back")] == ["new"]
        connection.request("GET", "/back")
        assert connection.getresponse().read() == b"new None new closed"


@pytest.mark.parametrize(
    "line",
    [
        "uvicorn --fd {fd} main:app",
        "gunicorn --graceful-timeout 600 --timeout 600 --bind fd://{fd} wsgi",
        "gunicorn --graceful-timeout 600 --timeout 600 --bind fd://{fd} --preload wsgi",
    ],
    ids=["uvicorn", "gunicorn", "gunicorn-preload"],
)
def test_server_that_finishes_its_requests_is_not_offered(
    line: str, endpoints: list[str], client: Client, tmp_path: Path
) -> None:
    page = (Path(__file__).parents[1] / "docs/register.md").read_text()
    (recipe,) = (code for code in re.findall(r"```python\n(.*?)```", page, flags=re.DOTALL) if "FastAPI" in code)
    (tmp_path / "main.py").write_text(recipe + SLOW_ROUTE)
    with serve(line, endpoints) as (program, connection):
        connection.request("GET", "/slow")
        program.wait_for("the request runs")
        offered = client.pick(wait=DEADLINE)
        program.signal(signal.SIGTERM)
        until("it is out of service", lambda: client.get(offered.id).status == "maintenance")
        client.register_once("go", "http://127.0.0.1:1")
        assert connection.getresponse().read() == b"done"
        program.finish()
    assert client.find(name=offered.name, consistency="linearizable") == []
