"""A provider's entry describes it, as one by address does."""

import json
from dataclasses import replace
from urllib.parse import urlsplit

from harness.processes import until
from harness.verdict import Verdict

from agents.stage import Replica, Stage

from . import entries
from .calls import COMPLETED, require_results, start_callers
from .provider import SERVICES, TASKS, Provider
from .supervised import SUPERVISED


def is_found(provider: Provider, stage: Stage, verdict: Verdict) -> None:
    """A search by task finds the provider, and the protocol that it speaks describes it."""
    require_found(provider, provider.start(stage), stage, verdict)


def require_found(provider: Provider, replica: Replica, stage: Stage, verdict: Verdict) -> None:
    """The steps of `is_found` after the start."""
    task = TASKS[provider.speaks]
    names = [match["name"] for match in stage.command("discover", "--task", task)["services"]]
    verdict.require(names == [provider.service], f"`discover --task` finds {names}")
    agents = entries.call_tool(stage, "find_agents", task=task, speaks=provider.speaks)["agents"]
    verdict.require(len(agents) == 1, f"find_agents finds {agents}")
    verdict.figures.append(f"skills={len(replica.instance['capabilities'])}")
    if provider.speaks == "mcp":
        servers = stage.ask("GET", "/v0.1/servers")["servers"]
        urls = [remote["url"] for entry in servers for remote in entry["server"]["remotes"]]
        verdict.require(urls == [f"http://127.0.0.1:{replica.port}{provider.path}"], f"/v0.1/servers lists {urls}")
    elif agents:
        card = entries.card_at(stage, agents[0]["url"])
        verdict.require(card["capabilities"].get("streaming") and card["skills"], f"the card is {card}")


def is_found_and_called(provider: Provider, stage: Stage, verdict: Verdict) -> None:
    """For an A2A agent. The official clients also complete a task, by the node's address of the agent."""
    is_found(provider, stage, verdict)
    [agent] = entries.call_tool(stage, "find_agents", speaks="a2a")["agents"]
    require_results(verdict, start_callers(stage, "a2a", agent["url"]), COMPLETED)


def has_all_80_tools(stage: Stage, verdict: Verdict) -> None:
    """They are more than an ordinary registration may have."""
    provider = SUPERVISED["run-80-tools"]
    replica = provider.start(stage)
    require_found(provider, replica, stage, verdict)
    tools = replica.instance["capabilities"]
    whole = [tool for tool in tools if len(json.dumps(tool)) > 750 and "input_schema" in tool]
    verdict.require(len(whole) == 80, f"only {len(whole)} tools are whole")


def follows_changed_tools(stage: Stage, verdict: Verdict) -> None:
    """The instance gets a new tool, and is offered all the time."""
    replica = SUPERVISED["run-mcp"].start(stage)
    stage.write("new-tool", "")
    search = ["discover", "--task", "conjugate a verb"]
    matches = until("the new tool is found", lambda: stage.command(*search)["services"], deadline_s=30)
    verdict.require([match["id"] for match in matches] == [replica.instance["id"]], f"the search finds {matches}")
    statuses = {change["service"]["status"] for change in stage.command("history", SERVICES["mcp"])["changes"]}
    verdict.require(statuses == {"active"}, f"the instance was {statuses}")


def equals_entry_by_address(provider: Provider, stage: Stage, verdict: Verdict) -> None:
    """In another tenant, the nodes read the same program by themselves."""
    replica = provider.start(stage)
    other = replace(stage, tenant=f"{stage.tenant}-by-address", directory=stage.directory / "by-address")
    address = f"http://{urlsplit(replica.instance['url']).netloc}{provider.path}"
    name = ["--name", provider.service] if provider.is_renamed else []
    other.command("register", f"--{provider.speaks}", address, *name)
    until("the entry by address is active", lambda: other.instances()[0]["status"] == "active")
    ours = entries.descriptions(stage, provider.speaks)
    verdict.faults += entries.differences(ours, entries.descriptions(other, provider.speaks))
