"""Measures at Rollcall and at the original, at the same time, how soon Spring's callers follow a start and a kill."""

import os
import re
import statistics
import sys
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from harness import web_server
from harness.cluster import Cluster
from harness.manual import Manual
from harness.processes import ROOT, Launch, Process, reserve_port, until, wait_for

from .original import Original
from .shop import NEW, Jvm
from .side import STEADY, Side

# The results depend on where an event falls in the periods of callers, caches, renewals and the eviction task. The
# callers and the replicas' starts, and so their renewals, spread over periods of 10 and 30 s. The two kills fall into
# opposite halves of the original's 60 s between evictions.
CALLERS = 3
CALLER_DISTANCE_S = 10
SERVICES_BY_JVM = [["shop-0", "shop-1", "shop-2"], ["shop-3", "shop-4", "shop-5"]]
SERVICES = [service for services in SERVICES_BY_JVM for service in services]
START_DISTANCE_S = 35 / 3
KILL_DISTANCE_S = 30

# With all defaults, the original's callers can need 180 s for the lease, 60 s for the eviction and 95 s for caches.
FOLLOW_S_MAX = 420

TUNING = (
    "use-read-only-response-cache=false",
    "eviction-interval-timer-in-ms=1000",
    "enable-self-preservation=false",
)


def benchmark(cluster: Cluster, logs: Path, *, has_spring_defaults: bool) -> None:
    """Prints a table for docs/BENCHMARKS.md."""
    settings = logs / "settings.yaml"
    settings.write_text("" if has_spring_defaults else _settings_of_manual())
    original = Original(logs / "original.log")
    tuned = Original(logs / "tuned.log", *TUNING)
    sides = [
        Side("Rollcall", [node.port for node in cluster.nodes], CALLERS, SERVICES, logs),
        Side("Eureka", [original.port], CALLERS, SERVICES, logs),
        Side("Eureka, tuned", [tuned.port], CALLERS, SERVICES, logs),
    ]
    steady_port = reserve_port()
    steady = Launch([sys.executable, "-B", web_server.__file__, STEADY, str(steady_port)])
    Process(steady, logs / "steady.log").wait_until_listening(steady_port)
    for side in sides:
        side.start_stand_ins(steady_port)
    Jvm([caller for side in sides for caller in side.callers], settings, logs / "callers.log")
    replica_jvms = [
        Jvm([side.replicas[name] for side in sides for name in services], settings, logs / f"replicas-{number}.log")
        for number, services in enumerate(SERVICES_BY_JVM)
    ]

    _in_turn(sides, range(CALLERS), CALLER_DISTANCE_S, Side.start_caller)
    _wait(sides, "all callers call", lambda side, service: side.all_have_reached(STEADY, service))
    _in_turn(sides, SERVICES, START_DISTANCE_S, lambda side, service: side.replicas[service].start())
    _wait(sides, "all callers call the new replicas", lambda side, service: side.all_have_reached(NEW, service))
    evictions_before = len(original.evictions())
    for jvm in replica_jvms:
        jvm.kill()
        wait_for(KILL_DISTANCE_S)
    _wait(sides, "no caller calls a killed replica", Side.all_have_left)

    _print_table(sides)
    evictions = original.evictions()[evictions_before:]
    print(f"Since the first kill, self-preservation stopped {sum(evictions)} of Eureka's {len(evictions)} evictions.")
    print(f"The load average of the last 15 minutes is {os.getloadavg()[2]:.1f}, with {os.cpu_count()} cores.")


def _settings_of_manual() -> str:
    """Each side overrides the addresses. Should that ever fail, no program may try those of the manual's example."""
    block = Manual(ROOT / "docs").block("spring-eureka", is_secure=False)
    return re.sub(r"http://[^/]+/", "http://127.0.0.1:0/", block)


def _in_turn[T](sides: list[Side], turns: Iterable[T], distance_s: float, action: Callable[[Side, T], None]) -> None:
    """Begins each turn at its time, at all sides at once, even if the turn before it has not ended."""
    first_at = time.monotonic()
    results = []
    with ThreadPoolExecutor(len(sides) * len(SERVICES)) as pool:
        for number, turn in enumerate(turns):
            wait_for(first_at + number * distance_s - time.monotonic())
            results += [pool.submit(action, side, turn) for side in sides]
    for result in results:
        result.result()


def _wait(sides: list[Side], expectation: str, holds: Callable[[Side, str], bool]) -> None:
    for side in sides:
        for service in SERVICES:
            until(f"{expectation} ({side.name}, {service})", partial(holds, side, service), FOLLOW_S_MAX)
    print(f"{time.strftime('%H:%M:%S')} {expectation}", flush=True)


def _print_table(sides: list[Side]) -> None:
    def summary(times_s: list[float]) -> str:
        return f"{statistics.median(times_s):.1f} s | {min(times_s):.1f}\N{EN DASH}{max(times_s):.1f}"

    rows = [
        ["", *(f"{side.name} | spread" for side in sides)],
        ["---", *("--: | --:" for _ in sides)],
        ["first call to a new instance", *(summary(side.first_calls_s()) for side in sides)],
        ["last failed call after kill -9", *(summary(side.last_failures_s()) for side in sides)],
        ["other failed calls and renewals", *(f"{side.other_failures()} |" for side in sides)],
    ]
    for row in rows:
        print(f"| {' | '.join(row)} |")
    print(f"Each time is the median of {CALLERS * len(SERVICES)} samples.")
