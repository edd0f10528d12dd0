"""Which provider goes through which scenario. Only the nodes of `agents-by-address` may connect to a provider."""

from collections.abc import Callable
from functools import partial

from agents import packages, release
from agents.suite import Scenario, Suite

from . import entry_scenarios, stop_scenarios, upgrade_scenarios
from .calls import LEGACY, MODERN
from .recipes import RECIPES, python_with_mcp_1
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
            scenarios[f"{name}-task"] = partial(finishes, "")
            continue
        scenarios[f"{name}-call-2025"] = partial(finishes, LEGACY)
        if recipe.knows_2026:
            scenarios[f"{name}-call-2026"] = partial(finishes, MODERN)
    return scenarios


def _short_stops() -> dict[str, Scenario]:
    scenarios: dict[str, Scenario] = {}
    idle = stop_scenarios.idle_stream_holds_nothing_up
    for name, recipe in RECIPES.items():
        if recipe.speaks == "a2a":
            continue
        with_sessions = recipe.slow(has_sessions=True).provider
        scenarios[f"{name}-question"] = partial(stop_scenarios.question_is_answered, with_sessions)
        scenarios[f"{name}-idle-2025"] = partial(idle, with_sessions, LEGACY)
        if recipe.knows_2026:
            scenarios[f"{name}-idle-2026"] = partial(idle, recipe.provider, MODERN)
    return scenarios


def _supervised_stops() -> tuple[dict[str, Scenario], dict[str, Scenario]]:
    """Returns the long calls with the guide's remedy for Python's libraries, and the shorter scenarios."""
    remedies: dict[str, Scenario] = {}
    others: dict[str, Scenario] = {}
    for name, recipe, program in [
        ("run-mcp", RECIPES["python-mcp"], ["by_mcp.py"]),
        ("run-fastmcp", RECIPES["python-fastmcp"], ["by_fastmcp.py", "http", "/mcp"]),
        ("run-a2a-sdk", RECIPES["python-a2a"], ["by_a2a_sdk.py", "127.0.0.1", "127.0.0.1"]),
    ]:
        slow_server = partial(server, *program, change=recipe.slow().additions)
        unchanged = under_run(recipe.speaks, slow_server())
        mended = under_run(recipe.speaks, slow_server(block="run-python-streams"))
        remedies[f"{name}-remedy"] = partial(stop_scenarios.long_call_finishes, mended, LEGACY)
        others[f"{name}-trap"] = partial(stop_scenarios.long_call_is_cut, unchanged)
        if recipe.speaks == "mcp":
            others[f"{name}-question"] = partial(stop_scenarios.question_is_answered, mended)
            others[f"{name}-idle"] = partial(stop_scenarios.idle_stream_holds_nothing_up, mended, LEGACY)
    return remedies, others


def _stop_suite() -> Suite:
    """The calls of a minute all begin first. Meanwhile, the short scenarios run three at a time."""
    remedies, others = _supervised_stops()
    long_calls = _long_calls() | remedies
    return Suite("agents-stop", long_calls | _short_stops() | others, NEEDS, at_once=len(long_calls) + 3)


def _with_old_nodes() -> dict[str, Scenario]:
    scenarios: dict[str, Scenario] = {}
    for name, provider in PROVIDERS.items():
        scenarios[name] = partial(upgrade_scenarios.works_with_old_nodes, provider)
    for name, provider in HUGE_PROVIDERS.items():
        scenarios[name] = partial(upgrade_scenarios.says_nodes_are_too_old, provider)
    return scenarios


def _with_old_programs() -> dict[str, Scenario]:
    scenarios: dict[str, Scenario] = {}
    for language in upgrade_scenarios.OLD_RECIPES:
        deploy = partial(upgrade_scenarios.old_callers_in_deploy, language)
        scenarios[f"{language}-old-recipe"] = partial(upgrade_scenarios.old_recipe_works, language)
        scenarios[f"{language}-to-recipe"] = partial(deploy, RECIPES[f"{language}-mcp"].provider)
        scenarios[f"{language}-to-run"] = partial(deploy, under_run("mcp", server("mcp-2.mjs")))
    return scenarios


SUITES = [
    Suite("agents-found", _entries(), NEEDS, at_once=3),
    Suite("agents-by-address", _comparisons(), NEEDS, at_once=3, node_settings=("check_allow=127.0.0.0/8",)),
    _stop_suite(),
    Suite("agents-old-nodes", _with_old_nodes(), [release.program, *NEEDS], at_once=3, node_program=release.program),
    Suite("agents-old-programs", _with_old_programs(), [upgrade_scenarios.released_node_modules, *NEEDS], at_once=3),
]
