"""What the tables of a directory keep of an instance. They outlast it, so they must not hold its tools."""

import sys
from collections.abc import Mapping
from dataclasses import replace
from functools import lru_cache
from typing import Any

from ..service import Service

_NO_DETAILS: Mapping[str, Any] = {"capabilities": ()}


def outline(service: Service) -> Service:
    """Returns the instance with no more than routing needs: its id, name, URL, status, lease and transport."""
    return replace(
        service,
        name=sys.intern(service.name),
        type=sys.intern(service.type),
        version=None,
        tags=(),
        capabilities=(),
        metadata=_metadata_for(service.transport),
        owner=None,
        revision=0,
        raw=_NO_DETAILS,
    )


@lru_cache(16)
def _metadata_for(transport: str | None) -> Mapping[str, Any]:
    """Gives `Service.transport` its value, for A2A too. All outlines with that transport share the result."""
    return {"mcp.transport": transport}
