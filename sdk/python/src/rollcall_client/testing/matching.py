"""The filters of a search."""

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any, get_args
from urllib.parse import urlsplit

from ..arguments import EXPRESSIONS, Filters
from ..service import Status, capability_name
from .instance import Instance
from .problem import ProblemError, check

Matches = Callable[[Instance | None], bool]

SPECIAL = {"consumed_event": "consumed_events", "produced_event": "produced_events"}

SINGLE = ("q", "suspect")

RANGE = re.compile(r"v?\d+(\.(\d+|x))?(\.x)?|.*[\^~<>=*,\s].*")
"""Versions such as `1.2`, which means `1.2.x`, and everything with an operator."""


def matcher(params: Sequence[tuple[str, str]], known: frozenset[str]) -> Matches:
    """Returns whether an instance matches. Refuses parameters that a node would refuse, or that this one lacks."""
    wanted: dict[str, set[str]] = {}
    faults: dict[str, str] = {}
    for name, text in params:
        if name == "selector":
            faults[name] = "is not supported by FakeCluster"
        elif name == "version" and RANGE.fullmatch(text):
            faults[name] = f"is a range, and FakeCluster supports only exact versions: {text}"
        elif name in SINGLE and name in wanted:
            faults[name] = "must not be given twice"
        elif name in Filters.__annotations__:
            wanted.setdefault(name, set()).update([text] if name in EXPRESSIONS else values(text))
        elif name not in known:
            faults[name] = "is not a known parameter"
    if unknown := wanted.get("status", set()) - set(get_args(Status)):
        faults["status"] = f"has unknown values: {', '.join(sorted(unknown))}"
    if not wanted.get("suspect", set()) <= {"true", "false"}:
        faults["suspect"] = "must be one of true, false"
    check(faults)

    def matches(instance: Instance | None) -> bool:
        if instance is None or ("status" not in wanted and instance.status == "offline"):
            return False
        shown = instance.shown()
        return all(_fits(name, texts, shown) for name, texts in wanted.items())

    return matches


def values(text: str) -> list[str]:
    """Splits a filter at its commas. A backslash makes the next special character part of the value."""
    pieces = re.findall(r"\\[\\,()=!\s]|.", text, flags=re.DOTALL)
    found: list[list[str]] = [[]]
    for piece in pieces:
        if piece == ",":
            found.append([])
        else:
            found[-1].append(piece)
    return [_value(pieces) for pieces in found]


def _value(pieces: list[str]) -> str:
    while pieces and pieces[0].isspace():
        pieces = pieces[1:]
    while pieces and pieces[-1].isspace():
        pieces = pieces[:-1]
    return "".join(piece[-1] for piece in pieces)


def _fits(name: str, texts: set[str], shown: Mapping[str, Any]) -> bool:
    if name == "tags":
        return texts <= set(shown["tags"])
    if name == "capabilities":
        return texts <= set(map(capability_name, shown["capabilities"]))
    if name in SPECIAL:
        return bool(texts & set(shown[SPECIAL[name]]))
    if name in ("region", "zone"):
        return shown.get("locality", {}).get(name) in texts
    if name == "host":
        hosts = (urlsplit(str(shown["url"])).hostname, shown["metadata"].get("rollcall-machine"))
        return any(_host(host) in map(_host, texts) for host in hosts if isinstance(host, str))
    if name == "version":
        return _version(shown.get("version", "")) in set(map(_version, texts))
    if name == "q":
        return all(_begins(text, shown) for text in texts)
    if name == "suspect":
        # Nothing protects the instances of a FakeCluster.
        return texts == {"false"}
    return shown.get(name) in texts


def _begins(text: str, shown: Mapping[str, Any]) -> bool:
    return str(shown["name"]).lower().startswith(text.lower()) or str(shown["id"]).startswith(text)


def _host(text: str) -> str:
    return text.strip("[]").lower()


def _version(text: str) -> str:
    return text.removeprefix("v").partition("+")[0]


def number(params: Sequence[tuple[str, str]], name: str, default: int, largest: int) -> int:
    """Reads a whole number."""
    text = dict(params).get(name, str(default))
    if not text.isdecimal() or not 0 < int(text) <= largest:
        message = f"must be a whole number from 1 to {largest}"
        raise ProblemError(400, "invalid_request", f"{name} {message}", {name: message})
    return int(text)
