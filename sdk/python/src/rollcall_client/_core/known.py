"""The instances that a feed has delivered. Those of a directory complete its short events, and share equal tools."""

import hashlib
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any
from weakref import WeakValueDictionary

from ..errors import HistoryGoneError
from ..service import Service, capability_name


@dataclass(frozen=True)
class _Tools:
    """The capabilities of some replicas."""

    raw: Sequence[Any]
    names: tuple[str, ...]


class Known:
    """Keeps each instance as a node sent it."""

    def __init__(self) -> None:
        self.services: dict[str, Service] = {}

    def successor(self) -> Known:
        """Returns an empty table for a new snapshot."""
        return Known()

    def put(self, event: Mapping[str, Any]) -> Service:
        """Adds or replaces the instance of an event, and returns it."""
        service = Service.from_raw(event["service"])
        self.services[service.id] = service
        return service

    def remove(self, event: Mapping[str, Any]) -> Service:
        """Removes the instance of an event, and returns what the event says of it."""
        self.services.pop(event["service"]["id"], None)
        return Service.from_raw(event["service"])


class SharingKnown(Known):
    """For a directory. A node need not send a `base`, so this table also finds equal tools by itself."""

    def __init__(self, tools_by_digest: WeakValueDictionary[bytes, _Tools] | None = None) -> None:
        super().__init__()
        self._tools_by_id: dict[str, _Tools] = {}
        self._tools_by_digest = WeakValueDictionary[bytes, _Tools]() if tools_by_digest is None else tools_by_digest
        """An entry leaves with the last instance that has these tools."""

    def successor(self) -> Known:
        """The new snapshot shares its tools with this one."""
        return SharingKnown(self._tools_by_digest)

    def put(self, event: Mapping[str, Any]) -> Service:
        """Raises `HistoryGoneError` if the table lacks the event's base."""
        raw, base = event["service"], event.get("base")
        if base:
            raw |= self._members_of(base, raw)
        if base and "capabilities" in base["members"]:
            tools = self._tools_by_id[base["id"]]
        else:
            tools = self._shared(raw["capabilities"])
        raw["capabilities"] = tools.raw
        # `from_raw` would list the names of all tools anew for each event.
        service = replace(Service.from_raw(raw | {"capabilities": ()}), capabilities=tools.names, raw=raw)
        self.services[service.id] = service
        self._tools_by_id[service.id] = tools
        return service

    def remove(self, event: Mapping[str, Any]) -> Service:
        """A directory needs no more than the id, so the event stays short."""
        self._tools_by_id.pop(event["service"]["id"], None)
        return super().remove(event)

    def _members_of(self, base: Mapping[str, Any], short: Mapping[str, Any]) -> dict[str, Any]:
        known = self.services.get(base["id"])
        if known is None or known.revision != base["revision"]:
            raise HistoryGoneError(410, "revision_compacted", "an event builds on an instance that this client lacks")
        members = {name: known.raw[name] for name in base["members"] if name in known.raw}
        if "metadata" in members:
            members["metadata"] = members["metadata"] | short.get("metadata", {})
        return members

    def _shared(self, capabilities: Sequence[Any]) -> _Tools:
        # The text decides, because `==` would take the default `0` of a schema for `false`.
        digest = hashlib.sha256(json.dumps(capabilities).encode()).digest()
        tools = _Tools(capabilities, tuple(map(capability_name, capabilities)))
        return self._tools_by_digest.setdefault(digest, tools)
