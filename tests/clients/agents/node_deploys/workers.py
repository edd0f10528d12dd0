"""pm2 and `node:cluster`, whose workers share a port."""

import contextlib
import os
import signal
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from harness.processes import Launch, Process, reserve_port, until
from harness.verdict import Verdict

from agents.stage import Stage, replace_once

from .deploy import PAUSE_S, active_ids, continuous_calls, modules, node, run_to_success, stop, with_slow_answers

_NO_CALLS_HOME = {"PM2_DISCRETE_MODE": "true", "PM2_DISABLE_VERSION_CHECK": "true", "PM2_NO_INTERACTION": "true"}
"""pm2 would ask its makers for its newest version."""


def pm2(stage: Stage, verdict: Verdict) -> None:
    """A reload replaces both workers. Then another machine takes over, and pm2 stops them."""
    port = reserve_port()
    node(stage, "server.mjs", with_slow_answers(stage.block("node-pm2-server", port)))
    stage.write("ecosystem.config.cjs", stage.block("node-pm2-config", port))
    with _own_pm2(stage) as shell:
        shell(stage.block("node-pm2-start", port))
        old_ids = _wait_for_workers(stage, port)
        with continuous_calls(stage, verdict):
            shell("pm2 reload web")
            _wait_for_workers(stage, port)
            verdict.require(not old_ids & _all_ids(stage), "an old instance is still registered after the reload")
            _start_other_machine(stage)
            stop_began_at = time.monotonic()
            shell("pm2 stop web")
            verdict.require(time.monotonic() - stop_began_at > PAUSE_S, "the workers skipped their pause")
            verdict.require(not stage.instance_at(port), "an instance is still registered after the stop")


def cluster(stage: Stage, verdict: Verdict) -> None:
    """One worker is replaced by SIGTERM, and one by `disconnect`. Then the primary stops."""
    port = reserve_port()
    replace_worker = """
        const oldestWorker = () => Object.values(cluster.workers)[0];
        process.on("SIGHUP", () => oldestWorker().process.kill("SIGTERM"));
        process.on("SIGUSR2", () => oldestWorker().disconnect());
        let isStopping"""
    code = replace_once(with_slow_answers(stage.block("node-cluster", port)), "let isStopping", replace_worker)
    primary = stage.start("primary", node(stage, "main.mjs", code))
    _wait_for_workers(stage, port)
    with continuous_calls(stage, verdict):
        _replace_worker(stage, primary, port, signal.SIGHUP)
        _replace_worker(stage, primary, port, signal.SIGUSR2)
        _start_other_machine(stage)
        stop(stage, verdict, primary, port)
    verdict.require(primary.exit_code == 0, f"the primary ended with code {primary.exit_code}")


def _replace_worker(stage: Stage, primary: Process, port: int, number: signal.Signals) -> None:
    old_ids = active_ids(stage, port)
    primary.send(number)
    until("a worker has ended, and a new one is active", lambda: active_ids(stage, port) - old_ids, deadline_s=40)
    until("the old worker is deregistered", lambda: len(_all_ids(stage)) == 2, deadline_s=2)


def _all_ids(stage: Stage) -> set[str]:
    return {instance["id"] for instance in stage.instances()}


def _wait_for_workers(stage: Stage, port: int) -> set[str]:
    until("two workers are active", lambda: len(active_ids(stage, port)) == 2, deadline_s=60)
    return active_ids(stage, port)


def _start_other_machine(stage: Stage) -> None:
    port = reserve_port()
    other = stage.start("other", node(stage, "other.mjs", stage.block("node-pm2-server", port)))
    stage.wait_until_active(other, port)


@contextlib.contextmanager
def _own_pm2(stage: Stage) -> Iterator[Callable[[str], None]]:
    """Yields a function that runs a command line. The daemon detaches itself, so the stage would not end it."""
    # The stage's folder is too deep for the path of a socket.
    with tempfile.TemporaryDirectory(prefix="pm2-") as home:
        variables = {"PM2_HOME": home, "PATH": f"{modules() / '.bin'}:{os.environ['PATH']}", **_NO_CALLS_HOME}
        try:
            yield lambda line: run_to_success(stage, "pm2", Launch(["sh", "-ec", line], variables))
        finally:
            # The daemon leads a process group, which its workers are in.
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                os.killpg(int(Path(home, "pm2.pid").read_text()), signal.SIGKILL)
            for log in Path(home).rglob("*.log"):
                stage.write(f"pm2-logs/{log.name}", log.read_text())
