"""The form of `POST /api/sources` by which a registration brings its MCP tools or its A2A card along."""

from collections.abc import Mapping
from typing import Any

from .._description import MEMBERS
from ..errors import RefusedError
from .answers import NOT_FROM_NODE

TOO_OLD = "the nodes are too old to register tools or a card: upgrade them, or give 'capabilities' instead"
TOO_LARGE = "the nodes are too old for so many tools: upgrade them"

OLD_BODY_BYTES_MAX = 1 << 20
"""Nodes of version 0.5 and older take no larger request."""


def is_described(document: Mapping[str, Any]) -> bool:
    """Whether the registration has tools or a card."""
    return document.get("tools") is not None or document.get("card") is not None


def check(document: Mapping[str, Any], signs: bool) -> None:
    """Raises an error for what no node accepts, so that a program learns of it at once, also with `wait=False`."""
    if document.get("tools") is not None and document.get("card") is not None:
        raise TypeError("an instance has either 'tools' or a 'card': register two instances to offer both")
    if is_described(document) and (signs or document.get("signature") or document.get("public_key")):
        raise ValueError(
            "a registration with 'tools' or a 'card' cannot be signed, because the nodes add to it: "
            "give 'capabilities' instead, or use a client without 'signing_key' and ROLLCALL_SIGN_KEY"
        )


def registration(document: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the members of the registration itself."""
    return {name: value for name, value in document.items() if name not in MEMBERS}


def body(document: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the request for a registration with tools or a card."""
    own = registration(document)
    has_card = document.get("card") is not None
    # Nodes of version 0.5 and older would leave the type at `service`.
    own["type"] = own.get("type") or ("agent" if has_card else "tool")
    if has_card:
        return {"registration": own, "a2a": document["card"]}
    server: Mapping[str, str] = document.get("server_info") or {}
    return {"registration": own, "mcp": {"transport": "streamable-http", **server, "tools": document["tools"]}}


def explained(error: RefusedError) -> RefusedError:
    """Returns a refusal that says so if the age of the nodes may be its cause."""
    lacks_route = error.status in (404, 405) and error.code != NOT_FROM_NODE
    lacks_member = error.status == 400 and "known" in error.faults.get("registration", "")
    if lacks_route or lacks_member:
        return type(error)(error.status, error.code, TOO_OLD, error.request_id)
    if error.status == 413 and f" {OLD_BODY_BYTES_MAX} bytes" in error.detail:
        return type(error)(error.status, error.code, f"{error.detail}; {TOO_LARGE}", error.request_id, error.faults)
    return error
