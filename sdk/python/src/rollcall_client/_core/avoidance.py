"""Which instances calls avoid after failures: rules 16 and 17 of `docs/reference/client-rules.md`."""

import math
from collections.abc import Callable, Sequence
from time import monotonic
from typing import NamedTuple

from ..service import Service
from . import fork
from .selection import tiers, with_weight

FORGOTTEN_AFTER = 30.0
"""After this time, a failure no longer counts. Otherwise an instance that failed once would stay unused."""


class Failure(NamedTuple):
    """The last failure of an instance."""

    at: float
    is_unreachable: bool


Key = tuple[str, int]
"""An instance that registers again has another lease, and so no failure."""

Failures = dict[Key, Failure]


class Avoidance:
    """The recent failures in one directory. Each change replaces the table, so readers need no lock."""

    def __init__(self) -> None:
        self._failures: Failures = {}

    def recent(self) -> Failures:
        """The failures that still count."""
        since = monotonic() - FORGOTTEN_AFTER
        return {key: failure for key, failure in self._failures.items() if failure.at > since}

    def has_failed(self, *services: Service) -> bool:
        """Whether a failure of one of these instances still counts."""
        failures = self.recent()
        return bool(failures) and any(_key(service) in failures for service in services)

    def candidates(self, offered: Sequence[Service], any_status: bool, *, is_retry: bool) -> list[Service]:
        """Returns the instances to choose from. There is at least one, if any is offered."""
        failures = self.recent()
        unreachable = {key for key, failure in failures.items() if failure.is_unreachable}
        reachable = [service for service in offered if _key(service) not in unreachable] or offered
        ranked = [with_weight(tier) for tier in tiers(reachable, any_status)]
        counted = [service for tier in ranked for service in tier]
        unfailed = tiers([service for service in counted if _key(service) not in failures], any_status)
        if is_retry and unfailed:
            return unfailed[0]
        # The limit holds within the tier too. Otherwise idle degraded instances would count as the half that is left.
        spared = set(map(_key, _spared(counted, failures)))
        best = [tier for tier in ranked if not spared.isdisjoint(map(_key, tier))]
        left = _spared(best[0], failures) if best else []
        # If the whole tier is broken, a worse instance that works must not stay idle.
        return left + unfailed[0] if unfailed and all(_key(service) in failures for service in left) else left

    def failed(self, service: Service, offered: Sequence[Service], *, is_unreachable: bool) -> None:
        """`offered` is from the start of the attempt, so that a successor at the same address inherits nothing."""
        failure = Failure(monotonic(), is_unreachable)
        with fork.lock:
            self._failures = self.recent() | dict.fromkeys(_with_workers(service, offered), failure)

    def succeeded(self, service: Service, offered: Sequence[Service], began: float = math.inf) -> None:
        """A call to the instance succeeded. That says nothing about a failure after the call began."""
        if _key(service) not in self._failures:
            return
        with fork.lock:
            failures = self.recent()
            if (last := failures.get(_key(service))) and last.at < began:
                workers = _with_workers(service, offered)
                # After a common outage, the first instance that is back must not get all calls.
                failures = {
                    key: Failure(at, is_unreachable and not last.is_unreachable)
                    for key, (at, is_unreachable) in failures.items()
                    if key not in workers
                }
            self._failures = failures


def _spared(services: list[Service], failures: Failures) -> list[Service]:
    """Leaves out those with the latest failures, but at most half."""
    unit = _unit(services)
    times = sorted(
        ((failures[_key(each)].at, unit(each)) for each in services if _key(each) in failures), reverse=True
    )
    latest = list(dict.fromkeys(name for _, name in times))
    avoided = set(latest[: len(set(map(unit, services))) // 2])
    return [each for each in services if _key(each) not in failures or unit(each) not in avoided]


def _unit(services: Sequence[Service]) -> Callable[[Service], str]:
    """The workers of a server have one URL, and fail as one. But if all have the same, only ids tell them apart."""
    has_one_url = all(service.url == services[0].url for service in services)
    return lambda service: service.id if has_one_url else service.url


def _with_workers(service: Service, offered: Sequence[Service]) -> set[Key]:
    services = [service, *offered]
    unit = _unit(services)
    return {_key(other) for other in services if unit(other) == unit(service)}


def _key(service: Service) -> Key:
    return service.id, service.lease_id
