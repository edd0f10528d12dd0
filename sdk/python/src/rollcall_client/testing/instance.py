"""One registration, as nodes check it and show it."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from time import monotonic
from typing import Any, get_args
from urllib.parse import urlsplit

from ..arguments import DESCRIPTIONS, LISTS, Fields
from ..service import Status, capability_name
from .problem import check

MEMBERS = {"name", "url", "ttl_ms", "reap_after_ms", *Fields.__annotations__} - {"ttl", "reap_after", *DESCRIPTIONS}

TTL_MS = range(1000, 86_400_001)


def now() -> str:
    """The time, for people to read."""
    return datetime.now(UTC).isoformat()


@dataclass(frozen=True)
class Instance:
    """One state of an instance. A change creates another one."""

    tenant: str
    document: Mapping[str, Any]
    """What the client registered."""
    lease_id: int
    revision: int
    created_revision: int
    expires_at: float
    """By the monotonic clock."""
    status: Status = "active"
    reported: Mapping[str, Any] = field(default_factory=dict[str, Any])
    """Metadata from heartbeats."""
    registered_at: str = field(default_factory=now)
    heartbeat: str = field(default_factory=now)

    @property
    def id(self) -> str:
        """The instance's id."""
        return str(self.document["id"])

    @property
    def ttl(self) -> float:
        """How long the lease lasts, in seconds."""
        return float(self.document.get("ttl_ms", 30_000)) / 1000

    @property
    def reap_after(self) -> float:
        """How long the instance stays as `offline`, in seconds."""
        return float(self.document.get("reap_after_ms", 0)) / 1000

    def shown(self) -> dict[str, Any]:
        """The service object that a node returns."""
        ttl_ms, left = round(self.ttl * 1000), max(self.expires_at - monotonic(), 0.0)
        defaults: dict[str, Any] = {
            "type": "service",
            "protocol": protocol(self.document["url"]),
            "endpoints": [],
            "visibility": "internal",
            "weight": 1,
            "reap_after_ms": 0,
            **{name: [] for name in LISTS},
        }
        registered = {name: value for name, value in self.document.items() if name != "checks"}
        if auth := registered.get("auth"):
            registered["auth"] = {name: value for name, value in auth.items() if name != "token"}
        return {
            **defaults,
            **registered,
            "tags": list(dict.fromkeys(self.document.get("tags", []))),
            "metadata": {**self.document.get("metadata", {}), **self.reported},
            "tenant": self.tenant,
            "status": self.status,
            "ttl_ms": ttl_ms,
            "lease": {"id": self.lease_id, "ttl_ms": ttl_ms, "expires_in_ms": round(left * 1000)},
            "revision": self.revision,
            "created_revision": self.created_revision,
            "registered_at": self.registered_at,
            "heartbeat": self.heartbeat,
        }


def protocol(url: str) -> str:
    """The protocol that a URL means."""
    scheme = urlsplit(url).scheme
    return {"wss": "ws", "grpcs": "grpc", "mqtts": "mqtt"}.get(scheme, scheme if scheme in PROTOCOLS else "http")


PROTOCOLS = get_args(get_args(Fields.__annotations__["protocol"])[0])


def url_fault(text: str) -> str | None:
    """Why no client can open a URL."""
    scheme, _, rest = text.partition(":")
    # `localhost:8080` is a host with a port, although `localhost` could be a scheme.
    if not re.fullmatch("[A-Za-z][A-Za-z0-9+.-]*", scheme) or not rest or re.match("[0-9]+([/?#]|$)", rest):
        return "must begin with a scheme, as in `http://host:port`"
    if scheme.lower() in ("http", "https", "ws", "wss"):
        try:
            parts = urlsplit(text)
            host, _port = parts.hostname, parts.port
        except ValueError as error:
            return str(error)
        if not host:
            return "must name a host, as in `http://host:port`"
    return None


def check_document(document: Mapping[str, Any]) -> None:
    """Refuses a registration as a node does, and names all faults."""
    faults = {name: "is not a known field" for name in document if name not in MEMBERS}
    for name in ("id", "name", "url"):
        text = document.get(name)
        if not isinstance(text, str) or not text or not text.isprintable():
            faults[name] = "must be a text of 1 to 256 bytes without control characters"
        elif name == "url" and (fault := url_fault(text)):
            faults[name] = fault
        elif name != "url" and len(text.encode()) > 256:
            faults[name] = f"has {len(text.encode())} bytes, at most 256 are allowed"
    if document.get("ttl_ms", 30_000) not in TTL_MS:
        faults["ttl_ms"] = "must be a whole number from 1000 to 86400000"
    for name, words in (("type", TYPES), ("protocol", PROTOCOLS), ("status", get_args(Status))):
        if name in document and document[name] not in words:
            faults[name] = f"must be one of {', '.join(words)}"
    names = list(map(capability_name, document.get("capabilities", [])))
    for place, name in enumerate(names):
        if name in names[:place]:
            faults[f"capabilities[{place}]"] = f"repeats capabilities[{names.index(name)}]"
    check(faults)


TYPES = get_args(get_args(Fields.__annotations__["type"])[0])
