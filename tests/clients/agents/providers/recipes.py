"""The SDKs' recipes as their pages have them, and with the additions that a stop needs to be seen."""

import functools
import re
from dataclasses import dataclass, replace
from typing import Self

from harness.processes import Launch

from agents import packages
from agents.stage import Stage, replace_once

from .provider import SERVICES, Protocol, Provider

python_with_mcp_1 = functools.partial(packages.python_with, packages.PINS / "requirements-mcp-1.txt")

NODE_MCP_1_TRANSPORT = "@modelcontextprotocol/sdk/server/streamableHttp.js"

BEGUN = "the call has begun"
"""The slow tools and tasks print this."""

ASK_NOW = "ask-now"
"""The tools that ask their client wait for a file of this name."""

_PYTHON_TOOLS = f"""
import asyncio, mcp.types, pathlib, pydantic
from CONTEXT_MODULE import Context

class Answer(pydantic.BaseModel):
    word: str

@server.tool()
async def slow(word: str) -> str:
    print("{BEGUN}")
    await asyncio.sleep(60)
    return "finished"

@server.tool()
async def ask(word: str, context: Context) -> str:
    await until_time_to_ask()
    return (await context.elicit("Which word?", Answer)).data.word

@server.tool()
async def ask_later(word: str, context: Context) -> str:
    print("{BEGUN}")
    await asyncio.sleep(5)
    return (await context.elicit("Which word?", Answer)).data.word

async def until_time_to_ask() -> None:
    print("{BEGUN}")
    while not pathlib.Path("{ASK_NOW}").exists():
        await asyncio.sleep(0.1)

"""

# In MCP 2026-07-28, the question is the call's result, and the client calls again with the answer.
_PYTHON_TOOL_OF_2026 = """
@server.tool()
async def ask_by_result(word: str, context: Context) -> str | mcp.types.InputRequiredResult:
    if context.input_responses:
        return context.input_responses["word"].content["word"]
    await until_time_to_ask()
    params = mcp.types.ElicitRequestFormParams(message="Which word?", requested_schema=Answer.model_json_schema())
    return mcp.types.InputRequiredResult(input_requests={"word": mcp.types.ElicitRequest(params=params)})

"""

# The second half is silent, and must not count as idle.
_PYTHON_SLOW_TASK = f"""
        import asyncio
        print("{BEGUN}")
        for seconds in [1] * 30 + [30]:
            await updater.add_artifact([new_text_part("Wait")])
            await asyncio.sleep(seconds)
"""

# 200 schemas of 7 kB are about half of the 3 MiB that a node takes.
_PYTHON_HUGE_TOOLS = """
import pydantic, typing

def report(text: typing.Annotated[str, pydantic.Field(description="Some text. " * 650)]) -> None:
    pass

for number in range(200):
    server.tool(name=f"report_{number}")(report)
"""

_NODE_HUGE_TOOLS = """
  const inputSchema = z.object({ text: z.string().describe("Some text. ".repeat(650)) });
  for (let number = 0; number < 200; number++) mcp.registerTool(`report_${number}`, { inputSchema }, () => ({}));
"""

_NODE_IMPORTS = """
import { existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
"""

_NODE_TOOLS = f"""
  mcp.registerTool("slow", translate, async () => {{
    console.log("{BEGUN}");
    await sleep(60_000);
    return {{ content: [{{ type: "text", text: "finished" }}] }};
  }});
  const requestedSchema = {{ type: "object", properties: {{ word: {{ type: "string" }} }} }};
  const question = {{ message: "Which word?", requestedSchema }};
  async function untilTimeToAsk() {{
    console.log("{BEGUN}");
    while (!existsSync("{ASK_NOW}")) await sleep(100);
  }}
  mcp.registerTool("ask_by_result", translate, async (_, context) => {{
    const {{ inputRequired }} = await import("@modelcontextprotocol/server");
    const answer = context.mcpReq.inputResponses?.word;
    if (answer) return {{ content: [{{ type: "text", text: answer.content.word }}] }};
    await untilTimeToAsk();
    return inputRequired({{ inputRequests: {{ word: inputRequired.elicit(question) }} }});
  }});
  mcp.registerTool("ask", translate, (_, context) => untilTimeToAsk().then(() => ask(context)));
  mcp.registerTool("ask_later", translate, async (_, context) => {{
    console.log("{BEGUN}");
    await sleep(5_000);
    return await ask(context);
  }});
  async function ask(context) {{
    const relatedRequestId = context.mcpReq?.id ?? context.requestId;
    const answer = await mcp.server.elicitInput(question, {{ relatedRequestId }});
    return {{ content: [{{ type: "text", text: answer.content.word }}] }};
  }}
"""

_NODE_SESSIONS = """
import { TRANSPORT as SessionTransport } from "MODULE";
const sessions = new Map();
app.all("/mcp", async (request, response) => {
  let transport = sessions.get(request.get("mcp-session-id"));
  if (!transport) {
    const onsessioninitialized = (id) => sessions.set(id, transport);
    transport = new SessionTransport({ sessionIdGenerator: () => crypto.randomUUID(), onsessioninitialized });
    await newMcpServer().connect(transport);
  }
  await transport.handleRequest(request, response, request.body);
});
"""

_NODE_SLOW_TASK = f"""
      if (day === 1) console.log("{BEGUN}");
      await sleep(20_000);
"""


@dataclass(frozen=True)
class Recipe:
    """A block of an SDK's page. This class is for Python's MCP servers."""

    block: str
    library: str = ""
    """The module from which the additions import."""

    speaks: Protocol = "mcp"
    knows_2026: bool = True
    """Whether it speaks MCP 2026-07-28."""

    is_slow: bool = False
    has_sessions: bool = False
    is_huge: bool = False
    is_rest: bool = False
    """Whether an A2A agent has the binding HTTP+JSON in place of JSON-RPC."""

    def slow(self, *, has_sessions: bool = False, is_rest: bool = False) -> Self:
        """Adds the tools `slow`, `ask`, `ask_later` and `ask_by_result`, or makes each task take a minute."""
        return replace(self, is_slow=True, has_sessions=has_sessions, is_rest=is_rest)

    def huge(self) -> Self:
        """Adds tools of 1.4 MB."""
        return replace(self, is_huge=True)

    @property
    def provider(self) -> Provider:
        """The program, which registers itself."""
        return Provider(self.speaks, self._launch, SERVICES[self.speaks], "/mcp" if self.speaks == "mcp" else "")

    def additions(self, code: str) -> str:
        """Returns a program of this library with what `slow` and `huge` have asked for."""
        tools = _PYTHON_TOOLS.replace("CONTEXT_MODULE", self.library) if self.is_slow else ""
        tools += _PYTHON_TOOL_OF_2026 if self.is_slow and self.knows_2026 else ""
        tools += _PYTHON_HUGE_TOOLS if self.is_huge else ""
        [creation] = re.findall(r"^server = .*\n", code, re.MULTILINE)
        code = replace_once(code, creation, creation + tools)
        if self.has_sessions:
            code = replace_once(code, "stateless_http=True", "stateless_http=False")
        return code

    def _launch(self, stage: Stage, port: int) -> Launch:
        interpreter = packages.python_with() if self.knows_2026 else python_with_mcp_1()
        return stage.python("main.py", self.additions(stage.block(self.block, port)), interpreter=interpreter)


class PythonAgentRecipe(Recipe):
    """For a2a-sdk."""

    def additions(self, code: str) -> str:
        """Delays the task."""
        if self.is_rest:
            code = replace_once(code, '"JSONRPC"', '"HTTP+JSON"')
            code = replace_once(code, 'create_jsonrpc_routes(handler, "/")', "create_rest_routes(handler)")
            code = code.replace("create_jsonrpc_routes", "create_rest_routes")
        start = "await updater.start_work()"
        return replace_once(code, start, start + _PYTHON_SLOW_TASK) if self.is_slow else code


def node_route_with_sessions(transport: str, module: str) -> str:
    """Returns a route for `/mcp` that keeps sessions, by the transport of this name in this module."""
    return _NODE_SESSIONS.replace("TRANSPORT", transport).replace("MODULE", module)


class NodeRecipe(Recipe):
    """For both versions of MCP's SDK, and for A2A's."""

    def additions(self, code: str) -> str:
        """The recipes have no sessions, so a route with sessions takes the requests before theirs."""
        if self.is_slow and self.speaks == "a2a":
            loop = "for (const day of [1, 2, 3]) {"
            code = _NODE_IMPORTS + replace_once(code, loop, loop + _NODE_SLOW_TASK)
        elif self.is_slow:
            code = _NODE_IMPORTS + replace_once(code, "  return mcp;", f"{_NODE_TOOLS}  return mcp;")
        if self.is_rest:
            code = replace_once(code, '"JSONRPC"', '"HTTP+JSON"').replace("jsonRpcHandler", "restHandler")
        if self.is_huge:
            code = replace_once(code, "  return mcp;", f"{_NODE_HUGE_TOOLS}  return mcp;")
        if self.has_sessions:
            transport = "NodeStreamableHTTPServerTransport" if self.knows_2026 else "StreamableHTTPServerTransport"
            route = node_route_with_sessions(transport, self.library)
            code = replace_once(code, 'app.all("/mcp"', f'{route}app.all("/mcp"')
        return code

    def _launch(self, stage: Stage, port: int) -> Launch:
        code = stage.block(self.block, port)
        if not self.knows_2026:
            # This block has only what differs from the other: the imports, and the route.
            imports, route = code.split("\n\n")
            code = re.sub(r"(import .*@modelcontextprotocol.*\n)+", f"{imports}\n", stage.block("node-mcp", port))
            code = re.sub(r"const handle = .*\n.*\n", route, code)
        return stage.node("main.mjs", self.additions(code))


RECIPES = {
    recipe.block: recipe
    for recipe in [
        Recipe("python-mcp", "mcp.server.mcpserver"),
        Recipe("python-fastmcp", "fastmcp"),
        Recipe("python-mcp-1", "mcp.server.fastmcp", knows_2026=False),
        PythonAgentRecipe("python-a2a", speaks="a2a"),
        NodeRecipe("node-mcp", "@modelcontextprotocol/node"),
        NodeRecipe("node-mcp-1", NODE_MCP_1_TRANSPORT, knows_2026=False),
        NodeRecipe("node-a2a", speaks="a2a"),
    ]
}
