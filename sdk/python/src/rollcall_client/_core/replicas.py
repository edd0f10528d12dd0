"""Which instances may take the calls for a search result. The Rust SDK has the same rule."""

from dataclasses import dataclass
from typing import Any

from ..service import Service, capability_name


@dataclass(frozen=True)
class Followed:
    """The search result that a directory follows."""

    result: Service
    is_by_task: bool
    """A program that chose the result itself has approved only this version with these texts."""

    def admits(self, service: Service) -> bool:
        """Whether the instance belongs in the directory."""
        return (_does_same_task if self.is_by_task else is_replica)(service, self.result)


def _does_same_task(service: Service, result: Service) -> bool:
    """Names alone do not tell, because many MCP servers have the name of their framework."""
    skills, found = set(service.capabilities), set(result.capabilities)
    if _provider(service) != _provider(result):
        return False
    if skills and not found:
        return bool(result.owner) or service.metadata.get("description") == result.metadata.get("description")
    # A rollback takes added skills away again. Another program would have skills of its own too.
    is_rollback = service.version != result.version and skills < found
    return skills >= found or (is_rollback and not skills.isdisjoint(result.matched_skills[:1]))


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
    speaks = service.raw.get("protocol"), service.metadata.get("mcp.transport"), service.metadata.get("a2a.binding")
    return [service.name, service.owner, service.raw.get("public_key"), service.origin, *speaks]


def _release(service: Service) -> list[Any]:
    return [service.version, service.metadata.get("description")]


def _skills(service: Service) -> dict[str, str | None]:
    skills = service.raw["capabilities"]
    return {capability_name(skill): None if isinstance(skill, str) else skill.get("description") for skill in skills}
