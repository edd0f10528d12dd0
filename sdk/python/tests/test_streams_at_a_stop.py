"""With the recipes of docs/register.md, a call that has begun finishes at a stop, and no idle stream delays that."""

import asyncio
import json
import secrets
import signal
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import AsyncExitStack, ExitStack
from pathlib import Path
from typing import Any

import httpx2
import pytest
from support.agents import Agent, running
from support.until import DEADLINE, until

Start = Callable[[str, Mapping[str, str]], Agent]

# A step ends when the test has created its file. It then lasts longer than sse-starlette needs to notice a signal.
STEP = """
import asyncio, pathlib

async def slow_step(name):
    pathlib.Path(name + ".begun").touch()
    while not pathlib.Path(name).exists():
        await asyncio.sleep(0.02)
    await asyncio.sleep(0.8)
"""

TOOLS = f"""{STEP}
from mcp.server.mcpserver import Context
from pydantic import BaseModel
from sse_starlette import EventSourceResponse

class Answer(BaseModel):
    word: str

@server.tool()
async def slow(name: str) -> str:
    await slow_step(name)
    return "finished"

@server.tool()
async def ask(context: Context) -> str:
    await slow_step("ask")
    return (await context.elicit("Which word?", Answer)).data.word

@server.custom_route("/events", ["GET"])
async def events(request):
    async def steps():
        yield "begun"
        while True:
            await asyncio.sleep(0.1)
            yield "tick"
    return EventSourceResponse(steps())

server.run("""

WITH_TOOLS = {"server.run(": TOOLS}
WITH_SESSIONS = {**WITH_TOOLS, ", stateless_http=True": ""}
SLOW_TASK = {"class Planner": f"{STEP}\nclass Planner", "start_work()": 'start_work(); await slow_step("task")'}

STREAM = {"Accept": "application/json, text/event-stream"}
A2A = {"Accept": "text/event-stream", "A2A-Version": "1.0"}
MESSAGE = {"message": {"messageId": "1", "role": "ROLE_USER", "parts": [{"text": "Rome"}]}}


@pytest.fixture
def block() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def start(endpoints: list[str], block: ExitStack, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Start:
    monkeypatch.chdir(tmp_path)
    tenant = f"t-{secrets.token_hex(4)}"
    return lambda name, changes: block.enter_context(running(name, changes, tmp_path, endpoints, tenant))


def rpc(method: str, params: Mapping[str, Any]) -> dict[str, Any]:
    return {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}


def open_stream(block: ExitStack, method: str, url: str, **request: Any) -> httpx2.Response:
    return block.enter_context(httpx2.stream(method, url, timeout=DEADLINE, **request))


def begin_session(url: str) -> dict[str, str]:
    """Returns the headers for its requests."""
    hello = {"protocolVersion": "2025-11-25", "capabilities": {}, "clientInfo": {"name": "test", "version": "1"}}
    answer = httpx2.post(url, json=rpc("initialize", hello), headers=STREAM)
    headers = {**STREAM, "Mcp-Session-Id": answer.headers["Mcp-Session-Id"]}
    httpx2.post(url, json={"jsonrpc": "2.0", "method": "notifications/initialized"}, headers=headers)
    return headers


def begin_call(block: ExitStack, agent: Agent, name: str, headers: Mapping[str, str] = STREAM) -> httpx2.Response:
    call = rpc("tools/call", {"name": "slow", "arguments": {"name": name}})
    return open_stream(block, "POST", agent.instance.url, json=call, headers=headers)


def finish_step(name: str, response: httpx2.Response) -> str:
    Path(name).touch()
    return response.read().decode()


def test_mcp_call_finishes_and_a_later_one_does_not_keep_the_port_open(start: Start, block: ExitStack) -> None:
    agent = start("python-mcp", WITH_TOOLS)
    early = begin_call(block, agent, "early")
    agent.stop()
    # The stop may look at its calls a moment after the nodes know that the pause is over.
    assert "finished" in finish_step("between", begin_call(block, agent, "between"))
    late = begin_call(block, agent, "late")
    released_at = time.monotonic()
    assert "finished" in finish_step("early", early)
    until("the port closes", lambda: not agent.is_listening())
    assert time.monotonic() - released_at > 1.5, "a client that lists the tools after its call needs the port"
    assert "finished" in finish_step("late", late)
    agent.ends_cleanly()


@pytest.mark.parametrize(("mode", "tool", "result"), [("legacy", "ask", "merci"), ("auto", "slow", "finished")])
def test_call_of_the_mcp_client_finishes_beside_its_idle_stream(
    mode: str, tool: str, result: str, start: Start
) -> None:
    """In a session, the tool asks its client back after the pause. The client stays open until the end."""
    mcp = pytest.importorskip("mcp")
    agent = start("python-mcp", WITH_SESSIONS)

    async def answer(*_question: object) -> Any:
        return mcp.types.ElicitResult(action="accept", content={"word": "merci"})

    async def call() -> None:
        options = {"mode": mode, "elicitation_callback": answer, "keep_open_on_network_error": True}
        async with mcp.Client(agent.instance.url, **options) as client, AsyncExitStack() as streams:
            # The client would ask for them after the call, which a busy machine may delay until the port is closed.
            await client.list_tools()
            if mode == "auto":
                await streams.enter_async_context(client.listen(tools_list_changed=True))
            called = asyncio.create_task(client.call_tool(tool, {"name": tool} if tool == "slow" else {}))
            await asyncio.to_thread(until, "the call begins", Path(f"{tool}.begun").exists)
            await asyncio.to_thread(agent.stop)
            await asyncio.to_thread(Path(tool).touch)
            assert (await called).content[0].text == result
            await asyncio.to_thread(agent.ends_cleanly)

    asyncio.run(asyncio.wait_for(call(), DEADLINE))


def test_streaming_a2a_task_finishes(start: Start, block: ExitStack) -> None:
    agent = start("python-a2a", SLOW_TASK)
    task = open_stream(block, "POST", agent.instance.url, json=rpc("SendStreamingMessage", MESSAGE), headers=A2A)
    agent.stop()
    assert "TASK_STATE_COMPLETED" in finish_step("task", task)
    agent.ends_cleanly()


def test_subscription_to_a_task_that_waits_for_input_holds_nothing_up(start: Start, block: ExitStack) -> None:
    agent = start("python-a2a", {"updater.complete()": "updater.requires_input()"})
    answer = httpx2.post(agent.instance.url, json=rpc("SendMessage", MESSAGE), headers={"A2A-Version": "1.0"})
    subscribe = rpc("SubscribeToTask", {"id": answer.json()["result"]["task"]["id"]})
    subscription = open_stream(block, "POST", agent.instance.url, json=subscribe, headers=A2A)
    agent.stop()
    assert "TASK_STATE_INPUT_REQUIRED" in subscription.read().decode()
    agent.ends_cleanly()


def test_second_turn_of_a_task_finishes(start: Start, block: ExitStack) -> None:
    """Its first event still says that the task waits for input."""
    turns = """if not context.current_task:
            return await updater.requires_input()
        await slow_step("task")"""
    agent = start("python-a2a", {"class Planner": f"{STEP}\nclass Planner", "await updater.start_work()": turns})
    answer = httpx2.post(agent.instance.url, json=rpc("SendMessage", MESSAGE), headers={"A2A-Version": "1.0"})
    message = {**MESSAGE["message"], "messageId": "2", "taskId": answer.json()["result"]["task"]["id"]}
    send = rpc("SendStreamingMessage", {"message": message})
    turn = open_stream(block, "POST", agent.instance.url, json=send, headers=A2A)
    until("the turn begins", Path("task.begun").exists)
    agent.stop()
    assert "TASK_STATE_COMPLETED" in finish_step("task", turn)
    agent.ends_cleanly()


def test_endless_feed_holds_nothing_up(start: Start, block: ExitStack) -> None:
    agent = start("python-mcp", WITH_TOOLS)
    url = agent.instance.url.replace("/mcp", "/events")
    open_stream(block, "GET", url, headers={"Accept": "text/event-stream"})
    open_stream(block, "GET", url)
    agent.stop()
    stopped_at = time.monotonic()
    agent.program.finish()
    assert time.monotonic() - stopped_at < 20


def test_admitted_call_of_a_session_keeps_the_port_open_and_later_ones_are_refused(
    start: Start, block: ExitStack
) -> None:
    agent = start("python-mcp", WITH_SESSIONS)
    url = agent.instance.url
    one = begin_session(url)
    two = begin_session(url)
    first = begin_call(block, agent, "first", one)
    agent.stop()
    admitted = begin_call(block, agent, "admitted", two)
    assert "finished" in finish_step("first", first)

    ended = begin_call(block, agent, "refused", one)
    assert ended.status_code == 404
    assert "error" in json.loads(ended.read())
    assert begin_call(block, agent, "refused", two).status_code == 503
    # This outlasts the extra second.
    asks_until = time.monotonic() + 1.5
    while time.monotonic() < asks_until:
        assert "translate" in httpx2.post(url, json=rpc("tools/list", {}), headers=one).text
        assert httpx2.post(url, json=rpc("ping", {}), headers=one).status_code == 200
        assert httpx2.post(url, json={"jsonrpc": "2.0", "id": 9, "result": {}}, headers=two).status_code == 202
    assert "finished" in finish_step("admitted", admitted)
    assert not Path("refused.begun").exists()
    agent.ends_cleanly()


def test_second_signal_ends_the_waiting(start: Start, block: ExitStack) -> None:
    agent = start("python-mcp", WITH_TOOLS)
    begin_call(block, agent, "never")
    agent.stop()
    assert "finished" in finish_step("between", begin_call(block, agent, "between"))
    agent.program.signal(signal.SIGTERM)
    agent.program.finish()
    assert agent.client.find(consistency="linearizable") == []


def test_limit_of_uvicorn_ends_the_waiting(start: Start, block: ExitStack) -> None:
    agent = start("python-a2a", {**SLOW_TASK, "lifespan), ": "lifespan), timeout_graceful_shutdown=1, "})
    open_stream(block, "POST", agent.instance.url, json=rpc("SendStreamingMessage", MESSAGE), headers=A2A)
    agent.stop()
    assert "timeout graceful shutdown exceeded" in agent.program.finish()[1]


def test_call_finishes_if_uvicorn_starts_later_and_the_signal_comes_twice(start: Start, block: ExitStack) -> None:
    """FastMCP starts uvicorn after the lifespan. `rollcall run` signals a whole group, whose parent may do so too."""
    early = {"    stop_on_sigterm()\n": "", "server = MCPServer": "stop_on_sigterm()\nserver = MCPServer"}
    agent = start("python-mcp", {**early, **WITH_TOOLS})
    call = begin_call(block, agent, "early")
    agent.program.signal(signal.SIGTERM)
    agent.stop()
    assert "finished" in finish_step("early", call)
    agent.ends_cleanly()
