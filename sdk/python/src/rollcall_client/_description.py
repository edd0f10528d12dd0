"""Writes what MCP and A2A libraries say about an agent as JSON. The nodes map it to a registration.

The SDK depends on none of these libraries, so it knows their objects only by their methods.
"""

import json
from collections.abc import Iterable, Mapping
from contextlib import suppress
from importlib import import_module
from typing import Any, cast

MEMBERS = ("tools", "server_info", "card")
"""A document has these beside the members of a registration."""


def tools(function: str, given: object) -> list[str]:
    """Returns the JSON text of each tool."""
    listed: Any = _parsed(function, "tools", given) if isinstance(given, (str, bytes)) else given
    # The result of `tools/list` has the tools as a member.
    if isinstance(listed, Mapping):
        by_name = cast(Mapping[str, object], listed)
        listed = by_name.get("tools")
    else:
        listed = getattr(listed, "tools", listed)
    # A single tool of pydantic is iterable too.
    if not hasattr(listed, "__iter__") or hasattr(listed, "model_dump") or isinstance(listed, (str, Mapping)):
        kind = type(given).__name__
        raise TypeError(f"{function}() needs a list as 'tools', such as `await server.list_tools()`, not a {kind}")
    texts: list[str] = []
    for place, tool in enumerate(listed):
        # FastMCP's own class has other members than the protocol's tool, and a set among them.
        as_listed = tool.to_mcp_tool() if hasattr(tool, "to_mcp_tool") else tool
        texts.append(_text(_named_object(function, f"tools[{place}]", as_listed)))
    return texts


def server_info(function: str, given: object) -> dict[str, str]:
    """Returns what an MCP server says about itself at the start of a session."""
    said: dict[str, str] = {}
    for name in ("name", "title", "version", "description", "instructions"):
        value = cast(Any, given).get(name) if isinstance(given, Mapping) else getattr(given, name, None)
        if isinstance(value, str) and value and not isinstance(given, str):
            said[name] = value
    if not said:
        raise TypeError(f"{function}() needs an MCP server or a dict such as its `serverInfo` as 'server_info'")
    # Version 1 of mcp does not show the version that its server reports.
    if "version" not in said:
        with suppress(AttributeError):
            low_level = cast(Any, given)._mcp_server  # noqa: SLF001
            said["version"] = str(low_level.create_initialization_options().server_version)
    if instructions := said.pop("instructions", None):
        said.setdefault("description", instructions)
    return said


def card(function: str, given: object) -> str:
    """Returns the text of an A2A card."""
    is_protobuf = hasattr(given, "DESCRIPTOR") and not isinstance(given, type)
    members = _named_object(function, "card", _protobuf_card(given) if is_protobuf else given)
    # A text stays as it is, because a signature in the card may cover it.
    if isinstance(given, bytes):
        return given.decode()
    return given if isinstance(given, str) else _text(members)


def _protobuf_card(message: object) -> object:
    try:
        # The agent serves its card by this function, which adds the members that clients of A2A 0.3 need.
        to_dict = import_module("a2a.server.request_handlers.response_helpers").agent_card_to_dict
    except ImportError, AttributeError:
        to_dict = import_module("google.protobuf.json_format").MessageToDict
    return to_dict(message)


def _named_object(function: str, argument: str, given: Any) -> dict[str, Any]:
    members = given
    if isinstance(given, (str, bytes)):
        members = _parsed(function, argument, given)
    elif hasattr(given, "model_dump"):
        members = given.model_dump(mode="json", by_alias=True, exclude_none=True)
    if not isinstance(members, Mapping):
        kind = type(given).__name__
        raise TypeError(f"{function}() needs a library's object, a dict or JSON text as '{argument}', not a {kind}")
    named = dict(cast(Mapping[str, Any], members))
    # The nodes would leave a tool without a name out, and the program would not learn of it.
    if not isinstance(named.get("name"), str) or not named["name"]:
        raise ValueError(f"{function}() needs a name in '{argument}'")
    return named


def _parsed(function: str, argument: str, text: str | bytes) -> Any:
    try:
        return json.loads(text)
    except ValueError as error:
        raise ValueError(f"{function}() got a text as '{argument}' that is no JSON: {error}") from None


def _text(members: Mapping[str, Any]) -> str:
    text = json.dumps(members, ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=_plain)
    # A text that UTF-8 cannot express then fails in the program's call, and not in the background.
    return text.encode().decode()


def _plain(value: Any) -> Any:
    """Converts what a dict from a plain `model_dump()` can still contain."""
    if isinstance(value, (set, frozenset)):
        # In a fixed order, so that replicas register the same text.
        return sorted(cast(Iterable[Any], value), key=str)
    if isinstance(value, Mapping):
        return dict(cast(Mapping[str, Any], value))
    if hasattr(value, "model_dump"):
        return value.model_dump(mode="json", by_alias=True, exclude_none=True)
    raise TypeError(f"JSON cannot express a {type(value).__name__} in a tool or a card")
