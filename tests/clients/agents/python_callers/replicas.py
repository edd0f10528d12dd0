"""The servers that the recipes call. Each is a recipe of `register.md`, with a second tool or skill."""

import re
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from harness.processes import Launch

from agents import release
from agents.providers.recipes import python_with_mcp_1
from agents.stage import Replica, Stage, at_loopback, replace_once

WORKING = Path(__file__).parent / "servers/working.py"

TOOLS = '''async def translate(word: str) -> str:
    """Translates a word into French."""
    return await work({port}, word)


@server.tool()
def {other}() -> str:
    """Names the users."""
    return "nobody"
'''

TURN = """        words = context.get_user_input().split()
        answer = [new_text_part(await work({port}, words[-1], task.context_id))]
        await updater.add_artifact(answer)
        await (updater.requires_input() if words[0] == "ask" else updater.complete())
"""


@dataclass(frozen=True)
class Server:
    """Its `launch` gets the port, and whether this is the new version, in which the second tool has another name."""

    launch: Callable[[Stage, int, bool], Launch]
    has_sessions: bool = False
    counts_turns: bool = False

    def start(self, stage: Stage, count: int, *, is_new: bool) -> list[Replica]:
        """Returns once all are active."""
        stage.write(WORKING.name, WORKING.read_text())
        return stage.start_replicas(lambda port: self.launch(stage, port, is_new), count)


def _other_name(is_new: bool) -> str:
    return "search_users" if is_new else "list_users"


def _with_tools(recipe: str, port: int, is_new: bool) -> str:
    [tool] = re.findall(r"^def translate.*\n.*\n.*\n", recipe, re.MULTILINE)
    tools = TOOLS.format(port=port, other=_other_name(is_new))
    return "from working import work\n" + replace_once(recipe, tool, tools)


def _stateless(stage: Stage, port: int, is_new: bool) -> Launch:
    """The old version is the last release's recipe, with that release's SDK."""
    if is_new:
        return stage.python(f"server-{port}.py", _with_tools(stage.block("python-mcp", port), port, is_new))
    recipe = at_loopback(release.block("python-mcp"), port)
    return stage.python(f"server-{port}.py", _with_tools(recipe, port, is_new), checkout=release.checkout())


def _with_sessions(stage: Stage, port: int, is_new: bool) -> Launch:
    """Version 1 of mcp, because a client of version 2 opens no session at a server of version 2."""
    recipe = replace_once(stage.block("python-mcp-1", port), ", stateless_http=True", "")
    return stage.python(f"server-{port}.py", _with_tools(recipe, port, is_new), interpreter=python_with_mcp_1())


def _agent(is_rest: bool, stage: Stage, port: int, is_new: bool) -> Launch:
    code = "from working import work\n" + stage.block("python-a2a", port)
    [steps] = re.findall(r"^ +for step in .*\n.*\n.*complete\(\)\n", code, re.MULTILINE)
    code = replace_once(code, steps, TURN.format(port=port))
    other = f'AgentSkill(id="{_other_name(is_new)}", name="Users", description="Names the users", tags=["users"])'
    code = replace_once(code, "skills=[", f"skills=[{other}, ")
    if is_rest:
        code = replace_once(code, '"JSONRPC"', '"HTTP+JSON"')
        code = replace_once(code, 'create_jsonrpc_routes(handler, "/")', "create_rest_routes(handler)")
        code = replace_once(code, "create_jsonrpc_routes", "create_rest_routes")
    return stage.python(f"server-{port}.py", code)


MCP_SERVERS = {"stateless": Server(_stateless), "sessions": Server(_with_sessions, has_sessions=True)}

A2A_SERVERS = {
    "jsonrpc": Server(partial(_agent, False), counts_turns=True),
    "rest": Server(partial(_agent, True), counts_turns=True),
}
