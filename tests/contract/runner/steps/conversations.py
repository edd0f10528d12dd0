"""Steps about A2A conversations and MCP sessions, for the SDKs that route URLs."""

import json
import uuid
from typing import Any

from ..agent import CARD_PATH, SESSION
from ..clients import Client, Json
from ..world import World
from .calls import IDS, NAME
from .table import step

BASE = f"http://{NAME}"
CONVERSATIONS = 24
"""So many that chance cannot keep them all at one replica."""

MCP_VERSION = "2025-11-25"


async def _send(client: Client, url: str, headers: dict[str, str], body: Json | None = None) -> Json:
    headers = {"content-type": "application/json", **headers} if body else headers
    text = json.dumps(body) if body else None
    return await client.do("send", method="POST" if body else "GET", url=url, headers=headers, body=text)


async def _ask_agent(client: Client, url: str, ids: Json | None = None, task_id: str = "") -> Any:
    """Sends a message with these ids, or gets a task. The path of the URL says which binding it has."""
    headers = {"a2a-version": "1.0"}
    params = {"id": task_id} if task_id else {"message": {"messageId": str(uuid.uuid4()), **(ids or {})}}
    if url.endswith("/rpc"):
        method = "GetTask" if task_id else "SendMessage"
        answer = await _send(client, url, headers, {"jsonrpc": "2.0", "id": 1, "method": method, "params": params})
    elif task_id:
        answer = await _send(client, f"{url}/tasks/{task_id}", headers)
    else:
        answer = await _send(client, f"{url}/message:send", headers, params)
    assert answer.get("status") == 200, f"got {answer}"
    result = json.loads(answer["body"])
    result = result.get("result", result)
    return result.get("task", result)


@step(r"clients read a card")
async def _read_card(world: World) -> None:
    async def read(client: Client) -> None:
        card = json.loads((await _send(client, BASE + CARD_PATH, {}))["body"])
        client.agent_urls = [interface["url"] for interface in card["supportedInterfaces"]]

    await world.each("send", read)


@step(r"clients have the address of (\w+)")
async def _have_address(world: World, id: str) -> None:
    async def note(client: Client) -> None:
        client.agent_urls = [f"{world.replicas[id].url}/rpc", f"{world.replicas[id].url}/rest"]

    await world.each("send", note)


@step(rf"conversations begin at {IDS}")
async def _begin(world: World, ids: str) -> None:
    async def begin(client: Client) -> None:
        client.tasks = []
        for url in client.agent_urls or [f"{BASE}/rpc", f"{BASE}/rest"]:
            tasks = [await _ask_agent(client, url) for _ in range(CONVERSATIONS // 2)]
            assert {task["metadata"]["by"] for task in tasks} == set(ids.split()), f"{url} gave {tasks}"
            client.tasks += [(url, task) for task in tasks]

    await world.each("send", begin)


@step(r"conversations go on")
async def _go_on(world: World) -> None:
    async def go_on(client: Client) -> None:
        for url, task in client.tasks:
            await _ask_agent(client, url, {"taskId": task["id"]})
            await _ask_agent(client, url, {"contextId": task["contextId"]})
            await _ask_agent(client, url, task_id=task["id"])

    await world.each("send", go_on)


async def _ask_server(client: Client, message: Json) -> Json:
    headers = {"accept": "application/json, text/event-stream"}
    if message["method"] != "initialize":
        headers |= {"mcp-protocol-version": MCP_VERSION, SESSION: client.session}
    answer = await _send(client, BASE, headers, {"jsonrpc": "2.0", **message})
    # As some clients do, it takes the id from each response.
    client.session = answer.get("headers", {}).get(SESSION, client.session)
    return answer


async def _call_tool(client: Client) -> tuple[str, Json]:
    id = str(uuid.uuid4())
    return id, await _ask_server(client, {"id": id, "method": "tools/call", "params": {"name": "count"}})


@step(r"MCP sessions begin")
async def _initialize(world: World) -> None:
    async def begin(client: Client) -> None:
        params = {"protocolVersion": MCP_VERSION, "capabilities": {}, "clientInfo": {"name": "a", "version": "1"}}
        assert (await _ask_server(client, {"id": 0, "method": "initialize", "params": params}))["status"] == 200
        assert (await _ask_server(client, {"method": "notifications/initialized"}))["status"] == 202

    await world.each("send", begin)


@step(rf"tool calls stay with one of {IDS}")
async def _stay(world: World, ids: str) -> None:
    async def check(client: Client) -> None:
        answers = [(await _call_tool(client))[1] for _ in range(8)]
        assert all('"result"' in answer.get("body", "") for answer in answers), f"got {answers}"
        replicas = {json.loads(answer["body"])["result"]["by"] for answer in answers}
        assert len(replicas) == 1, f"{replicas} answered"
        assert replicas <= set(ids.split()), f"{replicas} answered"

    await world.each("send", check)


@step(r"a tool call fails( by an event)?")
async def _fail(world: World, by_event: str) -> None:
    async def check(client: Client) -> None:
        id, answer = await _call_tool(client)
        arrivals = sum(id.encode() in body for replica in world.replicas.values() for body in replica.bodies)
        assert arrivals <= 1, f"the call arrived {arrivals} times"
        if "failure" in answer and not by_event and not client.fails_by_json_rpc:
            return
        assert answer.get("status") == 200, f"got {answer}"
        text = answer["body"].strip().split("\n\n")[-1].rpartition("data:")[2] if by_event else answer["body"]
        message = json.loads(text)
        assert (message["id"], "error" in message) == (id, True), f"got {answer}"

    await world.each("send", check)
