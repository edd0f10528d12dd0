"""Which instances may take the calls for a search result. The Rust SDK has the same rule."""

from typing import Any

from ..service import Service, capability_name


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
