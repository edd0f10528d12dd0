"""Instances and their changes, as the registry shows them."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Literal, Self, cast

Status = Literal["active", "degraded", "maintenance", "error", "offline"]
"""The status of an instance."""

ChangeKind = Literal["present", "registered", "updated", "status_changed", "left", "deregistered", "expired"]
"""`present` comes when a watch begins. After the last three, the instance is gone, or no longer matches."""

GONE = ("left", "deregistered", "expired")


@dataclass(frozen=True)
class Service:
    """One registered instance. `raw` is the whole object as the node sent it.

    >>> service = client.find(name="translator")[0]
    >>> service.url, service.status, service.capabilities
    ('http://10.0.0.7:8080', 'active', ('translate',))
    """

    id: str
    name: str
    url: str
    type: str
    status: Status
    version: str | None
    tags: tuple[str, ...]
    capabilities: tuple[str, ...]
    """Only the names. `raw` has the details."""
    metadata: Mapping[str, Any] = field(hash=False)
    """What the instance registered, and what it reported since."""
    owner: str | None
    weight: int
    suspect: bool
    """Whether the instance is silent while protection keeps it registered."""
    origin: str | None
    """The other cluster that has the instance. None for an instance of this cluster."""
    revision: int
    lease_id: int
    raw: Mapping[str, Any] = field(repr=False, compare=False)

    @property
    def score(self) -> int | None:
        """How well the instance fits the task by which it was found, from 1 to 100. None without a task."""
        return self.raw.get("score")

    @property
    def weak(self) -> bool:
        """Whether the score is so low that the instance may not be able to do the task."""
        return bool(self.raw.get("weak"))

    @property
    def matched_skills(self) -> tuple[str, ...]:
        """The capabilities that fit the task, the best first."""
        return tuple(self.raw.get("matched_skills", ()))

    @property
    def transport(self) -> str | None:
        """`streamable-http` or `sse` for an MCP server, a binding such as `JSONRPC` for an A2A agent, else None."""
        named = self.metadata.get("mcp.transport") or self.metadata.get("a2a.binding")
        return named if isinstance(named, str) else None

    @property
    def annotations(self) -> Mapping[str, Mapping[str, Any]]:
        """For each capability, what the tool claims about itself, such as `destructiveHint`. Empty if nothing."""
        return {
            capability_name(capability): _member(_member(capability, "performance_metrics"), "annotations")
            for capability in self.raw["capabilities"]
        }

    @classmethod
    def from_raw(cls, raw: Mapping[str, Any]) -> Self:
        """Reads the service object of an answer, such as one from `Client.request`."""
        return cls(
            id=raw["id"],
            name=raw["name"],
            url=raw["url"],
            type=raw["type"],
            status=raw["status"],
            version=raw.get("version"),
            tags=tuple(raw["tags"]),
            capabilities=tuple(map(capability_name, raw["capabilities"])),
            metadata=raw["metadata"],
            owner=raw.get("owner"),
            weight=raw["weight"],
            suspect=raw.get("suspect", False),
            origin=raw.get("origin"),
            revision=raw["revision"],
            lease_id=raw["lease"]["id"],
            raw=raw,
        )


@dataclass(frozen=True)
class SearchResult:
    """The instances that fit a task, the best first. Programs iterate over it, or use an index."""

    services: tuple[Service, ...]
    total: int
    """All matches, also those beyond the limit."""
    by: str
    """`words`, or `meaning` if a model took part too."""
    reason: str | None
    """Why the search went by words alone, such as `no_model` or `unreachable`."""
    detail: str | None
    """The reason, for people."""

    def __iter__(self) -> Iterator[Service]:
        return iter(self.services)

    def __len__(self) -> int:
        return len(self.services)

    def __getitem__(self, index: int) -> Service:
        return self.services[index]


def _member(parent: object, name: str) -> Mapping[str, Any]:
    """An object within another. Clients can register anything in its place."""
    member = cast(Mapping[str, object], parent).get(name) if isinstance(parent, Mapping) else None
    return cast(Mapping[str, Any], member) if isinstance(member, Mapping) else {}


def capability_name(capability: str | Mapping[str, Any]) -> str:
    """Returns the name of a capability, which is a name or an object with details."""
    return capability if isinstance(capability, str) else str(capability["capability_name"])


@dataclass(frozen=True)
class Change:
    """A change of one matching instance."""

    kind: ChangeKind
    service: Service
    """The instance after the change. If it is gone, its last state that matched."""
    resume_point: str | None
    """Where another watch can continue after this change. None while the first instances still arrive."""

    @property
    def is_gone(self) -> bool:
        """Whether the instance is gone, or no longer matches."""
        return self.kind in GONE
