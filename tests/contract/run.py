"""Runs the scenarios of the clients' contract. See README.md."""

import argparse
import asyncio
import multiprocessing
import re
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator
from multiprocessing.pool import AsyncResult
from pathlib import Path

from runner import steps
from runner.clients import drivers
from runner.machine import DEADLINE, MissingError, is_busy
from runner.scenario import Scenario, read
from runner.world import Programs, World

HOME = Path(__file__).resolve().parent
JOBS_MIN = 5


async def play(scenario: Scenario, programs: Programs) -> str:
    """Returns the report of one scenario. Its first word is the result."""
    directory, began = Path(tempfile.mkdtemp(prefix="contract-")), time.monotonic()
    world = World(programs, directory, any(line.startswith("cut off") for _, line in scenario.steps))
    try:
        for number, line in scenario.steps:
            place = f"{scenario.path.name}:{number}: {line}"
            await asyncio.wait_for(steps.find(line)(world), 2 * DEADLINE)
        report = f"ok {time.monotonic() - began:3.0f} s  {scenario.claim}"
    except MissingError as error:
        report = f"skipped\t{scenario.claim}\t{error}"
    except Exception as error:
        return "\n  ".join([f"FAILED    {scenario.claim}", place, f"  {str(error) or repr(error)}", *evidence(world)])
    finally:
        await world.close()
    shutil.rmtree(directory)
    return report


def evidence(world: World) -> Iterator[str]:
    """Yields the last lines of the clients' logs, and keeps the requests that each front got."""
    for name, front in world.fronts.items():
        (world.directory / f"{name}.requests").write_text("".join(f"{request}\n" for request in front.requests))
    for log in sorted(world.directory.glob("*.log")):
        if log.stem not in world.nodes:
            yield from (f"{log.name}: {line}" for line in log.read_text().splitlines()[-3:])
    yield f"all logs are in {world.directory}"


def fails(scenario: Scenario, programs: Programs) -> bool:
    """Prints the report at once."""
    report = asyncio.run(play(scenario, programs))
    print(report, flush=True)
    return report.startswith("FAILED")


def count_failures(scenarios: list[Scenario], programs: Programs, jobs: int) -> int:
    """Each job is a process with its own ports. On a busy machine, one process could not serve all fronts in time."""
    with multiprocessing.get_context("spawn").Pool(min(jobs, len(scenarios))) as pool:
        results: list[AsyncResult[bool]] = []
        for scenario in scenarios:
            # Clients have real timeouts. So a busy machine runs fewer scenarios at once, instead of starving all.
            while (min(JOBS_MIN, jobs) if is_busy() else jobs) <= sum(not result.ready() for result in results):
                pass
            results.append(pool.apply_async(fails, (scenario, programs)))
        return sum(result.get() for result in results)


def check_texts(scenarios: list[Scenario]) -> None:
    """Each line must be a step, and each rule of the contract must have a scenario."""
    page = (HOME / "../../docs/reference/client-rules.md").read_text()
    rules = {*re.findall(r"^\*\*(\d+)\. ", page, re.MULTILINE), "fixed"}
    named = {rule for scenario in scenarios for rule in scenario.rules}
    assert named == rules, f"these rules lack a scenario, or do not exist: {named ^ rules}"
    for scenario in scenarios:
        for _, line in scenario.steps:
            steps.find(line)


def main() -> None:
    """Exits with 1 if a scenario failed."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("rollcall", type=Path, help="the program for nodes and commands")
    parser.add_argument("only", nargs="?", default="", help="a pattern for the claim or the name of its file")
    parser.add_argument("--nodes", type=Path, help="another program for the nodes")
    parser.add_argument("--rust-driver", type=Path, help="default: examples/contract-driver beside the program")
    parser.add_argument("--node", type=Path, help="the program `node`; without it, the TypeScript SDK is left out")
    parser.add_argument("--sdk", action="append", help="only this SDK; can be repeated")
    parser.add_argument("--jobs", type=int, default=12, help="the most scenarios that run at once")
    options = parser.parse_intermixed_args()
    program = options.rollcall.resolve()
    known = drivers((options.rust_driver or program.parent / "examples/contract-driver").resolve(), options.node)
    chosen = {name: known[name] for name in options.sdk or known}
    programs = Programs(str((options.nodes or program).resolve()), str(program), chosen)

    scenarios = [scenario for path in sorted(HOME.glob("scenarios/*.txt")) for scenario in read(path)]
    check_texts(scenarios)
    scenarios = [one for one in scenarios if re.search(options.only, f"{one.path.name} {one.claim}")]
    assert scenarios, "no scenario matches"
    # Long scenarios begin first, so that none runs alone at the end.
    scenarios.sort(key=lambda scenario: -len(scenario.steps))
    failed = count_failures(scenarios, programs, options.jobs)
    print(f"{failed} of {len(scenarios)} scenarios failed")
    sys.exit(bool(failed))


if __name__ == "__main__":
    main()
