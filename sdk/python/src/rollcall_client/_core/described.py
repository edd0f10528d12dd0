"""The form of `POST /api/sources` by which a registration brings its MCP tools or its A2A card along."""

from collections.abc import Mapping
from typing import Any

from .._description import MEMBERS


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
    if document.get("card") is not None:
        return {"registration": own, "a2a": document["card"]}
    server: Mapping[str, str] = document.get("server_info") or {}
    return {"registration": own, "mcp": {"transport": "streamable-http", **server, "tools": document["tools"]}}
