"""Reads scenarios from their texts."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path


@dataclass
class Scenario:
    """A claim, the rules that it tests, and its steps with their line numbers."""

    path: Path
    claim: str
    rules: list[str]
    steps: list[tuple[int, str]] = field(default_factory=list)


def read(path: Path) -> Iterator[Scenario]:
    """A line at the margin begins a scenario, and the indented lines are its steps."""
    found: list[Scenario] = []
    for number, line in enumerate(path.read_text().splitlines(), 1):
        if not (text := line.partition("#")[0].rstrip()):
            continue
        if text.startswith(" "):
            found[-1].steps.append((number, text.strip()))
        elif head := re.fullmatch(r"(.+) \(rules? (.+)\)", text):
            found.append(Scenario(path, head[1], head[2].split(", ")))
        else:
            raise SystemExit(f"{path}:{number}: a claim must end with its rules, such as `(rules 1, 6)`")
    for scenario in found:
        yield from _variants(scenario)


def _variants(scenario: Scenario) -> Iterator[Scenario]:
    """A step with `{a | b}` makes one scenario for each choice."""
    choices = re.search(r"\{(.+)\}", "\n".join(text for _, text in scenario.steps))
    if not choices:
        yield scenario
        return
    for choice in choices[1].split(" | "):
        steps = [(number, text.replace(choices[0], choice)) for number, text in scenario.steps]
        yield Scenario(scenario.path, f"{scenario.claim} [{choice}]", scenario.rules, steps)
