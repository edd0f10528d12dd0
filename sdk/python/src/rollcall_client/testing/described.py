"""Adds the names and descriptions of tools or skills to a registration. A real node adds more."""

import json
from typing import Any

from ..service import capability_name


def with_description(body: dict[str, Any]) -> dict[str, Any]:
    """Returns the registration for a request with `registration`, and `mcp` or `a2a`."""
    own = body["registration"]
    if "mcp" in body:
        agent = body["mcp"]
        kind = "tool"
        skills = {tool["name"]: tool for tool in map(json.loads, agent["tools"])}
        labels = {"mcp.transport": agent["transport"]}
    else:
        agent = json.loads(body["a2a"])
        kind = "agent"
        skills = {skill.get("id"): skill for skill in agent.get("skills", ())}
        labels = {}
    capabilities = [{"capability_name": name, **_only("description", skill)} for name, skill in skills.items()]
    capabilities += [each for each in own.get("capabilities") or () if capability_name(each) not in skills]
    metadata: dict[str, Any] = {**labels, **_only("description", agent), **(own.get("metadata") or {})}
    return {"type": kind, **_only("version", agent), **own, "capabilities": capabilities, "metadata": metadata}


def _only(name: str, members: dict[str, Any]) -> dict[str, Any]:
    return {name: members[name]} if members.get(name) else {}
