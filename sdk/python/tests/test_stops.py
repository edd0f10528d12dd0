"""At SIGTERM, the recipes of docs/register.md serve until their callers have moved."""

import os
import secrets
import signal
import sys
from collections.abc import Generator, Iterator
from contextlib import contextmanager
from pathlib import Path

import httpx2
import pytest
from support.manual import example
from support.nodes import reserved_port
from support.program import Program, run_command
from support.until import DEADLINE, until

from rollcall_client import Client, stop_on_sigterm

TOOL_CALL = {"name": "translate", "arguments": {"word": "hello"}}
APPLICATION = 'def app(request, respond):\n    respond("200 OK", [])\n    return [b"bonjour"]\n'
LONG_PAUSE = "stop_on_sigterm(600)"

RECIPES = {
    "plain": ("me.wait()", "main.py", "main.py"),
    "mcp": ("MCPServer", "main.py", "main.py"),
    "gunicorn": ("when_ready", "gunicorn.conf.py", "-m gunicorn --workers 2 main:app"),
    "lame duck": ("FastAPI", "main.py", "-m uvicorn main:app --port 8080 --timeout-lame-duck 600"),
}
"""A text in the example, its file, and the arguments of Python."""


@pytest.fixture
def client(endpoints: list[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[Client]:
    monkeypatch.setenv("ROLLCALL_TENANT", f"t-{secrets.token_hex(4)}")
    monkeypatch.setenv("ROLLCALL_ENDPOINTS", ",".join(endpoints))
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    with Client() as found:
        yield found


@contextmanager
def stopping(recipe: str, call: str, client: Client) -> Generator[Program]:
    """Starts a recipe with another call of `stop_on_sigterm`, and sends it SIGTERM once it is offered."""
    text, file, arguments = RECIPES[recipe]
    with reserved_port() as port:
        code = example("sdk/python/docs/register.md", text, {"8080": str(port), "stop_on_sigterm()": call})
        Path("main.py").write_text(APPLICATION)
        Path(file).write_text(code.replace("0.0.0.0", "127.0.0.1"))
        command = [sys.executable, *arguments.replace("8080", str(port)).split()]
        with run_command(command, [os.environ["ROLLCALL_ENDPOINTS"]], {}) as program:
            offered = client.pick(wait=DEADLINE)
            assert offered.raw["lease"]["ttl_ms"] == 10_000
            # The program has got the answer to its registration by then.
            until("a heartbeat arrives", lambda: client.get(offered.id).raw["heartbeat"] > offered.raw["heartbeat"])
            program.signal(signal.SIGTERM)
            yield program


@pytest.mark.parametrize("recipe", ["mcp", "gunicorn"])
def test_server_serves_during_the_pause_and_a_second_signal_ends_it(recipe: str, client: Client) -> None:
    pytest.importorskip(recipe)
    with stopping(recipe, LONG_PAUSE, client) as program:
        (instance,) = until("it stops", lambda: client.find(status="degraded"))
        assert instance.metadata["rollcall-stopping"] == "true"
        body = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": TOOL_CALL}
        headers = {"Accept": "application/json, text/event-stream"}
        assert "bonjour" in httpx2.post(instance.url, json=body, headers=headers, timeout=DEADLINE).text
        program.signal(signal.SIGTERM)
        assert "Traceback" not in program.finish()[1]
    assert client.find(consistency="linearizable") == []


def test_gunicorn_offers_no_application_that_fails_to_load(client: Client) -> None:
    pytest.importorskip("gunicorn")
    changes = {"0.0.0.0:8080": "127.0.0.1:0", "stop_on_sigterm()": "print('it registers')"}
    Path("gunicorn.conf.py").write_text(example("sdk/python/docs/register.md", "when_ready", changes))
    Path("main.py").write_text("raise RuntimeError('a broken version')")
    command = [sys.executable, "-m", "gunicorn", "main:app"]
    with run_command(command, [os.environ["ROLLCALL_ENDPOINTS"]], {}) as program:
        _, output = program.finish()
    assert "a broken version" in output
    assert "it registers" not in output


def test_program_without_a_handler_exits_after_the_pause(client: Client) -> None:
    with stopping("plain", "stop_on_sigterm(0.5)", client) as program:
        assert program.finish()[0] == 143
    assert client.find(consistency="linearizable") == []


def test_held_sigterm_does_not_interrupt_the_cleanup_after_ctrl_c(client: Client) -> None:
    code = f"""
import time
from rollcall_client import Client, stop_on_sigterm
{LONG_PAUSE}
try:
    with Client() as client, client.register("plain", "http://10.0.0.7:8080") as me:
        client.register("has-its-answer", "http://10.0.0.7:8081")
        me.wait()
finally:
    time.sleep(0.5)
    print("has cleaned up")
"""
    with run_command([sys.executable, "-c", code], [os.environ["ROLLCALL_ENDPOINTS"]], {}) as program:
        client.pick(name="has-its-answer", wait=DEADLINE)
        program.signal(signal.SIGTERM)
        until("it stops", lambda: client.find(name="plain", status="degraded"))
        program.signal(signal.SIGINT)
        status, output = program.finish()
    assert (status, "has cleaned up" in output.splitlines()) == (-signal.SIGINT, True), output


def test_ctrl_c_ends_the_pause(client: Client) -> None:
    with stopping("plain", LONG_PAUSE, client) as program:
        until("it stops", lambda: client.find(status="degraded"))
        program.signal(signal.SIGINT)
        assert program.finish()[0] == -signal.SIGINT
    assert client.find(consistency="linearizable") == []


def test_lame_duck_of_uvicorn_is_a_pause_too(client: Client) -> None:
    pytest.importorskip("fastapi")
    with stopping("lame duck", "", client):
        (instance,) = until("it stops", lambda: client.find(status="degraded"))
        assert instance.metadata["rollcall-stopping"] == "true"


@pytest.mark.parametrize("pause", [-1, float("nan"), float("inf")])
def test_wrong_pause_is_refused_at_the_start(pause: float) -> None:
    with pytest.raises(ValueError, match="pause must be"):
        stop_on_sigterm(pause)
