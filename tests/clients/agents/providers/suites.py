"""Which provider goes through which scenario. Only the nodes of `agents-by-address` may connect to a provider."""

from collections.abc import Callable
from functools import partial

from agents import packages, release
from agents.suite import Scenario, Suite

from . import entry_scenarios, stop_scenarios
from .calls import LEGACY, MODERN
from .recipes import RECIPES, python_with_mcp_1
from .remedies import OTHER_REMEDIES, PYTHON_SERVERS
from .supervised import SUPERVISED, go_server, server, under_run

NEEDS: list[Callable[[], object]] = [packages.python_with, python_with_mcp_1, packages.node_modules, go_server]

PROVIDERS = SUPERVISED | {name: recipe.provider for name, recipe in RECIPES.items()}

HUGE_PROVIDERS = {
    "run-huge": under_run("mcp", server("by_mcp.py", change=RECIPES["python-mcp"].huge().additions)),
    "python-huge": RECIPES["python-mcp"].huge().provider,
    "node-huge": RECIPES["node-mcp"].huge().provider,
}


def _entries() -> dict[str, Scenario]:
    scenarios: dict[str, Scenario] = {"run-changed-tools": entry_scenarios.follows_changed_tools}
    for name, provider in PROVIDERS.items():
        scenario = entry_scenarios.is_found if provider.speaks == "mcp" else entry_scenarios.is_found_and_called
        scenarios[name] = partial(scenario, provider)
    scenarios["run-80-tools"] = entry_scenarios.has_all_80_tools
    return scenarios


def _comparisons() -> dict[str, Scenario]:
    providers = PROVIDERS | HUGE_PROVIDERS
    return {name: partial(entry_scenarios.equals_entry_by_address, provider) for name, provider in providers.items()}


def _long_calls() -> dict[str, Scenario]:
    scenarios: dict[str, Scenario] = {}
    for name, recipe in RECIPES.items():
        finishes = partial(stop_scenarios.long_call_finishes, recipe.slow().provider)
        if recipe.speaks == "a2a":
            by_rest = recipe.slow(is_rest=True).provider
            scenarios[f"{name}-task"] = partial(finishes, "")
            scenarios[f"{name}-task-rest"] = partial(stop_scenarios.long_call_finishes, by_rest, "")
            continue
        scenarios[f"{name}-call-2025"] = partial(finishes, LEGACY)
        if recipe.knows_2026:
            scenarios[f"{name}-call-2026"] = partial(finishes, MODERN)
    for name, program in PYTHON_SERVERS.items():
        scenarios[f"{name}-with-sdk"] = partial(stop_scenarios.long_call_finishes, program.with_sdk, LEGACY)
    for name, (words, provider) in OTHER_REMEDIES.items():
        scenarios[name] = partial(stop_scenarios.remedy_works, words, provider)
    return scenarios


def _short_stops() -> dict[str, Scenario]:
    scenarios: dict[str, Scenario] = {}
    question = stop_scenarios.question_is_answered
    for name, recipe in RECIPES.items():
        if recipe.speaks == "a2a":
            continue
        with_sessions = recipe.slow(has_sessions=True).provider
        scenarios[f"{name}-ask-2025"] = partial(question, with_sessions, LEGACY)
        scenarios[f"{name}-busy-2025"] = partial(stop_scenarios.busy_session_ends, with_sessions)
        if recipe.knows_2026:
            scenarios[f"{name}-ask-2026"] = partial(question, recipe.slow().provider, MODERN)
    for name, program in PYTHON_SERVERS.items():
        scenarios[f"{name}-trap"] = partial(stop_scenarios.long_call_is_cut, program.changed(str))
        if program.recipe.speaks == "mcp":
            scenarios[f"{name}-ask"] = partial(question, program.with_sdk, LEGACY)
    scenarios["run-go-mcp-trap"] = partial(stop_scenarios.long_call_is_cut, SUPERVISED["run-go-mcp"])
    return scenarios


def _idle_stops() -> dict[str, Scenario]:
    scenarios: dict[str, Scenario] = {}
    idle = stop_scenarios.idle_stream_holds_nothing_up
    for name, recipe in RECIPES.items():
        if recipe.speaks == "a2a":
            continue
        scenarios[f"{name}-idle-2025"] = partial(idle, recipe.slow(has_sessions=True).provider, LEGACY)
        if recipe.knows_2026:
            scenarios[f"{name}-idle-2026"] = partial(idle, recipe.provider, MODERN)
    for name, program in PYTHON_SERVERS.items():
        if program.recipe.speaks == "mcp":
            scenarios[f"{name}-idle"] = partial(idle, program.with_sdk, LEGACY)
    return scenarios


SUITES = [
    Suite("agents-found", _entries(), NEEDS, at_once=3),
    Suite("agents-by-address", _comparisons(), NEEDS, at_once=3, node_settings=("check_allow=127.0.0.0/8",)),
    Suite("agents-stop", _short_stops(), NEEDS, at_once=4),
    # These measure how soon a process ends. Python needs half a second of a processor to unload FastMCP, and several
    # times as long while other scenarios start their programs.
    Suite("agents-idle-stop", _idle_stops(), NEEDS, at_once=1),
    # These mostly wait. But if all start at once on two slow cores, FastMCP needs over a minute to load.
    Suite("agents-long-calls", _long_calls(), NEEDS, at_once=10),
    Suite("agents-old-nodes", _entries(), [release.program, *NEEDS], at_once=3, node_program=release.program),
]
