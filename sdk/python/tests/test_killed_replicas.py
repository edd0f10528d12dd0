"""Real clients call three processes, of which one is killed. The registry goes on offering it."""

import ast
import asyncio
import os
import re
import signal
import socket
import sys
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import httpx2
import mcp
import pytest
import requests
from mcp.client.sse import sse_client
from mcp.client.streamable_http import streamable_http_client
from support.program import PROGRAMS, run_command
from support.until import until
from test_pages import CODE

from rollcall_client import Client, Directory, Service

Replicas = Callable[[str], Directory]


@pytest.fixture(scope="module")
def launch() -> Iterator[Callable[[str], list[list[str]]]]:
    ours, theirs = socket.socketpair()
    command = [sys.executable, str(PROGRAMS / "replicas.py"), str(theirs.fileno())]
    with ours, theirs, run_command(command, [], {}, [theirs.fileno()]) as program:

        def three(kind: str) -> list[list[str]]:
            ours.sendall(f"{kind}\n".encode())
            return [program.wait_for("replica ").split()[1:] for _ in range(3)]

        yield three


@pytest.fixture
def client(endpoints: list[str], monkeypatch: pytest.MonkeyPatch) -> Iterator[Client]:
    monkeypatch.setenv("ROLLCALL_ENDPOINTS", ",".join(endpoints))
    monkeypatch.setenv("ROLLCALL_TENANT", f"t-{os.urandom(4).hex()}")
    # Otherwise a2a-sdk warns that its default is deprecated.
    monkeypatch.setenv("OTEL_INSTRUMENTATION_A2A_SDK_ENABLED", "false")
    with Client() as opened:
        yield opened


@pytest.fixture
def replicas(launch: Callable[[str], list[list[str]]], client: Client) -> Replicas:
    def start(kind: str) -> Directory:
        skills = [{"capability_name": "translate", "description": "Translates a word"}]
        if kind == "a2a":
            skills.append({"capability_name": "plan", "description": "Plans a trip"})
        for pid, url in launch(kind):
            client.register_once(
                "translator", url, id=pid, type="agent" if kind == "a2a" else "tool", capabilities=skills, ttl=600
            )
        return client.directory(task="translate a word")

    return start


def kill(pid: str) -> None:
    os.kill(int(pid), signal.SIGKILL)
    wait_for_end(pid)


def wait_for_end(pid: str) -> None:
    """A dying process closes its sockets one by one, so it can still take a call that it never answers."""
    until("its connections are closed", lambda: not Path("/proc", pid).exists())


def pid_in(answer: object) -> str:
    return str(re.findall(r"pid (\d+)", str(answer))[0])


class Calls(list[str]):
    """Kills a replica after 10 calls, and expects 100 more."""

    COUNT = 110

    def note(self, answer: object) -> None:
        self.append(pid_in(answer))
        if len(self) == 10:
            kill(self[-1])

    def check(self) -> None:
        assert (len(self), len(set(self[:10])), len(set(self[10:]))) == (self.COUNT, 3, 2)


@pytest.mark.parametrize("library", ["httpx2", "requests"])
def test_all_http_calls_succeed(replicas: Replicas, library: str) -> None:
    directory, calls = replicas("a2a"), Calls()
    message = {"messageId": "1", "role": "ROLE_USER", "parts": [{"text": "hello"}]}
    body: Any = {"jsonrpc": "2.0", "id": 1, "method": "SendMessage", "params": {"message": message}}
    with requests.Session() as session, httpx2.Client(transport=directory.transport()) as http:
        session.mount("http://agent/", directory.adapter())
        caller = http if library == "httpx2" else session
        for _ in range(Calls.COUNT):
            calls.note(caller.post("http://agent", json=body, headers={"A2A-Version": "1.0"}, timeout=60).text)
    calls.check()


def run_recipe(name: str) -> None:
    """Repeats its last line."""
    calls, code = Calls(), CODE[name].replace("print(", f"for _ in range({Calls.COUNT}): print(")
    asyncio.run(eval(compile(code, name, "exec", flags=ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), {"print": calls.note}))
    calls.check()


@pytest.mark.parametrize(("recipe", "kind"), [("agents-1", "stateless"), ("agents-2", "a2a")])
def test_all_calls_of_a_recipe_succeed(replicas: Replicas, recipe: str, kind: str) -> None:
    replicas(kind)
    run_recipe(recipe)


def run_with_recipe(
    name: str, program: Callable[[dict[str, Any]], Awaitable[None]], old: str = "", new: str = ""
) -> None:
    """Runs the program in place of the recipe's last line. It gets the recipe's names."""
    scope: dict[str, Any] = {"program": program}
    code = re.sub(r"print\(.*", "await program(globals())", CODE[name].replace(old, new))
    asyncio.run(eval(compile(code, name, "exec", flags=ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), scope))


@pytest.mark.parametrize("kind", ["stateless", "stateful"])
def test_mcp_recipe_outlives_a_call_whose_replica_dies(replicas: Replicas, kind: str, tmp_path: Path) -> None:
    replicas(kind)
    note = tmp_path / "pid"

    async def program(names: dict[str, Any]) -> None:
        with pytest.raises(mcp.MCPError):
            await names["tools"].call_tool("translate", {"word": f"die {note}"})
        wait_for_end(note.read_text().split()[0])
        later = {pid_in(await names["tools"].call_tool("translate", {"word": "a"})) for _ in range(4)}
        assert len(note.read_text().split()) == 1, "the call was repeated"
        assert len(later) == (1 if kind == "stateful" else 2)

    mode = "legacy" if kind == "stateful" else "auto"
    run_with_recipe("agents-1", program, "http_client=http)", f"http_client=http), mode='{mode}'")


def test_a2a_recipe_keeps_each_conversation_at_its_replica(replicas: Replicas) -> None:
    replicas("a2a")

    async def program(names: dict[str, Any]) -> None:
        request, answers = names["request"], set[tuple[int, str]]()
        for conversation in [*range(3)] + [*range(3)][::-1] * 2:
            request.message.context_id = str(conversation)
            answers.add((conversation, pid_in([each async for each in names["planner"].send_message(request)])))
        assert len(answers) == 3
        assert len({pid for _, pid in answers}) > 1

    run_with_recipe("agents-2", program)


@pytest.mark.parametrize("kind", ["stateful", "sse"])
def test_mcp_session_stays_with_its_instance(replicas: Replicas, kind: str) -> None:
    directory = replicas(kind)

    def connect(*_: Any, **options: Any) -> httpx2.AsyncClient:
        return httpx2.AsyncClient(transport=directory.transport(), **{**options, "timeout": 60})

    async def session() -> str:
        async with connect() as http:
            streams = (
                sse_client("http://agent", httpx_client_factory=connect)
                if kind == "sse"
                else streamable_http_client("http://agent", http_client=http)
            )
            async with mcp.Client(streams, mode="legacy") as tools:
                (pid,) = {pid_in(await tools.call_tool("translate", {"word": "a"})) for _ in range(4)}
        return pid

    first = asyncio.run(session())
    assert len({directory.pick().id for _ in range(3)}) == 3, "the end of a session is no failure"
    kill(first)
    assert len({asyncio.run(session()) for _ in range(4)}) == 2


@pytest.mark.parametrize(("kind", "mode"), [("stateless", "auto"), ("stateless", "legacy"), ("stateful", "legacy")])
def test_instance_is_avoided_after_a_timeout_of_mcp(replicas: Replicas, kind: str, mode: str) -> None:
    directory = replicas(kind)

    async def program() -> None:
        http = httpx2.AsyncClient(transport=directory.transport(), timeout=60)
        async with http, mcp.Client(streamable_http_client("http://agent", http_client=http), mode=mode) as tools:
            with pytest.raises(mcp.MCPError):
                await tools.call_tool("translate", {"word": "hang"}, read_timeout_seconds=0.5)
            await tools.list_tools()
            assert len({directory.pick().id for _ in range(6)}) == 2

    asyncio.run(program())
    assert len({directory.pick().id for _ in range(6)}) == 2


def test_call_knows_the_errors_of_mcp(replicas: Replicas) -> None:
    directory = replicas("stateless")
    kill(directory.pick().id)

    async def translate(server: Service) -> str:
        async with mcp.Client(server.url) as tools:
            return pid_in(await tools.call_tool("translate", {"word": "a"}))

    assert len({directory.call(lambda server: asyncio.run(translate(server))) for _ in range(10)}) == 2


@pytest.mark.parametrize("refused", ["initialize", "tools/call", "tools/list", "requestState"])
def test_call_runs_an_mcp_tool_once(replicas: Replicas, refused: str) -> None:
    directory, asked = replicas("stateless"), list[str]()

    async def die(request: httpx2.Request) -> None:
        if len(asked) == 1 and refused.encode() in await request.aread():
            kill(asked[0])

    async def translate(server: Service) -> None:
        asked.append(server.id)
        http = httpx2.AsyncClient(event_hooks={"request": [die]}, headers={"Connection": "close"}, timeout=60)
        async with http, mcp.Client(streamable_http_client(server.url, http_client=http), mode="legacy") as tools:
            await tools.call_tool(
                "translate", {"word": "a"}, request_state="1" if refused == "requestState" else None
            )

    may_have_run = refused in ("tools/list", "requestState")
    with pytest.raises(ExceptionGroup) if may_have_run else ExitStack():
        directory.call(lambda server: asyncio.run(translate(server)))
    assert len(asked) == (1 if may_have_run else 2)
    assert asked[0] not in {directory.pick().id for _ in range(3)}


def test_url_of_a_card_outlives_its_replica(replicas: Replicas, client: Client) -> None:
    replicas("a2a")
    calls, scope = Calls(), dict[str, Any]()

    def note(answer: object) -> None:
        calls.note(answer)
        if len(calls) == 10:
            client.deregister(calls[-1])
            until("it is gone", lambda: not scope["agents"].get(calls[-1]))

    scope["print"] = note
    code = CODE["agents-2"].replace("print(", "for _ in range(20): print(")
    asyncio.run(eval(compile(code, "recipe", "exec", flags=ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), scope))
    assert (len(calls), len(set(calls[:10])), len(set(calls[10:]))) == (20, 3, 2)
