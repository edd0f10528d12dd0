"""The suite, which `run.py` finds."""

from collections.abc import Callable
from functools import partial

from agents import packages
from agents.suite import Scenario, Suite

from .application import starts_first
from .callers import Recipe, modules
from .lifetime import stays_open
from .replicas import a2a_agent, mcp_server, released_modules

NEEDS: list[Callable[[], object]] = [modules, packages.node_modules, released_modules]

MCP_RECIPES = {
    "mcp": Recipe("node-calls-mcp", "mcp.mjs", "mcp"),
    "mcp-1": Recipe("node-calls-mcp-1", "mcp.mjs", "mcp"),
    "ai": Recipe("node-calls-ai", "language-model.mjs", "agent"),
    "openai": Recipe("node-calls-openai", "openai.mjs", "agent"),
    "langchain": Recipe("node-calls-langchain", "langchain.mjs", "agent"),
    "mastra": Recipe("node-calls-mastra", "mastra.mjs", "agent"),
}
A2A_RECIPE = Recipe("node-calls-a2a", "a2a.mjs", "agent")

STATELESS = partial(mcp_server, generation=2)
STREAMING = partial(mcp_server, generation=1)
WITH_SESSIONS = partial(mcp_server, generation=1, has_sessions=True)


def _scenarios() -> dict[str, Scenario]:
    scenarios: dict[str, Scenario] = {}
    for name, recipe in MCP_RECIPES.items():
        scenarios[name] = partial(stays_open, recipe, STATELESS)
        scenarios[f"{name}-streams"] = partial(stays_open, recipe, STREAMING)
        scenarios[f"{name}-sessions"] = partial(stays_open, recipe, WITH_SESSIONS, has_sessions=True)
    scenarios["a2a"] = partial(stays_open, A2A_RECIPE, partial(a2a_agent, prefers_rest=False))
    scenarios["a2a-rest"] = partial(stays_open, A2A_RECIPE, partial(a2a_agent, prefers_rest=True))
    scenarios["serves-and-calls"] = partial(starts_first, WITH_SESSIONS)
    return scenarios


SUITES = [Suite("node-callers", _scenarios(), NEEDS, at_once=4)]
