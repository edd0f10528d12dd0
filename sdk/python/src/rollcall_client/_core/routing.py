"""Decides where the requests of a transport or an adapter go. Sends nothing."""

import re
from collections.abc import Callable, Generator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from time import monotonic
from typing import NamedTuple
from urllib.parse import quote

from ..errors import NobodyFitsError
from ..service import Service
from . import fork
from .a2a import CARDS, A2aMemory, A2aRequest
from .attempts import CONNECT_TIMEOUT, Attempts, check_options
from .failures import UNAVAILABLE
from .mcp import McpMemory, McpRequest, OpenCalls
from .mirror import Mirror
from .recent import Recent
from .selection import Strategy, server_of
from .stop import MARK
from .urls import REDIRECTED, Url, base_url
from .wire import Outgoing, Response, is_event_stream

INSTANCE = "Rollcall-Instance"

FIRST_EVENT_BYTES_MAX = 8192
"""Enough for the URL with which a stream of MCP's transport `sse` begins."""

REDIRECT_LASTS = 5.0
"""A client follows a redirect within this time."""

Pin = bool | Service | str


class Memory(NamedTuple):
    """The conversations and sessions of a directory. Its transports share them: frameworks make one for each call."""

    a2a: A2aMemory
    mcp: McpMemory


class Router:
    """What the requests of one transport share. `current` also keeps the directory open."""

    def __init__(
        self,
        current: Callable[[], Mirror],
        memory: Memory,
        strategy: Strategy | None,
        attempts: int,
        host: str | None,
        pin: Pin,
    ) -> None:
        check_options(strategy, attempts)
        if host is not None and not re.fullmatch(r"[\w.-]+", host, re.ASCII):
            raise ValueError(f"host must be a name without scheme, port and path, such as 'orders', not {host!r}")
        # From now on, the URL of an instance that leaves still leads to the others.
        current().addresses()
        self.attempts = attempts
        self.pinned = None if isinstance(pin, bool) else _instance(current(), pin)
        self.memory = memory
        self.open_calls = OpenCalls()
        self.redirects: Recent[float] = Recent()
        """Until when a request to each URL may be one that an instance has redirected there."""
        self._current = current
        self._strategy: Strategy | None = strategy
        self._host = host
        self._pins_first = pin is True
        self._candidate: Service | None = None
        """Gets all requests until one is known to have arrived, so that concurrent ones stay together."""

    @property
    def is_starting(self) -> bool:
        """Whether the directory's first attempt to get its instances is still under way."""
        return self._current().is_starting

    def route(self, mcp: McpRequest) -> Route | None:
        """Returns None for a request to another host. Raises `NobodyFitsError` if no instance can take it."""
        mirror, url = self._current(), mcp.request.url
        a2a = A2aRequest(self.memory.a2a, mcp.request)
        names = {self._host.lower()} if self._host else mirror.names
        if url.host in (names or {"agent"}) or (not names and mirror.has_had(url.host)):
            return Route(self, mirror, mcp, a2a, None)
        if card_owner := a2a.card_owner(url):
            return Route(self, mirror, mcp, a2a, card_owner, stands_for_all=True)
        if named := _named_instance(mirror, url):
            return Route(
                self, mirror, mcp, a2a, named, stands_for_all=a2a.is_for_any_replica or a2a.names_conversation
            )
        if self._host or url.host == "localhost" or "." in url.host or ":" in url.host:
            return None
        if mirror.is_searching:
            raise mirror.why_empty()
        # It may be a real host, whose credentials no instance must get, or be meant for the directory.
        own = " and ".join(map(repr, sorted(names))) or "'agent' and the names of its instances"
        advice = "give `host` to choose its name, and to let other hosts without a dot pass"
        raise NobodyFitsError(404, "nobody_fits", f"the directory stands for {own}, not for '{url.host}'; {advice}")

    def was_redirected_to(self, url: Url) -> bool:
        """Whether a request to this URL may be one that an instance has sent there."""
        return monotonic() < (self.redirects.get(url.prefix) or 0)

    def pick(self, tried: Sequence[Service], fits: Callable[[Service], bool]) -> Service:
        """Chooses the instance for a request that is bound to none."""
        mirror = self._current()
        if not self._pins_first:
            return mirror.pick_for_call(self._strategy, tried, fits)
        with fork.lock:
            kept = self._candidate
            if kept and mirror.avoidance.has_failed(kept):
                kept = next((other for other in mirror.candidates(tried, fits) if other.id == kept.id), None)
            self._candidate = kept if kept and fits(kept) else mirror.pick_for_call(self._strategy, tried, fits)
            return self._candidate

    def reached(self, service: Service) -> None:
        """A request may have arrived at this instance."""
        if self._pins_first and self.pinned is None:
            # A session or a URL knows only the outline of its instance, and the program can read `pinned`.
            current = self._current().get(service.id)
            self.pinned = current if current and current.url == service.url else service


class Route:
    """The way of one request, and what its response teaches."""

    def __init__(
        self,
        router: Router,
        mirror: Mirror,
        mcp: McpRequest,
        a2a: A2aRequest,
        named: Service | None,
        *,
        stands_for_all: bool = False,
    ) -> None:
        """`named` is the instance whose URL the request has. A URL from its card stands for all instances."""
        self.request: Outgoing = mcp.request
        self._router = router
        self._mirror = mirror
        self._mcp = mcp
        self._a2a = a2a
        self._url = mcp.request.url
        self._named = named
        self._stands_for_all = stands_for_all
        self._is_success = False
        self._bound, self._exact = self._binding()
        self._cards_missed = 0
        self._is_declined = False
        self._first_event: bytes | None = None
        """What has arrived of it. None if the response is no event stream, or is past that event."""
        self.attempts = Attempts(mirror, self._pick, router.attempts)
        # An instance whose tool hangs still answers the request that ends the session.
        self.attempts.can_end_avoidance = self._bound is None
        # Cancellation is the ordinary end of a stream of notifications.
        listens = self.request.method == "GET" and "text/event-stream" in self.request.headers.get("Accept", "")
        self.attempts.awaits_answer = self.attempts.is_work = not listens
        mcp.begin(self.attempts, router.open_calls)

    @property
    def reads_body(self) -> bool:
        """Whether `received` needs the body without its compression."""
        return self._mcp.reads_body or self._a2a.reads_body

    @property
    def target(self) -> Url:
        """The URL of the present attempt."""
        base = _base(self.attempts.service)
        if self._exact is not None:
            return self._exact.at(base)
        if self._named is not None and self._stands_for_all:
            return self._interface_at(self._named, self.attempts.service)
        if self._named is not None:
            old = _base(self._named)
            return self._url if old == base else self._url.moved(old, base)
        if self._asks_for_card:
            parent = base.path.rstrip("/").rsplit("/", self._cards_missed)[0]
            return base.with_target(parent + self._url.path, self._url.query)
        return self._url.below(base)

    @property
    def headers(self) -> dict[str, str | None]:
        """The headers that the present attempt replaces. None removes one."""
        return {"Host": self.target.host, **self._mcp.headers}

    @property
    def new_body(self) -> bytes | None:
        """What to send instead of the program's body."""
        return self.request.body if self.request.is_own else self._mcp.translated_answer

    def connect_timeout(self, given: float | None) -> float | None:
        """How long the present attempt may connect. The last one gets all the time that the program gave."""
        if self._bound is None:
            return self.attempts.connect_timeout(given, self._fits)
        if self._mcp.can_renew and self._router.pinned is None:
            servers = {server_of(service) for service in self._mirror.views().offered if self._fits(service)}
            if servers - {server_of(self._bound)}:
                return min(given or CONNECT_TIMEOUT, CONNECT_TIMEOUT)
        return given

    def looks_further(self, status: int) -> bool:
        """Whether to ask for an A2A card one level higher. The nearest counts: the root may have another agent's."""
        if not self._asks_for_card or status not in (404, 405) or self.target.path in CARDS:
            return False
        self._cards_missed += 1
        return True

    @contextmanager
    def sending(self) -> Generator[Attempts]:
        """Surrounds all attempts."""
        try:
            yield self.attempts
        finally:
            if self.attempts.may_have_arrived and not self._is_declined:
                self._router.reached(self.attempts.service)
                self._a2a.reached(self.attempts.service)
            if (
                self._bound
                and self._mirror.avoidance.has_failed(self._bound)
                and not self._mirror.get(self._bound.id)
            ):
                self._mcp.give_up_place()

    def answered(self, response: Response) -> None:
        """Learns from the head of the response, and adapts it to the URL that the program knows."""
        self.attempts.answered(response)
        service, status, headers = self.attempts.service, response.status_code, response.headers
        headers[INSTANCE] = quote(service.id, safe="")
        self._is_declined = status in UNAVAILABLE
        self._is_success = status < 300
        self._mcp.answered(response, service)
        if 300 <= status < 400 and "Location" in headers:
            headers["Location"] = self._redirect(headers["Location"], headers[INSTANCE])
        if is_event_stream(response):
            self._first_event = b""

    @contextmanager
    def reading(self) -> Generator[None]:
        """Surrounds the reading of the body. A body that the program never reads is no unanswered request."""
        self.attempts.begin_work()
        try:
            yield
        except BaseException as error:
            self.attempts.interrupted(error)
            raise
        finally:
            self.attempts.end_work()

    def last_chunk(self, error: Exception | None) -> bytes:
        """What to add to a body that has ended or broken. If there is nothing, the error goes to the program."""
        return self._mcp.last_event(error)

    def received(self, chunk: bytes) -> bytes:
        """Learns from a piece of the body, and returns it."""
        chunk = self._mcp.received(chunk)
        if self._mcp.has_outcome:
            # The program may send its next request before this stream has ended.
            self.attempts.end_work()
        if self._is_success and self._a2a.reads_body:
            self._a2a.received(chunk, self.attempts.service)
        if self._first_event is None:
            return chunk
        self._first_event += chunk[:FIRST_EVENT_BYTES_MAX]
        text = self._first_event.decode(errors="replace").replace("\r\n", "\n")
        events = text.rpartition("\n\n")[0]
        data = re.search(r"^data: ?(\S.*)", events, re.MULTILINE)
        if data or len(self._first_event) >= FIRST_EVENT_BYTES_MAX:
            self._first_event, self.attempts.awaits_answer = None, False
        if data:
            self._mcp.first_event(events, data[1], self.attempts.service, self.target)
        return chunk

    @property
    def _asks_for_card(self) -> bool:
        return self._a2a.looks_for_card and not (self._named or self._exact)

    def _interface_at(self, card_owner: Service, service: Service) -> Url:
        """The same path, unless it lies below the URL that the owner has registered, and the two differ in that."""
        old, new = _base(card_owner), _base(service)
        if card_owner.transport == service.transport and old.prefix in self._url.at(old).prefixes():
            return self._url.moved(old, new)
        return new.with_target(self._url.path, tuple(pair for pair in self._url.query if pair not in old.query))

    def _redirect(self, text: str, id: str) -> str:
        """Keeps a redirect within the origin that the client knows. Otherwise it would drop its credentials."""
        location = Url.parse(text, self.target)
        if location is not None and location.origin != self.target.origin:
            # A follower sends writes to its leader, whatever that one's status. Moving on would go in circles.
            self._router.redirects.put(location.prefix, monotonic() + REDIRECT_LASTS)
            return text
        if location is None or (self._named and not self._stands_for_all and self.target == self._url):
            return text
        marked = replace(location.at(self._url), query=(*location.query, REDIRECTED + id))
        returns_here = self._named is None or self._a2a.card_owner(marked) or _named_instance(self._mirror, marked)
        return str(marked if returns_here else location)

    def _binding(self) -> tuple[Service | None, Url | None]:
        """The only instance that may get the request, and the path and query if that instance has named them."""
        pinned = self._router.pinned
        bound, exact = self._mcp.binding
        bound = bound or (pinned and (self._mirror.get(pinned.id) or pinned))
        if self._url.instance is not None:
            return bound or _instance(self._mirror, self._url.instance), self._url.without_instance()
        return bound, exact

    def _pick(self, tried: Sequence[Service]) -> Service:
        with fork.lock:
            service = self._holder(tried) or self._pick_without_conversation(tried)
            self._a2a.chosen(service, self._mirror.get)
        return service

    def _holder(self, tried: Sequence[Service]) -> Service | None:
        """The instance that has the request's conversation, whatever its status and its failures."""
        if self._bound is not None:
            return None
        agent = self._named.name if self._named else None
        tried_ids = {service.id for service in tried}
        holders = (self._mirror.get(id) for id in self._a2a.holders(agent) if id not in tried_ids)
        return next((holder for holder in holders if holder and self._fits(holder)), None)

    def _pick_without_conversation(self, tried: Sequence[Service]) -> Service:
        if self._bound is None and self._named is not None and not tried:
            with suppress(NobodyFitsError):
                is_spread = self._a2a.is_for_any_replica and not self._router.was_redirected_to(self._url)
                serving = None if is_spread else self._serving_at(self._named)
                return serving or self._router.pick(tried, self._fits)
            return self._named
        lost = self._mcp.lost_at and self._mirror.get(self._mcp.lost_at.id)
        if self._bound is None and lost and lost.status != "active":
            # A stopping server ends its sessions while it still accepts connections.
            with suppress(NobodyFitsError):
                return self._router.pick(tried, lambda service: service.url != lost.url and self._fits(service))
        if self._bound is None:
            return self._router.pick(tried, self._fits)
        if tried or not self._fits(self._bound):
            raise NobodyFitsError(404, "nobody_fits", f"{self._bound.id} cannot be called by {self._url.scheme}")
        return self._bound

    def _serving_at(self, named: Service) -> Service | None:
        """The instance at this one's URL, which may be a successor. None if its calls should go elsewhere."""
        mirror = self._mirror
        if any(service.url == named.url for service in mirror.views().all):
            if self._router.was_redirected_to(self._url):
                return named
            there = [service for service in mirror.views().offered if service.url == named.url]
            sound = [each for each in there if not (each.metadata.get(MARK) or mirror.avoidance.has_failed(each))]
            return next((each for each in sound or mirror.candidates((), self._fits) if each.url == named.url), None)
        # An instance that left without a warning may only have lost its lease.
        return named if named.status == "active" and not mirror.avoidance.has_failed(named) else None

    def _fits(self, service: Service) -> bool:
        """A request for https never travels in clear text. A card says nothing about agents of another name."""
        if self._stands_for_all and self._named and service.name != self._named.name:
            return False
        base = base_url(service.url)
        return base is not None and base.scheme in ("https", self._url.scheme)


def _base(service: Service) -> Url:
    base = base_url(service.url)
    assert base is not None, "only instances with an HTTP URL are picked"
    return base


def _instance(mirror: Mirror, wanted: Service | str) -> Service:
    found = wanted if isinstance(wanted, Service) else mirror.get(wanted)
    if found is None:
        raise NobodyFitsError(404, "nobody_fits", f"the directory has no instance {wanted!r}")
    return found


def _named_instance(mirror: Mirror, url: Url) -> Service | None:
    """The present or former instance below whose URL a request lies, as those from an A2A card do."""
    return next(filter(None, map(mirror.addresses().get, url.prefixes())), None)
