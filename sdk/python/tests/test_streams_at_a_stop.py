"""With the recipes of docs/register.md, a call that has begun finishes at a stop, and no idle stream delays that."""

import asyncio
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
        await slow_step(request.query_params["name"])
        yield "finished"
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


def begin_call(block: ExitStack, agent: Agent, name: str) -> httpx2.Response:
    call = rpc("tools/call", {"name": "slow", "arguments": {"name": name}})
    return open_stream(block, "POST", agent.instance.url, json=call, headers=STREAM)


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


def test_get_of_events_finishes_unless_it_is_a_subscription(start: Start, block: ExitStack) -> None:
    agent = start("python-mcp", WITH_TOOLS)
    url = agent.instance.url.replace("/mcp", "/events")
    subscription = open_stream(block, "GET", f"{url}?name=never", headers={"Accept": "text/event-stream"})
    call = open_stream(block, "GET", f"{url}?name=get")
    agent.stop()
    assert "finished" in finish_step("get", call)
    assert "finished" not in subscription.read().decode()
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
