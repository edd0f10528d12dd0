"""Sends the same sequences to the original and to a node, and compares each answer."""

import json
import re
from collections.abc import Iterator
from typing import Any

from . import differences
from .answers import JSON, Answer, ask, send
from .sequences import SEQUENCES, Request

# One fault tends to show in many answers. The first of them are enough to find it.
SHOWN_ANSWERS_MAX = 5


def judge(original_port: int, rollcall_port: int) -> bool:
    """Prints a verdict for each sequence, and returns whether all differences are intended. Both must be empty."""
    seen: set[str] = set()
    has_passed = True
    for sequence in SEQUENCES:
        requests = list(sequence())
        reports = list(_compare(requests, original_port, rollcall_port, seen))
        for port in (original_port, rollcall_port):
            _deregister_all(port)
        verdict = f"{len(reports)} of {len(requests)} answers differ" if reports else f"{len(requests)} answers agree"
        print(*reports[:SHOWN_ANSWERS_MAX], f"{sequence.__name__}: {verdict}", sep="\n", flush=True)
        has_passed &= not reports
    if unseen := differences.NAMES - seen:
        print(f"no answer of the original needs the rules {sorted(unseen)}")
    return has_passed and not unseen


def _compare(requests: list[Request], original_port: int, rollcall_port: int, seen: set[str]) -> Iterator[str]:
    """Describes each answer that differs."""
    names = {request.path.removeprefix("apps/").upper() for request in requests if request.method == "POST"}
    for number, request in enumerate(requests, 1):
        expected = differences.expected_answer(request, ask(original_port, request, names), seen)
        actual = ask(rollcall_port, request, names)
        if faults := list(_faults(expected, actual)):
            yield "\n      ".join([f"{number:5} {request.method} {request.path}", *faults])


def _faults(expected: Answer, actual: Answer) -> Iterator[str]:
    if expected.status != actual.status:
        yield f"expected the status {expected.status}, but got {actual.status}"
        return
    for media_type, body in expected.bodies.items():
        yield from _unequal(f"{media_type}: ", body, actual.bodies[media_type])


def _unequal(place: str, expected: Any, actual: Any) -> Iterator[str]:
    """Compares values by their JSON, so that their types count too."""
    if isinstance(expected, dict) and isinstance(actual, dict):
        yield from (f"{place}/{name} is missing" for name in expected if name not in actual)
        yield from (f"{place}/{name} is not expected" for name in actual if name not in expected)
        for name in filter(actual.__contains__, expected):
            yield from _unequal(f"{place}/{name}", expected[name], actual[name])
    elif isinstance(expected, list) and isinstance(actual, list):
        expected_names = list(map(_name_of, expected))
        actual_names = list(map(_name_of, actual))
        if expected_names != actual_names:
            yield f"{place}: expected {expected_names}, but got {actual_names}"
            return
        for name, expected_entry, actual_entry in zip(expected_names, expected, actual, strict=True):
            yield from _unequal(f"{place}[{name}]", expected_entry, actual_entry)
    else:
        is_pattern = isinstance(expected, re.Pattern)
        wanted = expected.pattern if is_pattern else json.dumps(expected, default=str)
        found = json.dumps(actual)
        if not re.fullmatch(wanted if is_pattern else re.escape(wanted), found):
            yield f"{place}: expected {wanted}, but got {found}"


def _name_of(entry: dict[str, Any]) -> str:
    """The name of an application, or the ID of an instance."""
    return str(entry.get("name", entry.get("instanceId")))


def _deregister_all(port: int) -> None:
    """Rollcall's leases end sooner, so what a sequence leaves behind could change the hashes of a later one."""
    _, body = send(port, Request("GET", "apps/"), JSON)
    for instance in Answer(200, {JSON: json.loads(body)}).instances():
        send(port, Request("DELETE", f"apps/{instance['app']}/{instance['instanceId']}"), JSON)
