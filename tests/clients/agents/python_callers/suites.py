"""Which recipe meets which server."""

from functools import partial

from agents import packages, release
from agents.providers.recipes import python_with_mcp_1
from agents.suite import Scenario, Suite

from .caller import Recipe, frameworks, langchain
from .replicas import A2A_SERVERS, MCP_SERVERS
from .scenarios import starts_first, stays_open

MCP_RECIPES = {
    "mcp": Recipe("python-call-mcp", "with_mcp.py"),
    "pydantic-ai": Recipe("python-call-pydantic-ai", "with_pydantic_ai.py"),
    "openai-agents": Recipe("python-call-openai-agents", "with_openai_agents.py"),
    "langchain": Recipe("python-call-langchain", "with_langchain.py", is_langchain=True),
    "adk": Recipe("python-call-adk-mcp", "with_adk.py"),
}

A2A_RECIPES = {"a2a": Recipe("python-call-a2a", "with_a2a.py"), "adk": Recipe("python-call-adk-a2a", "with_adk.py")}


def _scenarios() -> dict[str, Scenario]:
    scenarios: dict[str, Scenario] = {}
    for recipes, servers in ((MCP_RECIPES, MCP_SERVERS), (A2A_RECIPES, A2A_SERVERS)):
        for name, recipe in recipes.items():
            for kind, server in servers.items():
                scenarios[f"{name}-{kind}"] = partial(stays_open, recipe, server)
    return scenarios


SUITES = [
    Suite(
        "python-callers",
        _scenarios(),
        [frameworks, langchain, packages.python_with, python_with_mcp_1, release.checkout],
        at_once=3,
    ),
    # This one stops the nodes, which no other scenario may share.
    Suite("python-callers-start", {"serve-and-call": starts_first}, [frameworks, packages.python_with]),
]
