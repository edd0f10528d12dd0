"""Chooses one of several instances, in memory."""

import itertools
import random
import re
from collections.abc import Sequence
from typing import Literal

from ..service import Service
from ..settings import is_number
from .usable import has_unusable_address

Strategy = Literal["least_recently_failed", "round_robin", "weighted", "least_loaded"]

LOAD_UNKNOWN = 0.5
"""The load of an instance that reports none."""


def offered(services: Sequence[Service], any_status: bool) -> list[Service]:
    """Returns the instances that may get calls at all. If the search names statuses, all of them count."""
    serving = [service for service in services if any_status or service.status in ("active", "degraded")]
    return [service for service in serving if not has_unusable_address(service.url)] or serving


def tiers(services: Sequence[Service], any_status: bool) -> list[list[Service]]:
    """Groups offered instances, the best first: active, degraded, and the suspects of each status."""
    groups: dict[tuple[bool, bool], list[Service]] = {}
    for service in services:
        groups.setdefault((service.suspect, not any_status and service.status != "active"), []).append(service)
    return [groups[key] for key in sorted(groups)]


def with_weight(tier: list[Service]) -> list[Service]:
    """Instances of weight 0 count only if all have weight 0."""
    return [service for service in tier if service.weight] or tier


def selectable(services: Sequence[Service], any_status: bool) -> list[Service]:
    """Returns the instances to choose from. The cluster has the same rule (`crates/node/src/read/pick.rs`)."""
    found = tiers(offered(services, any_status), any_status)
    return with_weight(found[0]) if found else []


def server_of(service: Service) -> str:
    """Returns the URL without its path. The workers of a server share it, and so do its agents."""
    server = re.match(r"[^/]*//[^/?#]+", service.url)
    return server[0].lower() if server else service.url


def least_loaded(services: Sequence[Service]) -> list[Service]:
    """Returns the instances with the lowest load."""
    loads = [_load(service.metadata.get("load")) for service in services]
    lowest = min(loads)
    return [service for service, load in zip(services, loads, strict=True) if load == lowest]


def _load(reported: object) -> int:
    """How busy an instance is, in thousandths. The cluster has the same rule (`crates/api/src/selection.rs`)."""
    try:
        load = float(reported) if isinstance(reported, str) or is_number(reported) else LOAD_UNKNOWN
    except ValueError, OverflowError:
        load = LOAD_UNKNOWN
    return int(min(load if load >= 0 else LOAD_UNKNOWN, 1.0) * 1000 + 0.5)


class Chooser:
    """Chooses in turn, by weight or by load."""

    def __init__(self) -> None:
        # A random start, so that programs that start together do not all choose the same instance first.
        self._turns = itertools.count(random.randrange(1 << 30))

    def choose(self, services: Sequence[Service], strategy: Strategy) -> Service:
        """Returns one of the instances. There must be at least one."""
        if strategy == "least_loaded":
            services = least_loaded(services)
        if strategy == "weighted" and any(service.weight for service in services):
            return random.choices(services, [service.weight for service in services])[0]
        return services[next(self._turns) % len(services)]
