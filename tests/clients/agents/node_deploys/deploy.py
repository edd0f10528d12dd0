"""The steps that the scenarios share: packages, slow answers, continuous calls, and the end of a replica."""

import contextlib
import signal
from collections.abc import Iterator
from pathlib import Path

from harness.load import Call
from harness.processes import FailedError, Launch, Process, until
from harness.verdict import Verdict

from agents import packages
from agents.stage import Stage, replace_once

HERE = Path(__file__).resolve().parent

PAUSE_S = 6.5

_SLOW_HELLO = 'await new Promise((resolve) => setTimeout(resolve, Math.random() < 0.2 ? 9000 : 20, "Hello"))'


def modules() -> Path:
    """Returns a `node_modules` with this suite's packages and the packed SDK."""
    return packages.node_modules(HERE)


def program(name: str) -> str:
    """Returns the text of one of this suite's own programs."""
    return (HERE / "programs" / name).read_text()


def node(stage: Stage, name: str, code: str, *arguments: str) -> Launch:
    """As `Stage.node`, with this suite's packages."""
    return stage.node(name, code, *arguments, modules=modules())


def with_slow_answers(code: str) -> str:
    """Lets every fifth call outlast the pause."""
    return replace_once(code, '"Hello"', _SLOW_HELLO)


def wait_for_output(process: Process, words: str, times: int = 1) -> None:
    """Fails if the process ends without these words."""

    def has_output() -> bool:
        has_ended = process.has_ended()
        if process.log.read_text().count(words) >= times:
            return True
        if has_ended:
            raise FailedError(f"{process.log.stem} ended before it said `{words}`; see {process.log}")
        return False

    until(f"{process.log.stem} says `{words}`", has_output, deadline_s=60)


def run_to_success(stage: Stage, name: str, launch: Launch) -> None:
    """Runs a command, and fails unless it exits with 0."""
    process = stage.start(name, launch)
    until(f"{name} has ended", process.has_ended)
    if process.exit_code != 0:
        raise FailedError(f"{name} ended with code {process.exit_code}; see {process.log}")


def active_ids(stage: Stage, port: int) -> set[str]:
    """Returns the ids of the active instances at this port. Workers share one."""
    at_port = [instance for instance in stage.instances() if instance["url"].endswith(f":{port}")]
    return {instance["id"] for instance in at_port if instance["status"] == "active"}


@contextlib.contextmanager
def continuous_calls(stage: Stage, verdict: Verdict) -> Iterator[None]:
    """Calls the service `web` during the block. No call may fail."""
    caller = stage.start("caller", node(stage, "caller.mjs", program("caller.mjs")))
    wait_for_output(caller, "call:", times=60)
    yield
    caller.terminate()
    lines = caller.log.read_text().splitlines()
    answers = [line.removeprefix("call: ") for line in lines if line.startswith("call: ")]
    verdict.require(caller.exit_code == 0, f"the caller ended with code {caller.exit_code}")
    verdict.judge_calls([Call(0, error=None if answer == "Hello" else answer or "no body") for answer in answers])


def stop(stage: Stage, verdict: Verdict, replica: Process, port: int) -> None:
    """Sends SIGTERM. The replica must end by itself, and deregister its instances."""
    replica.send(signal.SIGTERM)
    until(f"{replica.log.stem} has ended", replica.has_ended, deadline_s=30)
    verdict.require(not stage.instance_at(port), f"an instance of {replica.log.stem} is still registered")
