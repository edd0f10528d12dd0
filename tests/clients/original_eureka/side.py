"""One registry of the benchmark with its own Spring programs, and the calls that they make."""

import itertools
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from harness.load import Call, call
from harness.processes import FailedError, wait_for

from .answers import JSON, send
from .sequences import Request, put, register
from .shop import NEW, Shop

STEADY = "steady"

# Every second call goes to the measured replica, so each time is exact to about two of these pauses.
# The short pause lasts from a replica's start to its first call, which can take only a few seconds.
CALL_PAUSE_S = 1
SHORT_CALL_PAUSE_S = 0.2
# Spring's load balancer takes turns. So if this many calls in a row succeed, the caller no longer has a dead replica.
STREAK = 6

# In a registry of a few instances, the kills would set off the original's self-preservation, and exceed the 15 % that
# it evicts at once. With this many others, neither delays it.
STAND_INS = 60
STAND_IN_RENEWAL_S = 30


class Side:
    """Each service has a steady instance, which is a stand-in, and gets one replica that is a Spring program."""

    def __init__(self, name: str, ports: list[int], caller_count: int, services: list[str], logs: Path) -> None:
        self.name = name
        self.callers = [Shop("caller", ports, logs) for _ in range(caller_count)]
        self.replicas = {service: Shop(service, ports, logs) for service in services}
        self._ports = ports
        self._services = services
        # For each service, the calls of each caller.
        self._calls: dict[str, list[list[Call]]] = {service: [] for service in services}
        self._failed_renewals = 0

    def start_stand_ins(self, steady_port: int) -> None:
        """Registers and renews instances that have no process of their own. All have the address of one server."""
        others = (f"other-{number % 20}" for number in range(STAND_INS - len(self._services)))
        renewals: list[Request] = []
        for number, service in enumerate([*self._services, *others]):
            address = {"hostName": "127.0.0.1", "ipAddr": "127.0.0.1", "port": {"$": steady_port, "@enabled": "true"}}
            status, _ = send(self._ports[0], register(service, f"{service}-{number}", **address), JSON)
            if status != 204:
                raise FailedError(f"{self.name} refused a stand-in with {status}")
            renewals.append(put(f"apps/{service}/{service}-{number}"))
        turns = itertools.cycle(renewals)

        def renew() -> float:
            status = None
            with suppress(OSError):
                status, _ = send(self._ports[0], next(turns), JSON)
            self._failed_renewals += status != 200
            return STAND_IN_RENEWAL_S / STAND_INS

        _repeat(renew)

    def start_caller(self, number: int) -> None:
        """From now on, it calls all services."""
        caller = self.callers[number]
        caller.start()
        for service in self._services:
            self._calls[service].append(_keep_calling(caller, service, self.replicas[service]))

    def all_have_reached(self, replica_name: str, service: str) -> bool:
        """Whether each caller has had an answer from this replica of the service."""
        return all(any(it.replica == replica_name for it in calls) for calls in self._calls[service])

    def all_have_left(self, service: str) -> bool:
        """Whether each caller has stopped calling the killed replica."""
        killed_at = self.replicas[service].killed_at
        streaks = [calls[-STREAK:] for calls in self._calls[service]]
        return all(it.sent_at > killed_at and it.replica == STEADY for streak in streaks for it in streak)

    def first_calls_s(self) -> list[float]:
        """For each replica and caller, the time from listening to the first call."""
        return [
            min(it.sent_at for it in calls if it.replica == NEW) - replica.listening_at
            for service, replica in self.replicas.items()
            for calls in self._calls[service]
        ]

    def last_failures_s(self) -> list[float]:
        """For each replica and caller, the time from the kill to the last failed call."""
        return [
            max(it.sent_at for it in calls if _has_failed_behind_caller(it)) - replica.killed_at
            for service, replica in self.replicas.items()
            for calls in self._calls[service]
        ]

    def other_failures(self) -> int:
        """Counts the failed renewals of stand-ins, and the failed calls that no kill explains."""
        failures = self._failed_renewals
        for service, replica in self.replicas.items():
            for calls in self._calls[service]:
                # A caller's first calls can come before its first list.
                failed = (it for it in itertools.dropwhile(lambda it: it.error, calls) if it.error)
                first_explained_at = replica.killed_at - CALL_PAUSE_S
                failures += sum(it.sent_at < first_explained_at or not _has_failed_behind_caller(it) for it in failed)
        return failures


def _has_failed_behind_caller(failed: Call) -> bool:
    return (failed.error or "").startswith("500")


def _keep_calling(caller: Shop, service: str, replica: Shop) -> list[Call]:
    """The list grows with each call."""
    calls: list[Call] = []

    def call_once() -> float:
        calls.append(call(caller.port, f"/call/{service}"))
        awaits_first_call = replica.has_turn() and all(it.replica != NEW for it in calls)
        return SHORT_CALL_PAUSE_S if awaits_first_call else CALL_PAUSE_S

    _repeat(call_once)
    return calls


def _repeat(action: Callable[[], float]) -> None:
    """Repeats the action in the background, until the run ends. It returns the seconds from its start to the next."""

    def loop() -> None:
        with suppress(FailedError):
            while True:
                began_at = time.monotonic()
                period_s = action()
                wait_for(began_at + period_s - time.monotonic())

    threading.Thread(target=loop, daemon=True).start()
