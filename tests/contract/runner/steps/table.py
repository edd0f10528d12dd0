"""Finds the function for a line."""

import re
from collections.abc import Awaitable, Callable

from ..world import World

Step = Callable[..., Awaitable[None]]

SERVERS = r"([a-z]\d(?: [a-z]\d)*)"
"""The name of a node or a proxy is a letter and a digit."""

_STEPS: dict[str, Step] = {}


def step(pattern: str) -> Callable[[Step], Step]:
    """The function gets the world, and the text of each group. A group that did not match is empty."""
    return lambda function: _STEPS.setdefault(pattern, function)


def find(line: str) -> Callable[[World], Awaitable[None]]:
    """Exactly one step must match."""
    found = [(function, match) for pattern, function in _STEPS.items() if (match := re.fullmatch(pattern, line))]
    assert len(found) == 1, f"{len(found)} steps match `{line}`"
    function, match = found[0]
    return lambda world: function(world, *match.groups(""))
