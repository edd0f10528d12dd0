"""Which instances may take the calls for a search result. The Rust SDK has the same rule."""

from dataclasses import dataclass
from typing import Any

from ..service import Service, capability_name

USUAL_TRANSPORTS = (["streamable-http", None], [None, "JSONRPC"])


@dataclass(frozen=True)
class Followed:
    """The search result that a directory follows."""

    result: Service
    is_by_task: bool
    """A program that chose the result itself has approved only this version with these texts."""

    def admits(self, service: Service, admitted: Service | None) -> bool:
        """Whether the instance belongs in the directory. `admitted` is its state before a change, if it did then."""
        if admitted is not None and _has_same_traits(service, admitted):
            return True
        return (_does_same_task if self.is_by_task else is_replica)(service, self.result)


def _has_same_traits(one: Service, other: Service) -> bool:
    """Looks at no tool, so that a reported load stays cheap. Equal tools are one object in a directory."""
    has_same_tools = one.capabilities is other.capabilities
    has_same_provider = _provider(one) == _provider(other) and one.type == other.type
    return has_same_tools and has_same_provider and _release(one) == _release(other)


def _does_same_task(service: Service, result: Service) -> bool:
    """Names alone do not tell, because many MCP servers have the name of their framework."""
    if _owner(service) != _owner(result) or not _speak_alike(service, result):
        return False
    if result.matched_skills:
        return result.matched_skills[0] in service.capabilities
    skills, found = set(service.capabilities), set(result.capabilities)
    description = result.metadata.get("description")
    has_same_description = service.metadata.get("description") == description
    if not found:
        return not skills or bool(result.owner) or has_same_description
    return 2 * len(skills & found) >= len(found) or (description is not None and has_same_description)


def _speak_alike(one: Service, other: Service) -> bool:
    """A provider may just have begun to name its transport. A plain service beside an MCP server has another type."""
    first, second = _transports(one), _transports(other)
    is_one_silent = [None, None] in (first, second)
    is_other_usual = first in USUAL_TRANSPORTS or second in USUAL_TRANSPORTS
    return first == second or (is_one_silent and is_other_usual and one.type == other.type)


def is_replica(service: Service, result: Service) -> bool:
    """The result itself may change its texts, but must keep its capabilities."""
    if _provider(service) != _provider(result):
        return False
    if service.id == result.id:
        return _skills(result).keys() <= _skills(service).keys()
    return _release(service) == _release(result) and _skills(result).items() <= _skills(service).items()


def traits(result: Service) -> list[Any]:
    """What equal replicas have in common."""
    return [_provider(result), _release(result), _skills(result)]


def _provider(service: Service) -> list[Any]:
    """Cache files depend on this form."""
    return [*_owner(service), *_transports(service)]


def _owner(service: Service) -> list[Any]:
    return [service.name, service.owner, service.raw.get("public_key"), service.origin, service.raw.get("protocol")]


def _transports(service: Service) -> list[Any]:
    return [service.metadata.get("mcp.transport"), service.metadata.get("a2a.binding")]


def _release(service: Service) -> list[Any]:
    return [service.version, service.metadata.get("description")]


def _skills(service: Service) -> dict[str, str | None]:
    skills = service.raw["capabilities"]
    return {capability_name(skill): None if isinstance(skill, str) else skill.get("description") for skill in skills}
