"""The arguments that describe an instance (`Fields`) or select instances (`Filters`)."""

import json
import re
import secrets
from collections.abc import Callable, Iterable, Mapping, Sequence
from difflib import get_close_matches
from typing import Any, Literal, TypedDict, cast

from . import _description
from .service import Service, Status
from .settings import is_number

Texts = str | Sequence[str]
"""One text, or several."""

Instances = Service | str | Iterable[Service | str]
"""One instance or its id, or several."""


class Fields(TypedDict, total=False):
    """What an instance registers besides name and URL. docs/reference/instances.md has the limits."""

    id: str | None
    type: Literal["agent", "tool", "service", "api", "device", "node", "gateway", "validator"] | None
    version: str | None
    tags: Texts | None
    protocol: Literal["http", "https", "ws", "klp", "grpc", "mqtt"] | None
    endpoints: Sequence[Mapping[str, Any]] | None
    auth: Mapping[str, Any] | None
    owner: str | None
    visibility: Literal["private", "internal", "restricted", "public"] | None
    capabilities: str | Sequence[str | Mapping[str, Any]] | None
    tools: object
    """The tools of an MCP server, as its library lists them, as dicts, or as JSON text."""
    server_info: object
    """With `tools`: the MCP server, or a dict, for its name, title, version, description and instructions."""
    card: object
    """The card of an A2A agent, as its library has it, as a dict, or as JSON text."""
    consumed_events: Texts | None
    produced_events: Texts | None
    metadata: Mapping[str, Any] | None
    locality: Mapping[str, Any] | None
    weight: int | None
    ttl: float | None
    """How long the lease lasts after a heartbeat, in seconds."""
    reap_after: float | None
    """How long the instance stays as `offline` after its lease has expired, in seconds."""
    checks: Sequence[Mapping[str, Any]] | None
    """Checks by the nodes, such as `[{"path": "/health"}]`. The instance is `error` unless all of them pass."""
    health_check: Mapping[str, Any] | None
    status: Status | None
    signature: str | None
    public_key: str | None


class Filters(TypedDict, total=False):
    """Selects instances, as `GET /api/services` does. Most filters are a text or a list of texts.

    An instance must have all `tags` and all `capabilities`, and meet every `selector`. Of every other list, one value
    is enough.
    """

    name: Texts | None
    type: Texts | None
    tags: Texts | None
    capabilities: Texts | None
    status: Texts | None
    visibility: Texts | None
    owner: Texts | None
    protocol: Texts | None
    version: Texts | None
    consumed_event: Texts | None
    produced_event: Texts | None
    host: Texts | None
    """The host in the instance's URL, or the machine that `rollcall sync` names for it."""
    region: Texts | None
    zone: Texts | None
    selector: Texts | None
    q: str | None
    """The beginning of the service's name, in upper or lower case, or of the instance's id."""
    suspect: bool | None
    """Whether protection keeps the instance registered although its lease has expired."""


NAME_BYTES_MAX = 256 - 13
"""How much of a name fits into an id, before a dash and 12 digits."""

LISTS = ("tags", "capabilities", "consumed_events", "produced_events")
SECONDS = ("ttl", "reap_after")
DESCRIPTIONS: Mapping[str, Callable[[str, object], object]] = {
    "tools": _description.tools,
    "server_info": _description.server_info,
    "card": _description.card,
}

EXPRESSIONS = ("version", "selector", "q")
"""Nodes do not split these filters at commas, so the SDK sends them as they are."""

Params = tuple[tuple[str, str], ...]
"""The query of a URL."""


def check_names(function: str, given: Mapping[str, object], known: type[Fields | Filters]) -> None:
    """Raises `TypeError` for an argument that does not exist, as Python does for its own."""
    names = known.__annotations__
    for name in given:
        if name == "task":
            raise TypeError(
                f"{function}() has no argument 'task'; only search(), find(), pick() and directory() have"
            )
        if name not in names:
            similar = get_close_matches(name, names, n=1, cutoff=0.5)
            hint = f"; did you mean '{similar[0]}'?" if similar else ""
            raise TypeError(f"{function}() has no argument '{name}'{hint}")


def registration(function: str, fields: Fields) -> dict[str, Any]:
    """Returns the members of a registration in the form of the HTTP API. None stands for a member to leave out."""
    check_names(function, fields, Fields)
    members: dict[str, Any] = {}
    for name, value in fields.items():
        if name in SECONDS:
            members[f"{name}_ms"] = None if value is None else milliseconds(function, name, value)
        elif name in LISTS and isinstance(value, str):
            members[name] = [value]
        elif name in DESCRIPTIONS and value is not None:
            members[name] = DESCRIPTIONS[name](function, value)
        else:
            members[name] = value
    return members


def document(function: str, name: str, url: str, fields: Fields) -> dict[str, Any]:
    """Returns a complete registration. It is a copy, so the program can go on to change its own objects."""
    check_text(f"{function}() needs a text as 'name'", name)
    check_text(f"{function}() needs a text as 'url'", url)
    members = registration(function, fields)
    if members.get("server_info") is not None and members.get("tools") is None:
        raise TypeError(f"{function}() needs 'tools' with 'server_info', such as `tools=await server.list_tools()`")
    if members.get("id") is None:
        if "signature" in members:
            raise ValueError("a registration that is already signed needs the id that the signature covers")
        members["id"] = new_id(name)
    present = {name: value for name, value in members.items() if value is not None}
    return copy({"name": name, "url": url, **present})


def source(
    mcp: str | None, a2a: str | None, name: str | None, headers: Mapping[str, str] | None, fields: Fields
) -> dict[str, Any]:
    """Returns a registration by address."""
    if (mcp is None) == (a2a is None):
        raise TypeError("register_by_address() needs either 'mcp' or 'a2a'")
    if given := DESCRIPTIONS.keys() & fields.keys():
        raise TypeError(f"register_by_address() has no argument '{min(given)}', because the nodes read the agent")
    members = {"mcp": mcp, "a2a": a2a, "name": name, **registration("register_by_address", fields)}
    members["headers"] = dict(headers) if headers else None
    return copy({member: value for member, value in members.items() if value is not None})


def check_text(rule: str, value: object) -> None:
    """Raises `TypeError` for a value that is no text."""
    if not isinstance(value, str):
        raise TypeError(f"{rule}, not {value!r}")


def copy(members: Mapping[str, Any]) -> dict[str, Any]:
    """Copies what will be sent as JSON, and raises an error at once if JSON cannot express it."""
    copied: dict[str, Any] = json.loads(json.dumps(members, allow_nan=False))
    return copied


def new_id(name: str) -> str:
    """Returns an id that no other instance has, and that people recognize."""
    return f"{name.encode()[:NAME_BYTES_MAX].decode(errors='ignore')}-{secrets.token_hex(6)}"


def query(function: str, filters: Filters, task: str | None = None) -> Params:
    """Returns the parameters of a search."""
    check_names(function, filters, Filters)
    params = tuple((name, text) for name, value in filters.items() for text in _texts(function, name, value))
    if task is None:
        return params
    check_text(f"{function}() needs a text as 'task'", task)
    return (*params, ("task", task))


def excluded(instances: Instances | None) -> list[str]:
    """Returns the ids that a pick must leave out."""
    several = [instances] if isinstance(instances, (Service, str)) else instances or ()
    ids = [each.id if isinstance(each, Service) else each for each in several]
    for id in ids:
        check_text("pick() needs instances or their ids as 'exclude'", id)
    return list(dict.fromkeys(ids))


def pick_query(filters: Filters, task: str | None, exclude: Instances | None) -> Params:
    """Returns the parameters of a pick."""
    return (*query("pick", filters, task), *(("exclude", id) for id in excluded(exclude)))


def milliseconds(function: str, name: str, seconds: object) -> int:
    """Converts a duration for the HTTP API."""
    if not is_number(seconds):
        raise TypeError(f"{function}() needs a number of seconds as '{name}', not {seconds!r}")
    return round(seconds * 1000)


def _texts(function: str, name: str, value: object) -> list[str]:
    if value is None:
        return []
    if name == "suspect" and isinstance(value, bool):
        value = str(value).lower()
    values: Iterable[Any] = [value] if isinstance(value, str) else cast(Any, value)
    if not isinstance(values, (list, tuple, set, frozenset)) or not all(isinstance(text, str) for text in values):
        raise TypeError(f"{function}() needs a text or a list of texts as '{name}', not {value!r}")
    return [text if name in EXPRESSIONS else _escape(text) for text in values]


def _escape(text: str) -> str:
    """Escapes a text, so that a node reads it as one value: it splits at commas, and ignores blanks around values."""
    return re.sub(r"[\\,]|^\s+|\s+\Z", lambda special: "".join(f"\\{char}" for char in special[0]), text)
