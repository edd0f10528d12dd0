"""Chooses one of several instances, in memory."""

import itertools
import math
import random
import re
from collections.abc import Sequence
from time import monotonic
from typing import Literal

from ..service import Service
from ..settings import is_number
from . import fork

Strategy = Literal["least_recently_failed", "round_robin", "weighted", "least_loaded"]

LOAD_UNKNOWN = 0.5
"""The load of an instance that reports none."""

FORGOTTEN_AFTER = 30.0
"""After this time, a failure no longer counts. Otherwise an instance that failed once would stay unused."""


def selectable(services: Sequence[Service], any_status: bool) -> list[Service]:
    """Returns the instances to choose from: the active ones, else the degraded ones, with suspects last.

    The cluster has the same rule (`crates/api/src/selection.rs`). If the search names statuses, all of them count.
    """
    groups = (
        [services] if any_status else [[s for s in services if s.status == name] for name in ("active", "degraded")]
    )
    sound = ([service for service in group if not service.suspect] for group in groups)
    none: list[Service] = []
    return next((list(group) for group in (*sound, *groups) if group), none)


def server_of(service: Service) -> str:
    """Returns the URL without its path. The workers of a server share it, and so do its agents."""
    server = re.match(r"[^/]*//[^/?#]+", service.url)
    return server[0].lower() if server else service.url


def least_loaded(services: Sequence[Service]) -> list[Service]:
    """Returns the instances with the lowest load. Those of weight 0 count only if all have weight 0."""
    loads = [(service.weight == 0, _load(service.metadata.get("load"))) for service in services]
    lowest = min(loads)
    return [service for service, load in zip(services, loads, strict=True) if load == lowest]


def _load(reported: object) -> int:
    """How busy an instance is, in thousandths. The cluster has the same rule (`crates/api/src/selection.rs`)."""
    try:
        load = float(reported) if isinstance(reported, str) or is_number(reported) else LOAD_UNKNOWN
    except (ValueError, OverflowError):
        load = LOAD_UNKNOWN
    return int(min(load if load >= 0 else LOAD_UNKNOWN, 1.0) * 1000 + 0.5)


class Chooser:
    """Chooses in turn, by weight, by load, or by past failures."""

    def __init__(self) -> None:
        # A random start, so that programs that start together do not all choose the same instance first.
        self._turns = itertools.count(random.randrange(1 << 30))
        self._failures: dict[tuple[str, int], float] = {}
        """When a call to an instance failed last. An instance that registers again has another lease."""

    def choose(self, services: Sequence[Service], strategy: Strategy) -> Service:
        """Returns one of the instances. There must be at least one."""
        if strategy == "least_loaded":
            services = least_loaded(services)
        if strategy == "weighted" and any(service.weight for service in services):
            return random.choices(services, [service.weight for service in services])[0]
        return services[next(self._turns) % len(services)]

    @property
    def avoids_any(self) -> bool:
        """Whether a failure still counts."""
        return max(self._failures.values(), default=-math.inf) > monotonic() - FORGOTTEN_AFTER

    def avoids(self, service: Service) -> bool:
        """Whether a failure of this instance still counts."""
        return self._failures.get(_key(service), -math.inf) > monotonic() - FORGOTTEN_AFTER

    def least_recently_failed(self, services: Sequence[Service]) -> list[Service]:
        """Returns the instances without a recent failure, else the one whose failure is the oldest."""
        failures, recent = self._failures, monotonic() - FORGOTTEN_AFTER
        # The workers of a server have one URL, and fail together.
        by_url: dict[str, float] = {}
        for service in services:
            by_url[service.url] = max(by_url.get(service.url, recent), failures.get(_key(service), recent))
        times = [(by_url[service.url], max(failures.get(_key(service), recent), recent)) for service in services]
        oldest = min(times)
        return [service for service, time in zip(services, times, strict=True) if time == oldest]

    def failed(self, service: Service) -> None:
        """A call to the instance failed."""
        now = monotonic()
        with fork.lock:
            recent = {key: at for key, at in self._failures.items() if now - at < FORGOTTEN_AFTER}
            self._failures = {**recent, _key(service): now}

    def succeeded(self, service: Service, began: float = math.inf) -> None:
        """A call to the instance succeeded. That says nothing about a failure after the call began."""
        if self._failures.get(_key(service), math.inf) < began:
            with fork.lock:
                self._failures = {key: at for key, at in self._failures.items() if key != _key(service)}


def _key(service: Service) -> tuple[str, int]:
    return service.id, service.lease_id
