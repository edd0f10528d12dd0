"""The page's recipes for servers, changed so that each answer names its replica."""

import re
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from harness.processes import Launch

from agents import packages, release
from agents.providers.recipes import NODE_MCP_1_TRANSPORT, node_route_with_sessions
from agents.stage import Replica, Stage, at_loopback, replace_once

_WORK = """
import { existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

async function work(word) {
  console.log(`works on ${word}`);
  if (word.startsWith("endless")) await sleep(600_000);
  if (existsSync("slow-8080")) await sleep(3000);
  return `${word}@8080`;
}
"""

_TOOLS = """
  const answer = async ({ word }) => ({ content: [{ type: "text", text: await work(word) }] });
  mcp.registerTool("translate", translate, answer);
  mcp.registerTool("OTHER", { description: "Names the users" }, () => ({ content: [] }));
  return mcp;"""

_EXECUTOR = """
import { restHandler } from "@a2a-js/sdk/server/express";

const turns = new Map();
const executor = {
  async execute({ taskId, contextId, userMessage }, events) {
    const turn = (turns.get(contextId) ?? 0) + 1;
    turns.set(contextId, turn);
    const task = Task.fromJSON({ id: taskId, contextId, status: { state: "TASK_STATE_WORKING" } });
    events.publish(AgentEvent.task(task));
    const text = `${await work(userMessage.parts[0].content.value)} in turn ${turn}`;
    const message = { messageId: crypto.randomUUID(), role: "ROLE_AGENT", parts: [{ text }] };
    const status = { state: turn === 1 ? "TASK_STATE_INPUT_REQUIRED" : "TASK_STATE_COMPLETED", message };
    events.publish(AgentEvent.statusUpdate(TaskStatusUpdateEvent.fromJSON({ taskId, contextId, status })));
    events.finished();
  },
  async cancelTask() {},
};
"""


@dataclass(frozen=True)
class Version:
    """What a deploy changes."""

    other_tool: str
    is_released: bool = False
    """Whether the recipe and the SDK are those of the last release."""


Server = Callable[[Stage, int, Version], Launch]


def released_modules() -> Path:
    """Returns the servers' packages with the release's SDK."""
    return packages.node_modules(packages.PINS, release.checkout())


def _recipe(stage: Stage, name: str, port: int, version: Version) -> str:
    return at_loopback(release.block(name), port) if version.is_released else stage.block(name, port)


def _launch(stage: Stage, code: str, port: int, version: Version) -> Launch:
    if version.is_released:
        return stage.node(f"released/replica-{port}.mjs", code, modules=released_modules())
    return stage.node(f"replica-{port}.mjs", code)


def _replace_span(code: str, first: str, last: str, new: str) -> str:
    """Replaces all from the words `first` to the next words `last`."""
    start = code.index(first)
    return code[:start] + new + code[code.index(last, start) + len(last) :]


def mcp_server(stage: Stage, port: int, version: Version, *, generation: int, has_sessions: bool = False) -> Launch:
    """The recipe for this generation of the official SDK. The first answers each call by an event stream."""
    code = _recipe(stage, "node-mcp", port, version)
    if generation == 1:
        imports, _, route = _recipe(stage, "node-mcp-1", port, version).partition("\n\n")
        code = re.sub(r"(import .*@modelcontextprotocol.*\n)+", f"{imports}\n", code)
        if has_sessions:
            route = node_route_with_sessions("StreamableHTTPServerTransport", NODE_MCP_1_TRANSPORT)
        code = _replace_span(code, "const handle =", "request.body));", route)
    tools = _TOOLS.replace("OTHER", version.other_tool)
    code = at_loopback(_WORK, port) + _replace_span(code, '  mcp.registerTool("translate"', "return mcp;", tools)
    return _launch(stage, code, port, version)


def a2a_agent(stage: Stage, port: int, version: Version, *, prefers_rest: bool) -> Launch:
    """The recipe with both bindings. The URL for HTTP+JSON is not below the registered one."""
    code = _recipe(stage, "node-a2a", port, version)
    code = _replace_span(code, "const executor =", "async cancelTask() {},\n};", _EXECUTOR)
    rpc = '{ url, protocolBinding: "JSONRPC", protocolVersion: "1.0" }'
    rest = '{ url: new URL("/rest", url).href, protocolBinding: "HTTP+JSON", protocolVersion: "1.0" }'
    code = replace_once(code, rpc, f"{rest}, {rpc}" if prefers_rest else f"{rpc}, {rest}")
    other = f'{{ id: "{version.other_tool}", name: "Users", description: "Names the users", tags: ["users"] }}'
    code = replace_once(code, 'tags: ["travel"] }', f'tags: ["travel"] }}, {other}')
    # Only the preferred binding is served, so the scenario fails if the client takes the other.
    if prefers_rest:
        code = replace_once(code, 'app.use("/a2a", jsonRpcHandler(', 'app.use("/rest", restHandler(')
    return _launch(stage, at_loopback(_WORK, port) + code, port, version)


def start(stage: Stage, server: Server, version: Version, count: int) -> list[Replica]:
    """Returns once all are active."""
    return stage.start_replicas(lambda port: server(stage, port, version), count)
