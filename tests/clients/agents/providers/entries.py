"""What the protocols say about a tenant's only provider."""

import json
from collections.abc import Iterator
from typing import Any
from urllib.parse import quote, urlsplit

from agents.stage import Stage

from .provider import TASKS, Protocol

_OF_THE_LEASE = {
    *["tenant", "revision", "created_revision", "registered_at", "status_since", "heartbeat"],
    *["lease", "ttl_ms", "reap_after_ms", "expires_in_ms", "publishedAt", "updatedAt", "statusChangedAt"],
    *["checks", "health", "health_check", "reported_status"],
}
"""Members that tell when an instance was registered, and what keeps it registered."""


def call_tool(stage: Stage, tool: str, **arguments: object) -> Any:
    """Calls one of the node's tools for models."""
    request = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": tool, "arguments": arguments}}
    accept = {"accept": "application/json, text/event-stream"}
    return stage.cluster.ask("POST", f"/ns/{stage.tenant}/mcp", request, accept)["result"]["structuredContent"]


def card_at(stage: Stage, agent_url: str) -> Any:
    """Returns the card below the node's address of an agent."""
    return stage.cluster.ask("GET", f"{urlsplit(agent_url).path.rstrip('/')}/.well-known/agent-card.json")


def descriptions(stage: Stage, speaks: Protocol) -> Any:
    """Returns the answers of all protocols, with placeholders for the instance's id and its tenant."""
    [instance] = stage.instances()
    found = call_tool(stage, "find_agents", task=TASKS[speaks], speaks=speaks)
    answers = {
        "instance": instance,
        "find_agents": found,
        "get_agent": call_tool(stage, "get_agent", id=instance["id"]),
        "servers": stage.ask("GET", "/v0.1/servers"),
        "cards": [card_at(stage, agent["url"]) for agent in found["agents"] if speaks == "a2a"],
    }
    # A generated id begins with the name, which may have a space.
    text = json.dumps(answers).replace(instance["id"], "ID").replace(quote(instance["id"], safe=""), "ID")
    return json.loads(text.replace(f"/ns/{stage.tenant}/", "/ns/TENANT/"))


def differences(ours: Any, theirs: Any, path: str = "") -> Iterator[str]:
    """Names each place at which two results of `descriptions` describe the provider differently."""
    if isinstance(ours, dict) and isinstance(theirs, dict):
        for member in sorted((ours.keys() | theirs.keys()) - _OF_THE_LEASE):
            yield from differences(ours.get(member), theirs.get(member), f"{path}/{member}")
    elif isinstance(ours, list) and isinstance(theirs, list) and len(ours) == len(theirs):
        for number, pair in enumerate(zip(ours, theirs, strict=True)):
            yield from differences(pair[0], pair[1], f"{path}/{number}")
    elif ours != theirs:
        yield f"{path} is {json.dumps(ours):.200}, but by address {json.dumps(theirs):.200}"
