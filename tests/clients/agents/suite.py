"""What a suite declares, and how it runs."""

import contextlib
import shutil
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from harness.cluster import Cluster
from harness.manual import Manual
from harness.verdict import Verdict, describe, format_verdict

from .stage import Stage

Scenario = Callable[[Stage, Verdict], None]


@dataclass(frozen=True)
class Suite:
    """Scenarios that share one cluster with TLS and tokens. One suite runs at a time."""

    name: str
    scenarios: Mapping[str, Scenario]
    """Each name is also that of the scenario's tenant."""

    needs: Sequence[Callable[[], object]]
    """What the scenarios use of `packages` and `release`. It is installed before the cluster starts."""

    at_once: int = 1
    """How many scenarios run at the same time. Raise it if they mostly wait, and none disturbs the nodes."""

    node_settings: tuple[str, ...] = ()
    """`KEY=VALUE` for all nodes."""

    node_program: Callable[[], Path] | None = None
    """What the nodes run instead of the program under test."""

    def build(self, manual: Manual) -> None:
        """Installs what the suite needs."""
        for need in self.needs:
            need()


def run_suite(suite: Suite, chosen: Sequence[str], manual: Manual, program: Path, logs: Path) -> list[Verdict]:
    """Returns a verdict for each chosen scenario, or one that says why the cluster did not start."""
    node_program = suite.node_program() if suite.node_program else program
    cluster = Cluster(node_program, logs / "cluster", is_secure=True, is_previous_release=node_program != program)

    def judge(name: str, step: Callable[[Verdict], None]) -> Verdict:
        verdict = Verdict(suite.name, name, {})
        start = time.monotonic()
        try:
            step(verdict)
        except Exception as error:
            verdict.faults.append(describe(error))
        if verdict.faults:
            verdict.faults.append(f"logs: {logs / name}")
        verdict.duration_s = time.monotonic() - start
        print(format_verdict(verdict), flush=True)
        return verdict

    def run_scenario(verdict: Verdict) -> None:
        name = verdict.scenario
        with contextlib.closing(Stage(cluster, manual, program, name, logs / name)) as stage:
            suite.scenarios[name](stage, verdict)

    pool = ThreadPoolExecutor(suite.at_once)
    try:
        start = judge("cluster", lambda _: cluster.start(*suite.node_settings))
        if start.faults:
            return [start]
        return list(pool.map(lambda name: judge(name, run_scenario), chosen))
    finally:
        # After an interruption, the scenarios end only when the caller has killed their processes.
        pool.shutdown(wait=False, cancel_futures=True)
        cluster.close()
        for data in cluster.directory.glob("prod/*/data"):
            shutil.rmtree(data)
