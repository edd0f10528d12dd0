"""Compares the figures of one scenario with the promises, or with the limits that its client declares."""

import traceback
from collections.abc import Mapping, Sequence

from .client import Limit
from .load import Call
from .processes import FailedError


class Verdict:
    """Collects figures and faults. A fault does not end the scenario, so a run shows all figures."""

    def __init__(self, client: str, scenario: str, limits: Mapping[str, Limit]) -> None:
        self.client = client
        self.scenario = scenario
        self.figures: list[str] = []
        self.faults: list[str] = []
        self.duration_s = 0.0
        self._limits = limits

    def allowed(self, figure: str, promised: float) -> float:
        """Returns the highest value that would pass, so that a scenario knows how long to wait."""
        limit = self._limits.get(f"{self.scenario}.{figure}")
        return limit.at_most if limit else promised

    def judge(self, figure: str, value: float, at_most: float, detail: str = "") -> None:
        """Notes a figure. If it breaks the promise or leaves the client's limit, `detail` explains the fault."""
        limit = self._limits.get(f"{self.scenario}.{figure}")
        shown = f"{figure}={round(value, 1):g}"
        self.figures.append(f"{shown} (a limit)" if limit else shown)
        if limit and not limit.at_least <= value <= limit.at_most:
            self.faults.append(f"{shown} is outside the limit of {limit.at_least:g} to {limit.at_most:g}. {detail}")
        if not limit and value > at_most:
            self.faults.append(f"{shown} is above {at_most:g}. {detail}")

    def judge_calls(self, calls: Sequence[Call]) -> None:
        """Notes the figure `failed_calls`, which must be 0."""
        errors = [call.error for call in calls if call.error]
        self.require(bool(calls), "no call was made")
        self.figures.append(f"calls={len(calls)}")
        self.judge("failed_calls", len(errors), 0, f"The first: {errors[0]}" if errors else "")

    def require(self, holds: bool, otherwise: str) -> None:
        """Notes a fault that has no figure."""
        if not holds:
            self.faults.append(otherwise)


def describe(error: Exception) -> str:
    """Any error but `FailedError` is a fault of the harness, and needs its stack."""
    return str(error) if isinstance(error, FailedError) else traceback.format_exc()


def format_verdict(verdict: Verdict) -> str:
    """Returns a row of the table, and a line for each fault."""
    result = "FAILED" if verdict.faults else "ok"
    row = f"{verdict.client:<24} {verdict.scenario:<16} {result:<7}{verdict.duration_s:4.0f} s  "
    return "\n    ".join([(row + " ".join(verdict.figures)).rstrip(), *verdict.faults])
