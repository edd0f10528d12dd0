"""Calls by the official clients of Python and JavaScript."""

from pathlib import Path

from harness.processes import Process, until
from harness.verdict import Verdict

from agents.stage import Stage

from .provider import Protocol

CALLERS = Path(__file__).resolve().parent / "callers"

LEGACY = "legacy"
"""The newest version of MCP before 2026-07-28."""

MODERN = "2026-07-28"

COMPLETED = "TASK_STATE_COMPLETED"


def start_callers(stage: Stage, speaks: Protocol, *arguments: str) -> list[Process]:
    """Starts one caller in each language. The programs in `callers` say what the arguments are."""
    python_code = (CALLERS / f"call_{speaks}.py").read_text()
    node_code = (CALLERS / f"call-{speaks}.mjs").read_text()
    authority = {"NODE_EXTRA_CA_CERTS": str(stage.cluster.ca_file)}
    return [
        stage.start("python-caller", stage.python("caller.py", python_code, *arguments)),
        stage.start("node-caller", stage.node("caller.mjs", node_code, *arguments), authority),
    ]


def results_of(callers: list[Process]) -> dict[str, str]:
    """Waits until the callers have ended. Returns what each got, or else its last words."""
    until("the callers have ended", lambda: all(caller.has_ended() for caller in callers))
    results = {}
    for caller in callers:
        output = caller.log.read_text()
        _, has_result, result = output.partition("result: ")
        results[caller.log.stem] = result.splitlines()[0] if has_result else f"no result: {output[-300:]}"
    return results


def require_results(verdict: Verdict, callers: list[Process], expected: str) -> None:
    """Notes a fault for each caller that got something else."""
    for caller, result in results_of(callers).items():
        verdict.require(result == expected, f"{caller} got {result}")
