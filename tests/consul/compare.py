"""Sends the same requests to Consul and to Rollcall, and compares what clients see after each.

A run has two halves: it records Consul's answers, and replays the recording at Rollcall. The gate runs only the
second half, with the files in `recorded`.
"""

import argparse
import json
import lzma
import os
import random
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass
from pathlib import Path
from string import Template
from typing import Any

import differences
import servers
from backends import Backends, healthy_backends
from sequences import BACKENDS, Step, each_kind_of_check, random_steps, tags_from_outside
from views import View, look

RECORDED = Path(__file__).with_name("recorded")
RECORDED_SEEDS = (1, 2)
STEPS = 40
# Sequences spend most of their time waiting for checks.
AT_ONCE = 5
# Consul does not say when its checks have run, so its answers count once they have not changed for so long. This is
# more than two intervals of a check.
QUIET_S = 2.5
SETTLE_S_MAX = 60


@dataclass(frozen=True)
class Result:
    """Consul's answer to a step, and what clients saw afterwards."""

    step: Step
    status: int
    view: View


def perform(step: Step, registry: servers.Registry, backends: Backends) -> tuple[int, Any]:
    """Returns the status and the answer."""
    if step.path == BACKENDS:
        backends.set_state(step.machine, step.body)
        return 200, ""
    # An agent's `localhost` is its machine. These agents share one, so they get the address that is meant.
    localhost = step.machine if registry.has_agents else "localhost"
    body = Template(json.dumps(step.body)).substitute(backends.ports, machine=step.machine, localhost=localhost)
    return registry.send(step.machine, "PUT", step.path, json.loads(body))


def record(program: str, steps: list[Step]) -> list[Result]:
    """Sends the steps to a new cluster of Consul."""
    with (
        tempfile.TemporaryDirectory() as directory,
        healthy_backends(Path(directory)) as backends,
        servers.consul(program, Path(directory)) as consul,
    ):
        return [Result(step, perform(step, consul, backends)[0], _settled(consul, step)) for step in steps]


def _settled(consul: servers.Registry, step: Step) -> View:
    view = look(consul)
    deadline = time.monotonic() + SETTLE_S_MAX
    # An agent tells the server of a change before it answers the request.
    while step.takes_time:
        time.sleep(QUIET_S)
        earlier, view = view, look(consul)
        if earlier == view:
            break
        if time.monotonic() > deadline:
            raise SystemExit(f"Consul's answers keep changing after {step}")
    return view


def replay(program: str, results: list[Result], patience_s: float, seen: set[str]) -> list[str]:
    """Describes the first step after which a new node differs, if any. Adds intended differences to `seen`."""
    with (
        tempfile.TemporaryDirectory() as directory,
        healthy_backends(Path(directory)) as backends,
        servers.rollcall(program, Path(directory)) as rollcall,
    ):
        history = []
        before: View = {}
        for number, result in enumerate(results, 1):
            step = differences.for_rollcall(result.step, result.status, before)
            status, answer = perform(step, rollcall, backends)
            history.append(f"{number:3} {step.machine} {step.path} {json.dumps(step.body)} -> {status}")
            expected_status = differences.expected_status(step, result.status, before, seen)
            if status != expected_status:
                return [*history, f"expected the status {expected_status}, but got {status}: {answer}"]
            if step in differences.examples():
                continue
            expected, before = differences.expected_view(result.view, seen), result.view
            deadline = time.monotonic() + patience_s
            while faults := list(_unequal(expected, look(rollcall))):
                if not step.takes_time or time.monotonic() > deadline:
                    return history + faults
                time.sleep(0.4)
        return []


def _unequal(expected: View, actual: View) -> Iterator[str]:
    for question in expected:
        consul, rollcall = (
            Counter(json.dumps(row, sort_keys=True) for row in view[question]) for view in (expected, actual)
        )
        if consul != rollcall:
            yield f"{question}:"
            yield from (f"  only Consul:   {row}" for row in consul - rollcall)
            yield from (f"  only Rollcall: {row}" for row in rollcall - consul)


def save(file: Path, results: list[Result]) -> None:
    """Writes one line of JSON for each step."""
    file.write_bytes(lzma.compress("".join(json.dumps(asdict(result)) + "\n" for result in results).encode()))


def load(file: Path) -> list[Result]:
    """Reads what `save` wrote."""
    lines = map(json.loads, lzma.decompress(file.read_bytes()).splitlines())
    return [Result(Step(**line["step"]), line["status"], line["view"]) for line in lines]


def _program(variable: str) -> str:
    path = os.environ.get(variable, "")
    if not os.access(path, os.X_OK):
        raise SystemExit(f"{variable} must name a program, but is {path!r}")
    return path


def _positive(text: str) -> int:
    if not text.isdecimal() or int(text) == 0:
        raise argparse.ArgumentTypeError("must be a whole number above 0")
    return int(text)


def main() -> int:
    """Returns 1 if Rollcall differs in a way that is not in the list."""
    parser = argparse.ArgumentParser(prog="scripts/long/compare-consul", description=__doc__)
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--seed", type=int, nargs="+", help="the seeds of the sequences (default: five new ones)")
    mode.add_argument("--record", action="store_true", help="write the gate's recordings again, and replay them")
    mode.add_argument("--replay", action="store_true", help="replay the gate's recordings, without Consul")
    parser.add_argument("--steps", type=_positive, default=STEPS, help="of a sequence (default: %(default)s)")
    parser.add_argument("--patience", type=_positive, default=60, help="seconds that a check may take at Rollcall")
    options = parser.parse_args()
    rollcall = _program("ROLLCALL_BIN")
    is_recorded = options.record or options.replay
    seeds = RECORDED_SEEDS if is_recorded else options.seed or random.sample(range(1_000_000), AT_ONCE)
    sequences = {f"seed-{seed}": random_steps(seed, options.steps) for seed in seeds}
    if not options.seed:
        sequences["tags"] = tags_from_outside()
    if is_recorded:
        sequences |= {"checks": each_kind_of_check(), "differences": differences.examples()}
    seen: set[str] = set()

    def run(name: str) -> bool:
        file = RECORDED / f"{name}.jsonl.xz"
        results = load(file) if options.replay else record(_program("CONSUL_BIN"), sequences[name])
        if options.record:
            save(file, results)
        faults = replay(rollcall, results, options.patience, seen)
        seed = name.partition("-")[2]
        again = f"--seed {seed} --steps {options.steps}" if seed and not is_recorded else "--replay"
        verdict = f"differs; repeat it by {parser.prog} {again}" if faults else f"{len(results)} steps agree"
        print("\n".join([*faults, f"{name}: {verdict}\n"]), end="", flush=True)
        return not faults

    if unequal := differences.documented() ^ differences.NAMES:
        raise SystemExit(f"only one of differences.py and {differences.PAGE} has {sorted(unequal)}")
    with ThreadPoolExecutor(AT_ONCE) as pool:
        if not all(list(pool.map(run, sequences))):
            return 1
    if is_recorded and (unseen := differences.NAMES - seen):
        raise SystemExit(f"no recording shows the differences {sorted(unseen)}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
