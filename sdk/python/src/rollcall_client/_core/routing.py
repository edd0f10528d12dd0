"""Decides where the requests of a transport or an adapter go. Sends nothing."""

import re
from collections.abc import Callable, Generator, Mapping, MutableMapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from time import monotonic
from typing import Protocol
from urllib.parse import quote, unquote

from ..errors import NobodyFitsError
from ..service import Service
from . import fork
from .attempts import Attempts, check_options
from .failures import UNAVAILABLE
from .mirror import Mirror
from .recent import Recent
from .selection import Strategy
from .stop import MARK
from .urls import Url, base_url

SESSION = "Mcp-Session-Id"
INSTANCE = "Rollcall-Instance"

REDIRECTED = "rollcall-instance="
"""In the query of a redirect, it leads the next request to the same instance. That instance never sees it."""

ISSUED_BY = ";rollcall-instance="
"""Tells apart the sessions to which two instances gave the same id. Only the client sees it."""

CARDS = ("/.well-known/agent-card.json", "/.well-known/agent.json")

FIRST_EVENT_BYTES_MAX = 8192
"""Enough for the URL with which a stream of MCP's transport `sse` begins."""

REDIRECT_LASTS = 5.0
"""A client follows a redirect within this time."""

Pin = bool | Service | str


class Response(Protocol):
    """What the responses of httpx2 and requests share."""

    @property
    def status_code(self) -> int: ...
    @property
    def headers(self) -> MutableMapping[str, str]: ...


class Router:
    """What the requests of one transport share. `current` also keeps the directory open."""

    def __init__(
        self, current: Callable[[], Mirror], strategy: Strategy, attempts: int, host: str | None, pin: Pin
    ) -> None:
        check_options(strategy, attempts)
        if host is not None and not re.fullmatch(r"[\w.-]+", host, re.ASCII):
            raise ValueError(f"host must be a name without scheme, port and path, such as 'orders', not {host!r}")
        # From now on, the URL of an instance that leaves still leads to the others.
        current().addresses()
        self.attempts = attempts
        self.pinned = None if isinstance(pin, bool) else _instance(current(), pin)
        self.streams: Recent[tuple[Service, Url | None]] = Recent()
        """The MCP sessions of the transport `sse`, by the URL for their messages: the instance, and the real URL."""
        self.redirects: Recent[float] = Recent()
        """Until when a request to each URL may be one that an instance has redirected there."""
        self._current = current
        self._strategy: Strategy = strategy
        self._host = host
        self._pins_first = pin is True
        self._candidate: Service | None = None
        """Gets all requests until one is known to have arrived, so that concurrent ones stay together."""

    def route(self, method: str, text: str, headers: Mapping[str, str]) -> "Route | None":
        """Returns None for a request to another host. Raises `NobodyFitsError` if no instance can take it."""
        mirror, url = self._current(), Url.parse(text)
        if url is None:
            return None
        names = {self._host.lower()} if self._host else mirror.names
        if url.host in (names or {"agent"}) or (not names and mirror.has_had(url.host)):
            return Route(self, mirror, method, url, headers, None)
        if named := _named_instance(mirror, url):
            return Route(self, mirror, method, url, headers, named)
        if self._host or url.host == "localhost" or "." in url.host or ":" in url.host:
            return None
        # It may be a real host, whose credentials no instance must get, or be meant for the directory.
        own = " and ".join(map(repr, sorted(names))) or "'agent' and the names of its instances"
        advice = "give `host` to choose its name, and to let other hosts without a dot pass"
        raise NobodyFitsError(404, "nobody_fits", f"the directory stands for {own}, not for '{url.host}'; {advice}")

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
            self.pinned = service


class Route:
    """The way of one request, and what its response teaches."""

    def __init__(
        self, router: Router, mirror: Mirror, method: str, url: Url, headers: Mapping[str, str], named: Service | None
    ) -> None:
        self._router = router
        self._mirror = mirror
        self._method = method
        self._url = url
        self._named = named
        self._session = headers.get(SESSION, "")
        self._bound, self._exact = self._binding()
        self._cards_missed = 0
        self._is_declined = False
        self._first_event: bytes | None = None
        """What has arrived of it. None if the response is no event stream, or is past that event."""
        self.attempts = Attempts(mirror, self._pick, router.attempts)
        # An instance whose tool hangs still answers the request that ends the session.
        self.attempts.can_end_avoidance = self._bound is None
        # Cancellation is the ordinary end of a stream of notifications.
        self.attempts.awaits_answer = method != "GET" or "text/event-stream" not in headers.get("Accept", "")

    @property
    def target(self) -> Url:
        """The URL of the present attempt."""
        base = _base(self.attempts.service)
        if self._exact is not None:
            return self._exact.at(base)
        if self._named is not None:
            old = _base(self._named)
            return self._url if old == base else self._url.moved(old, base)
        if self._asks_for_card:
            parent = base.path.rstrip("/").rsplit("/", self._cards_missed)[0]
            return base.with_target(parent + self._url.path, self._url.query)
        return self._url.below(base)

    @property
    def headers(self) -> dict[str, str]:
        """The headers that the present attempt replaces."""
        session = {SESSION: self._session.partition(ISSUED_BY)[0]} if self._session else {}
        return {"Host": self.target.host, **session}

    def connect_timeout(self, given: float | None) -> float | None:
        """How long the present attempt may connect. The last one gets all the time that the program gave."""
        return given if self._bound else self.attempts.connect_timeout(given, self._fits)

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

    def answered(self, response: Response) -> None:
        """Learns from the head of the response, and adapts it to the URL that the program knows."""
        self.attempts.answered(response)
        service, status, headers = self.attempts.service, response.status_code, response.headers
        headers[INSTANCE] = quote(service.id, safe="")
        self._is_declined = status in UNAVAILABLE
        if status < 300 and self._method == "DELETE":
            self._mirror.sessions.forget(self._session)
        elif status < 300 and headers.get(SESSION):
            headers[SESSION] = self._keep_session(headers[SESSION], headers[INSTANCE])
        if 300 <= status < 400 and "Location" in headers:
            headers["Location"] = self._redirect(headers["Location"], headers[INSTANCE])
        if headers.get("Content-Type", "").startswith("text/event-stream"):
            self._first_event = b""

    @contextmanager
    def reading(self) -> Generator[None]:
        """Surrounds the reading of the body."""
        try:
            yield
        except BaseException as error:
            self.attempts.interrupted(error)
            raise

    def received(self, chunk: bytes) -> bytes:
        """Learns from a piece of the body, and returns it."""
        if self._first_event is None:
            return chunk
        self._first_event += chunk[:FIRST_EVENT_BYTES_MAX]
        text = self._first_event.decode(errors="replace").replace("\r\n", "\n")
        events = text.rpartition("\n\n")[0]
        data = re.search(r"^data: ?(\S.*)", events, re.MULTILINE)
        if data or len(self._first_event) >= FIRST_EVENT_BYTES_MAX:
            self._first_event, self.attempts.awaits_answer = None, False
        if data and re.search(r"^event: ?endpoint$", events, re.MULTILINE):
            # With the transport `sse`, this URL is all that identifies an MCP session.
            endpoint = str(Url.parse(data[1], self._url))
            self._router.streams.put(endpoint, (self.attempts.service, Url.parse(data[1], self.target)))
        return chunk

    @property
    def _asks_for_card(self) -> bool:
        return self._method == "GET" and self._url.path in CARDS and not (self._named or self._exact)

    def _keep_session(self, session: str, id: str) -> str:
        """Returns the id by which the client knows the session."""
        sessions, service = self._mirror.sessions, self.attempts.service
        with fork.lock:
            if session == self.headers.get(SESSION):
                session = self._session
            elif (sessions.get(session) or service).url != service.url:
                session += ISSUED_BY + id
            sessions.put(session, service)
        return session

    def _redirect(self, text: str, id: str) -> str:
        """Keeps a redirect within the origin that the client knows. Otherwise it would drop its credentials."""
        location = Url.parse(text, self.target)
        if location is not None and location.origin != self.target.origin:
            # A follower sends writes to its leader, whatever that one's status. Moving on would go in circles.
            self._router.redirects.put(location.prefix, monotonic() + REDIRECT_LASTS)
            return text
        if location is None or (self._named and self.target == self._url):
            return text
        marked = replace(location.at(self._url), query=(*location.query, REDIRECTED + id))
        returns_here = self._named is None or _named_instance(self._mirror, marked)
        return str(marked if returns_here else location)

    def _binding(self) -> tuple[Service | None, Url | None]:
        """The only instance that may get the request, and the path and query if that instance has named them."""
        url, sessions, pinned = self._url, self._mirror.sessions, self._router.pinned
        pinned = pinned and (self._mirror.get(pinned.id) or pinned)
        bound, exact = self._router.streams.get(str(url)) or (sessions.get(self._session) or pinned, None)
        if url.query and url.query[-1].startswith(REDIRECTED):
            id = unquote(url.query[-1].removeprefix(REDIRECTED))
            return bound or _instance(self._mirror, id), replace(url, query=url.query[:-1])
        return bound, exact

    def _pick(self, tried: Sequence[Service]) -> Service:
        if self._bound is None and self._named is not None and not tried:
            with suppress(NobodyFitsError):
                return self._serving_at(self._named) or self._router.pick(tried, self._fits)
            return self._named
        if self._bound is None:
            return self._router.pick(tried, self._fits)
        if tried or not self._fits(self._bound):
            raise NobodyFitsError(404, "nobody_fits", f"{self._bound.id} cannot be called by {self._url.scheme}")
        return self._bound

    def _serving_at(self, named: Service) -> Service | None:
        """The instance at this one's URL, which may be a successor. None if its calls should go elsewhere."""
        mirror = self._mirror
        if any(service.url == named.url for service in mirror.views().all):
            if monotonic() < (self._router.redirects.get(self._url.prefix) or 0):
                return named
            there = [service for service in mirror.views().offered if service.url == named.url]
            sound = [each for each in there if not (each.metadata.get(MARK) or mirror.avoidance.has_failed(each))]
            return next((each for each in sound or mirror.candidates((), self._fits) if each.url == named.url), None)
        # An instance that left without a warning may only have lost its lease.
        return named if named.status == "active" and not mirror.avoidance.has_failed(named) else None

    def _fits(self, service: Service) -> bool:
        """A request for https never travels in clear text."""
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
    prefix = url.prefix
    while len(prefix) >= len(url.origin):
        if service := mirror.addresses().get(prefix):
            return service
        prefix = prefix.rpartition("/")[0]
    return None
