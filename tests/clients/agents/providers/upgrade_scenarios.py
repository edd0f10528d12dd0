"""The last release meets today's program, SDKs and recipes."""

import functools
from pathlib import Path

from harness.processes import ROOT, Launch, Process, reserve_port, until
from harness.verdict import Verdict

from agents import packages, release
from agents.stage import Stage, at_loopback, replace_once

from . import entries
from .calls import CALLERS, COMPLETED, LEGACY, require_results, start_callers
from .entry_scenarios import is_found
from .provider import TASKS, Provider
from .supervised import SERVERS


def released_node_modules() -> Path:
    """Returns the pinned packages with the release's SDK."""
    return packages.node_modules(packages.PINS, release.checkout())


def _old_python_recipe(checkout: Path, stage: Stage, port: int) -> Launch:
    code = at_loopback(release.block("sdk/python/docs/register.md", "MCPServer("), port)
    return stage.python("old.py", code, checkout=checkout)


def _old_node_recipe(checkout: Path, stage: Stage, port: int) -> Launch:
    """That page had only the lines that register, and then showed how to report a status."""
    registration = at_loopback(release.block("sdk/typescript/README.md", "capabilities: tools"), port)
    code = replace_once((SERVERS / "mcp-2.mjs").read_text(), "\ncreateServer(", "\nconst server = createServer(")
    code += 'import { Client } from "rollcall-client";\nconst client = new Client();\nclient.stopOnSignal(server);\n'
    code += registration.partition("me.report(")[0]
    return stage.node("old/main.mjs", code, str(port), modules=packages.node_modules(packages.PINS, checkout))


OLD_RECIPES = {"python": _old_python_recipe, "node": _old_node_recipe}


def _old_provider(language: str, checkout: Path) -> Provider:
    """The release's recipe for an MCP server, with the SDK of a checkout."""
    return Provider("mcp", functools.partial(OLD_RECIPES[language], checkout), "translator")


def works_with_old_nodes(provider: Provider, stage: Stage, verdict: Verdict) -> None:
    """As with today's nodes, except that the address of an A2A agent lacks its slash."""
    is_found(provider, stage, verdict)
    if provider.speaks == "a2a":
        [agent] = entries.call_tool(stage, "find_agents", speaks="a2a")["agents"]
        require_results(verdict, start_callers(stage, "a2a", f"{agent['url']}/"), COMPLETED)


def says_nodes_are_too_old(provider: Provider, stage: Stage, verdict: Verdict) -> None:
    """For a provider that the release's nodes cannot take."""
    process = stage.start("replica", provider.launch(stage, reserve_port()))
    until("the replica says that the nodes are too old", lambda: "too old" in process.log.read_text(), deadline_s=40)
    verdict.require(not stage.instances(), "it is registered all the same")


def old_recipe_works(language: str, stage: Stage, verdict: Verdict) -> None:
    """Its entry is what it was: a search by task finds it, but it is no MCP server for the nodes."""
    replica = _old_provider(language, ROOT).start(stage)
    matches = stage.command("discover", "--task", TASKS["mcp"])["services"]
    verdict.require([match["id"] for match in matches] == [replica.instance["id"]], f"the search finds {matches}")
    verdict.require(replica.instance["metadata"] == {}, f"its metadata is {replica.instance['metadata']}")
    require_results(verdict, start_callers(stage, "mcp", replica.instance["url"], LEGACY, "translate"), "bonjour")
    replica.process.terminate()
    verdict.require(not stage.instances(), "the instance is still registered after its stop")


def old_callers_in_deploy(language: str, successor: Provider, stage: Stage, verdict: Verdict) -> None:
    """As the upgrade notes say, the old SDKs' directories by task lose a provider that changes to a new form.

    Those by name keep it, and so do those that open while the old replica is `degraded`.
    """
    old = _old_provider(language, release.checkout()).start(stage, "old-replica")
    running = _start_old_callers(stage, "running")
    successor.start(stage, "new-replica")
    stage.command("heartbeat", old.instance["id"], "--status", "degraded")
    restarted = _start_old_callers(stage, "restarted")
    _wait_for_more_calls(running)
    for caller in running:
        verdict.require(not _failures(caller, "task"), f"{caller.log.stem} fails while the old replica runs")
    verdict.require(stage.instance_at(old.port)["status"] == "degraded", "the old replica is active again")

    old.process.terminate()
    _wait_for_more_calls(running + restarted)
    for caller in running:
        verdict.require(not _failures(caller, "name"), f"{caller.log.stem} by name: {_failures(caller, 'name')[:1]}")
        verdict.require(_outcomes(caller, "task")[-1] != "ok", f"{caller.log.stem} by task follows the provider")
    for caller in restarted:
        failures = _failures(caller, "name") + _failures(caller, "task")
        verdict.require(not failures, f"{caller.log.stem}: {failures[:1]}")


def _start_old_callers(stage: Stage, label: str) -> list[Process]:
    python = stage.python("follow.py", (CALLERS / "follow.py").read_text(), checkout=release.checkout())
    node = stage.node("released/follow.mjs", (CALLERS / "follow.mjs").read_text(), modules=released_node_modules())
    callers = [stage.start(f"{label}-python-caller", python), stage.start(f"{label}-node-caller", node)]
    _wait_for_more_calls(callers)
    return callers


def _wait_for_more_calls(callers: list[Process]) -> None:
    goals = {caller: len(_outcomes(caller, "task")) + 10 for caller in callers}
    until(
        "the callers have made ten more calls",
        lambda: all(len(_outcomes(caller, "task")) >= goal for caller, goal in goals.items()),
        deadline_s=60,
    )


def _outcomes(caller: Process, directory: str) -> list[str]:
    lines = caller.log.read_text().split("\n")[:-1]
    return [line.removeprefix(f"{directory} ") for line in lines if line.startswith(f"{directory} ")]


def _failures(caller: Process, directory: str) -> list[str]:
    return [outcome for outcome in _outcomes(caller, directory) if outcome != "ok"]
