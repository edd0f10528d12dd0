"""The endpoints that a client was given or has learned, and the order in which it tries them (rules 1 to 3)."""

import json
import logging
import math
import random
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import ip_address
from time import monotonic
from typing import TypeVar

import httpx2

from ..settings import Settings, check_header, parse_endpoint

log = logging.getLogger("rollcall_client")

T = TypeVar("T")

MEMBERS_HEADER = "rollcall-members"

ANSWER_LASTS = 0.25
"""For so long, an answer stands in for a probe. No other program takes over an address that quickly."""

HANG_LASTS = 60.0
"""After this time, a lookup waits again for an endpoint that hung. It may be back, behind a slow connection."""

_random = random.SystemRandom()
"""Replicas that seed the common generator alike must not all choose the same node."""


class Endpoint:
    """A URL with one address of its host. Equal only to itself."""

    def __init__(self, url: str, learned_from: str | None = None, address: str | None = None) -> None:
        parsed = httpx2.URL(url)
        self.url = url
        self.host = parsed.raw_host.decode("ascii")
        self.port = parsed.port or (443 if parsed.scheme == "https" else 80)
        self.has_name = not _is_address(self.host)
        self.address = address if self.has_name else self.host
        """None until its name is resolved."""
        self.learned_from = learned_from
        """The cluster that named it as a member. None for a given endpoint."""
        self.is_learned = learned_from is not None
        self.was_member = self.is_learned
        """Whether a list of members has ever named it. It is then a node's own address, and not that of a proxy."""
        self.hung_at = -math.inf
        """When its last probe ended, if that waited in vain."""
        self.heard_at = -math.inf
        """When any response last came from here."""
        self.overtaken_at = -math.inf
        """When another endpoint last answered a lookup that still waited for this one."""
        self._answered_at = -math.inf

    def __str__(self) -> str:
        return self.url

    @property
    def has_just_answered(self) -> bool:
        """Whether a current node has answered here a moment ago."""
        return monotonic() - self._answered_at < ANSWER_LASTS

    @property
    def hangs(self) -> bool:
        """Whether it is a learned endpoint whose last probe, not long ago, has waited in vain."""
        return self.is_learned and monotonic() - self.hung_at < HANG_LASTS

    def note_attempt(self, has_answered: bool) -> None:
        """Notes whether a current node has answered."""
        self._answered_at = monotonic() if has_answered else -math.inf

    def has_address_of(self, other: Endpoint) -> bool:
        """Whether both lead to the same socket."""
        return self.address is not None and (self.address, self.port) == (other.address, other.port)

    def has_host_of(self, other: Endpoint) -> bool:
        """Whether both URLs have the same host and port."""
        return (self.host, self.port) == (other.host, other.port)

    def stands_for(self, other: Endpoint) -> bool:
        """Whether trying both would gain nothing. A certificate may be valid for only one of two names."""
        return self.has_host_of(other) or (self.url.startswith("http:") and self.has_address_of(other))


@dataclass(frozen=True)
class _Members:
    """Which list the learned endpoints are from."""

    cluster: str
    epoch: int
    index: int


class Endpoints:
    """Belongs to the client's loop. In both lists, the endpoint that answered last comes first."""

    def __init__(self, settings: Settings) -> None:
        self._is_fixed = settings.fixed_endpoints
        self._member_scheme = settings.member_scheme
        self._tenant = settings.tenant
        self.given = [Endpoint(url) for url in self._shuffled(settings.endpoints)]
        self._learned: list[Endpoint] = []
        self.is_on_fallback = False
        """Whether the endpoint that answered last is a learned one."""
        self._overtaken: Endpoint | None = None
        """The fixed endpoint that the client has left only because a lookup was quicker elsewhere."""
        self._members: _Members | None = None
        self._has_changed = False
        """Whether the members or the given addresses have changed since the members' names were looked up."""

    @property
    def cluster(self) -> str | None:
        """The cluster whose members the client knows."""
        return self._members.cluster if self._members else None

    @property
    def epoch(self) -> int:
        """The epoch of that cluster."""
        return self._members.epoch if self._members else 0

    @property
    def version(self) -> str | None:
        """What requests send to get a newer list of members. None if the client wants none."""
        if self._members is None:
            return None if self._is_fixed else "none"
        return f"{self._members.cluster}-{self._members.index}"

    @property
    def awaited(self) -> list[Endpoint]:
        """The given endpoints to which the client goes back as soon as one is ready."""
        return [each for each in self.given if self.is_on_fallback or each is self._overtaken]

    def in_order(self) -> list[Endpoint]:
        """On the fallback the given endpoints come last: they have failed, and probes notice when they are back."""
        learned = [each for each in self._learned if not any(map(each.stands_for, self.given))]
        return learned + self.given if self.is_on_fallback else self.given + learned

    def has_left(self, endpoint: Endpoint) -> bool:
        """Whether a stream at this endpoint should move, because the client has gone back to a given one since."""
        return endpoint.is_learned and not (self.is_on_fallback and endpoint in self._learned)

    def prefer(self, endpoint: Endpoint) -> None:
        """Lets the next requests begin at this endpoint, unless it was forgotten meanwhile."""
        if endpoint not in (known := self._list_of(endpoint)):
            return
        at = known.index(endpoint)
        known[:] = known[at:] + known[:at]
        if endpoint.is_learned and not self.is_on_fallback:
            log.info("no given endpoint answers; using the member at %s", endpoint)
        elif self.is_on_fallback and not endpoint.is_learned:
            log.info("trying the given endpoint %s again", endpoint)
        self.is_on_fallback = endpoint.is_learned
        if endpoint is self._overtaken:
            self._overtaken = None

    def note_overtaken(self, endpoint: Endpoint) -> None:
        """Another endpoint has answered a lookup that still waited for this one."""
        endpoint.overtaken_at = monotonic()
        # A moment's delay must not cost a client with fixed endpoints its node nearby for good.
        if self._is_fixed and not self.awaited:
            self._overtaken = endpoint

    def avoid(self, endpoint: Endpoint) -> None:
        """Lets the next requests begin at another endpoint of the same kind."""
        endpoint.note_attempt(False)
        if (known := self._list_of(endpoint))[:1] == [endpoint]:
            known[:] = [*known[1:], endpoint]

    def resolved(self, endpoint: Endpoint, found: Iterable[str]) -> None:
        """Takes the current addresses of an endpoint's name. Those that stay keep their place."""
        addresses, known = self._shuffled(found), self._list_of(endpoint)
        endpoint.address = endpoint.address or addresses[0]
        if not (same := [each for each in known if each.url == endpoint.url]):
            return
        new = [address for address in addresses if all(each.address != address for each in same)]
        self._has_changed |= bool(new) and not endpoint.is_learned
        at = known.index(same[0]) + 1
        known[at:at] = [Endpoint(endpoint.url, same[0].learned_from, address) for address in new]
        known[:] = [each for each in known if each not in same or each.address in addresses]
        # Not by name: a member's name with another address may have been given to another cluster on purpose.
        for given in self.given:
            given.was_member |= any(given.has_address_of(it) and not given.has_host_of(it) for it in self._learned)

    def take_names(self) -> list[Endpoint]:
        """The names to look up after a change. Only their addresses tell which given endpoints are members."""
        if self._members is None or not self._has_changed:
            return []
        self._has_changed = False
        learned = [each for each in self._learned if each.has_name and not any(map(each.has_host_of, self.given))]
        return [each for each in self.given if each.address is None] + learned

    def shuffle(self) -> None:
        """Gives a forked child an order of its own."""
        self.given, self._learned = self._shuffled(self.given), self._shuffled(self._learned)

    def learn(self, source: Endpoint, text: str | None) -> None:
        """Takes the first list of members from a given endpoint, and then each newer one of the same cluster."""
        if text is None or self._is_fixed:
            return
        try:
            sent = json.loads(text)
            members = _Members(sent["cluster"], int(sent["epoch"]), int(sent["index"]))
            addresses = list(map(str, sent["addresses"]))
            check_header("cluster", members.cluster)
        except ValueError, TypeError, KeyError:
            log.debug("ignoring a list of members from %s", source)
            return
        if self._members is None:
            is_news = source in self.given
        else:
            is_news = members.cluster == self._members.cluster and members.index > self._members.index
        # With another tenant, a proxy chooses it, and the same requests would mean something else at the members.
        if is_news and sent.get("tenant") == self._tenant:
            self._replace(members, addresses)

    def follow(self, source: Endpoint, cluster: str | None) -> None:
        """Forgets the members if a given endpoint has led the client to another cluster."""
        if source in self.given and cluster not in (None, self.cluster):
            self._members, self._learned, self.is_on_fallback = None, [], False

    def _replace(self, members: _Members, addresses: list[str]) -> None:
        named: dict[str, Endpoint] = {}
        for address in addresses:
            with suppress(ValueError):
                url = parse_endpoint(self._member_scheme.url_of(address), self._member_scheme)
                named[url] = Endpoint(url, members.cluster)
        learned = [each for each in self._learned if each.url in named]
        for url in named.keys() - {each.url for each in learned}:
            # Anywhere but before the one in use.
            learned.insert(_random.randint(min(self.is_on_fallback, len(learned)), len(learned)), named[url])
        self._members, self._learned, self._has_changed = members, learned, True
        for given in self.given:
            given.was_member |= any(given.has_host_of(it) or given.has_address_of(it) for it in learned)

    def _list_of(self, endpoint: Endpoint) -> list[Endpoint]:
        return self._learned if endpoint.is_learned else self.given

    def _shuffled(self, items: Iterable[T]) -> list[T]:
        distinct = list(dict.fromkeys(items))
        if not self._is_fixed:
            _random.shuffle(distinct)
        return distinct


def _is_address(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        return False
    return True
