"""Runs the clients and the suites, and prints the results. `./scripts/clients` installs the tools first."""

import argparse
import importlib
import os
import signal
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from agents.suite import Suite, run_suite
from harness import scenarios
from harness.client import Client
from harness.manual import Manual
from harness.processes import CACHE, ROOT, FailedError, kill_all
from harness.scenarios import SCENARIOS, Scenario
from harness.verdict import Verdict, describe, format_verdict
from harness.world import World

HERE = Path(__file__).resolve().parent

EUREKA_SERVER = "eureka-server"
"""The comparison with the original, which is a program of its own."""

CORES = os.process_cpu_count() or 1

HEAVY_CLIENTS_MAX = 3 * CORES // 2
"""Half of the default for `--jobs`. When all jobs start Spring's JVMs at once, callers time out for lack of CPU."""


def find_clients() -> dict[str, Client]:
    """Imports the clients of all languages."""
    modules = [importlib.import_module(f"{path.parent.name}.clients") for path in sorted(HERE.glob("*/clients.py"))]
    return {client.name: client for module in modules for client in module.CLIENTS}


def find_suites() -> dict[str, Suite]:
    """Imports the suites for MCP servers and A2A agents."""
    folders = [path.parent.name for path in sorted(HERE.glob("agents/*/suites.py"))]
    modules = [importlib.import_module(f"agents.{folder}.suites") for folder in folders]
    return {suite.name: suite for module in modules for suite in module.SUITES}


def parse_options() -> tuple[argparse.Namespace, list[str]]:
    """Also returns the arguments that belong to the comparison with Eureka's server."""
    parser = argparse.ArgumentParser(prog="./scripts/clients", allow_abbrev=False)
    parser.add_argument("clients", nargs="*", metavar="CLIENT")
    parser.add_argument("--scenario", action="append")
    parser.add_argument("--jobs", type=int, default=3 * CORES)
    parser.add_argument("--program", type=Path)
    parser.add_argument("--manual", type=Path, default=ROOT / "docs")
    parser.add_argument("--plain", action="store_true")
    parser.add_argument("--list", action="store_true")
    if EUREKA_SERVER not in sys.argv:
        return parser.parse_args(), []
    only_program = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
    only_program.add_argument("--program")
    known, others = only_program.parse_known_args()
    others.remove(EUREKA_SERVER)
    return parser.parse_args([EUREKA_SERVER, f"--program={known.program}"]), others


def scenarios_of(client: Client, *, is_secure: bool) -> dict[str, Scenario]:
    """Returns all scenarios that apply, in their order."""
    chosen = {**SCENARIOS, **client.extra_scenarios, "plain": scenarios.ordinary_life, **client.plain_scenarios}
    if not client.has_replica:
        del chosen["deploy"]
    if not is_secure:
        del chosen["secure"]
        chosen.pop("without-proxy", None)
    return chosen


def chosen_scenarios(suite: Suite, options: argparse.Namespace) -> list[str]:
    """Returns those that the options ask for, in the suite's order."""
    return [name for name in suite.scenarios if not options.scenario or name in options.scenario]


def prepare(client: Client | Suite, manual: Manual) -> Verdict:
    """Builds the client's programs."""
    verdict = Verdict(client.name, "build", {})
    start = time.monotonic()
    try:
        client.build(manual)
    except Exception as error:
        verdict.faults.append(describe(error))
    verdict.duration_s = time.monotonic() - start
    print(format_verdict(verdict), flush=True)
    return verdict


def check_page(client: Client, manual: Manual) -> Verdict:
    """The page must name the pinned versions, and state each limit."""
    verdict = Verdict(client.name, "page", {})
    pinned = ", ".join(f"{library} {version}" for library, version in client.versions().items())
    try:
        named = manual.row(client.name).libraries
        verdict.require(named == pinned, f"the page names {named}, but the build pins {pinned}")
    except FailedError as error:
        verdict.faults.append(str(error))
    for limit in client.limits.values():
        verdict.require(manual.says(limit.statement), f"the page does not say: {limit.statement}")
    return verdict


class ClientRun:
    """Runs one client's scenarios. After a failure, the next gets a new world, so that it fails only by itself."""

    def __init__(self, client: Client, manual: Manual, options: argparse.Namespace, logs: Path) -> None:
        self._client = client
        self._manual = manual
        self._options = options
        self._logs = logs / client.name
        self._world: World | None = None
        self._verdicts: list[Verdict] = []

    def run(self) -> list[Verdict]:
        """Returns a verdict for each scenario."""
        for name, scenario in scenarios_of(self._client, is_secure=not self._options.plain).items():
            if self._options.scenario and name not in self._options.scenario:
                continue
            if self._world and self._world.cluster.is_secure != self._is_secure(name):
                self._close_world()
            if self._run_scenario(name, scenario).faults:
                self._close_world()
        self._close_world()
        return self._verdicts

    def _is_secure(self, scenario: str) -> bool:
        return not self._options.plain and scenario not in ["plain", *self._client.plain_scenarios]

    def _run_scenario(self, name: str, scenario: Scenario) -> Verdict:
        verdict = Verdict(self._client.name, name, self._client.limits)
        start = time.monotonic()
        try:
            if self._world is None:
                is_secure = self._is_secure(name)
                program = self._options.program.resolve()
                self._world = World(self._client, self._manual, program, self._logs / name, is_secure=is_secure)
                self._world.start()
            elif self._client.needs_fresh_caller:
                self._world.restart_caller()
            self._world.note(f"scenario {name}")
            scenario(self._world, verdict)
        except Exception as error:
            verdict.faults.append(describe(error))
        if verdict.faults and self._world:
            verdict.faults.append(f"logs: {self._world.directory}")
        verdict.duration_s = time.monotonic() - start
        self._verdicts.append(verdict)
        print(format_verdict(verdict), flush=True)
        return verdict

    def _close_world(self) -> None:
        if self._world is None:
            return
        self._world.close()
        if self._world.cluster.is_secure and hasattr(self._world, "caller"):
            self._run_scenario("secure-logs", scenarios.secure_logs)
        self._world = None


def compare_with_eureka_server(program: Path, arguments: list[str]) -> int:
    """Returns the exit code of the comparison."""
    command = [sys.executable, "-B", "-m", "original_eureka", "--program", str(program.resolve()), *arguments]
    return subprocess.run(command, env={**os.environ, "PYTHONPATH": str(HERE)}).returncode


def run_suites(suites: list[Suite], manual: Manual, options: argparse.Namespace, logs: Path) -> list[Verdict]:
    """Runs one suite after the other, because they measure how soon a process ends."""
    verdicts = []
    for suite in suites:
        build = prepare(suite, manual)
        if build.faults:
            verdicts.append(build)
            continue
        chosen = chosen_scenarios(suite, options)
        verdicts += run_suite(suite, chosen, manual, options.program.resolve(), logs / suite.name)
    return verdicts


def group_into_jobs(clients: list[Client]) -> list[list[Client]]:
    """The heavy clients share a few jobs. These come first, because they take longest."""
    heavy_clients = [client for client in clients if client.is_heavy]
    heavy_jobs = [heavy_clients[first::HEAVY_CLIENTS_MAX] for first in range(HEAVY_CLIENTS_MAX)]
    light_jobs = [[client] for client in clients if not client.is_heavy]
    return heavy_jobs + light_jobs


def run_job(clients: list[Client], manual: Manual, options: argparse.Namespace, logs: Path) -> list[Verdict]:
    """Runs one client after the other."""
    return [verdict for client in clients for verdict in ClientRun(client, manual, options, logs).run()]


def run_clients(clients: list[Client], suites: list[Suite], options: argparse.Namespace) -> list[Verdict]:
    """Builds one client after the other, and then runs several at once. The suites follow."""
    manual = Manual(options.manual.resolve())
    (CACHE / "logs").mkdir(parents=True, exist_ok=True)
    logs = Path(tempfile.mkdtemp(prefix=time.strftime("%Y-%m-%d-%H%M-"), dir=CACHE / "logs"))
    print(f"The logs are in {logs}.", flush=True)
    verdicts = [check_page(client, manual) for client in clients]
    builds = [prepare(client, manual) for client in clients]
    verdicts += [build for build in builds if build.faults]
    built = [client for client, build in zip(clients, builds, strict=True) if not build.faults]
    with ThreadPoolExecutor(options.jobs) as pool:
        try:
            for run in [pool.submit(run_job, job, manual, options, logs) for job in group_into_jobs(built)]:
                verdicts += run.result()
            verdicts += run_suites(suites, manual, options, logs)
        finally:
            pool.shutdown(wait=False, cancel_futures=True)
            kill_all()
    verdicts.sort(key=lambda verdict: verdict.client)
    table = "\n".join(map(format_verdict, verdicts))
    (logs / "results.txt").write_text(f"{table}\n")
    print(f"\nResults, also in {logs}/results.txt:\n{table}", flush=True)
    return verdicts


def main() -> int:
    """Returns the exit code."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    signal.signal(signal.SIGHUP, signal.default_int_handler)
    options, eureka_arguments = parse_options()
    known = find_clients()
    known_suites = find_suites()
    has_eureka_server = (HERE / "original_eureka/__main__.py").exists()
    if options.list:
        for client in known.values():
            print(f"{client.name:<24} {' '.join(scenarios_of(client, is_secure=True))}")
        for suite in known_suites.values():
            print(f"{suite.name:<24} {' '.join(suite.scenarios)}")
        if has_eureka_server:
            print(EUREKA_SERVER)
        return 0
    if options.clients == [EUREKA_SERVER]:
        return compare_with_eureka_server(options.program, eureka_arguments)

    if unknown := [name for name in options.clients if name not in known and name not in known_suites]:
        sys.exit(f"error: no client is called {unknown[0]}; --list shows all")
    clients = [known[name] for name in options.clients or known if name in known]
    suites = [known_suites[name] for name in options.clients or known_suites if name in known_suites]
    suites = [suite for suite in suites if chosen_scenarios(suite, options)]
    offered = {name for client in clients for name in scenarios_of(client, is_secure=not options.plain)}
    offered |= {name for suite in suites for name in suite.scenarios}
    if unknown := [name for name in options.scenario or [] if name not in offered]:
        sys.exit(f"error: these clients have no scenario {unknown[0]}; --list shows all")
    verdicts = run_clients(clients, suites, options)
    failed = [f"{verdict.client} {verdict.scenario}" for verdict in verdicts if verdict.faults]
    is_whole_run = not options.clients and not options.scenario
    if is_whole_run and has_eureka_server and compare_with_eureka_server(options.program, []) != 0:
        failed.append(EUREKA_SERVER)
    print(f"\nFAILED: {', '.join(failed)}" if failed else "\nAll passed.")
    return 1 if failed else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit("error: the run was interrupted")
