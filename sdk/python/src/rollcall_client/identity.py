"""Who a client is."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Self


@dataclass(frozen=True)
class Identity:
    """Who a client is, and what it may do. `raw` is the whole answer of the node."""

    principal: str | None
    """None if the node runs without authentication."""
    rule: str | None
    """The binding rule that gave these rights."""
    tenant: str
    role: str
    verbs: tuple[str, ...]
    services: tuple[str, ...]
    """The services in its scope, if it has one. A prefix ends with `*`."""
    capabilities: tuple[str, ...]
    expires_in: float | None
    """In seconds. None if the token does not expire."""
    raw: Mapping[str, Any] = field(repr=False, compare=False)

    @classmethod
    def from_raw(cls, raw: Mapping[str, Any]) -> Self:
        """Reads the answer of a node."""
        exact, expires_in_ms = raw.get("exact_services", ()), raw.get("expires_in_ms")
        return cls(
            principal=raw.get("principal"),
            rule=raw.get("rule"),
            tenant=raw["tenant"],
            role=raw["role"],
            verbs=(*raw["verbs"], *raw.get("more_verbs", ())),
            services=tuple(name if name in exact else f"{name}*" for name in raw["services"]),
            capabilities=tuple(raw.get("capabilities", ())),
            expires_in=None if expires_in_ms is None else expires_in_ms / 1000,
            raw=raw,
        )
