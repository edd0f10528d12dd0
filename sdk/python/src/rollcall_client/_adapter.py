"""Lets requests call the instances of a directory. Only `Directory.adapter` imports this, as requests is optional."""

from collections.abc import Generator, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, cast
from urllib.parse import urlsplit
from urllib.request import getproxies

import requests
from requests.adapters import BaseAdapter, HTTPAdapter
from requests.structures import CaseInsensitiveDict
from urllib3.connection import HTTPConnection
from urllib3.exceptions import ConnectTimeoutError

from ._core.fork import PerProcess
from ._core.routing import Route, Router
from .errors import NobodyFitsError
from .service import Service

SERVERS_KEPT = 100
"""With requests' default of 10, calls that take turns among 11 servers would never use a connection again."""

_sent: ContextVar[Route | None] = ContextVar("route", default=None)
"""urllib3 has no other way from a request to its connection."""


class Adapter(BaseAdapter):
    """What `Directory.adapter` returns."""

    def __init__(self, router: Router, pool_maxsize: int) -> None:
        super().__init__()
        self._router = router
        self._pool = PerProcess(lambda: _pool(pool_maxsize))

    @property
    def pinned(self) -> Service | None:
        """As `Transport.pinned`."""
        return self._router.pinned

    def send(
        self,
        request: requests.PreparedRequest,
        stream: bool = False,
        timeout: Any = None,
        verify: Any = True,
        cert: Any = None,
        proxies: dict[str, str] | None = None,
    ) -> requests.Response:
        """Sends a request, and returns when the head of the response has arrived."""
        route, pool = self._route(request), self._pool.get()
        if route is None:
            return pool.send(request, stream, timeout, verify, cert, proxies)
        # The session has applied NO_PROXY to the directory's name, which says nothing about the instance.
        proxies = dict(proxies.items() - getproxies().items()) if proxies else {}
        with route.sending() as attempts, _connecting_for(route):
            for attempt in attempts:
                with attempt:
                    try:
                        raw = pool.send(_outgoing(route, request), stream, timeout, verify, cert, proxies).raw
                    except Exception as error:
                        # Other errors come from the source of the body.
                        attempt.may_have_arrived = not isinstance(error, requests.RequestException)
                        raise
                    response = pool.build_response(request, raw)
                    if not route.looks_further(response.status_code):
                        return self._incoming(route, response)
                    response.close()
        raise AssertionError("the last attempt returns or raises an error")

    def close(self) -> None:
        """Closes the connections. The directory stays open, and a later request connects again."""
        if pool := self._pool.take():
            pool.close()

    def _route(self, request: requests.PreparedRequest) -> Route | None:
        headers = CaseInsensitiveDict({name: _text(value) for name, value in request.headers.items()})
        try:
            return self._router.route(str(request.method), str(request.url), headers)
        except NobodyFitsError as error:
            host = urlsplit(str(request.url)).hostname
            raise requests.ConnectionError(f"cannot call {host}: {error.detail}", request=request) from error

    def _incoming(self, route: Route, response: requests.Response) -> requests.Response:
        route.answered(response)
        chunks = response.raw.stream

        def observed(*arguments: Any, **options: Any) -> Iterator[bytes]:
            with route.reading():
                yield from map(route.received, chunks(*arguments, **options))

        response.raw.stream = observed
        # Authentication by a challenge sends its second request through this.
        response.connection = cast(HTTPAdapter, self)
        return response


class _BoundedConnection(HTTPConnection):
    """A shorter `timeout` would not do, because urllib3 applies that for connecting to the upload too."""

    def connect(self) -> None:
        route, given = _sent.get(), self.timeout
        if route is None:
            super().connect()
            return
        self.timeout = route.connect_timeout(given)
        try:
            super().connect()
        except TimeoutError as error:
            # urllib3 would report a read timeout, which rules out another attempt.
            raise ConnectTimeoutError(self, f"the TLS handshake with {self.host} timed out") from error
        finally:
            self.timeout = given
        cast(Any, self).sock.settimeout(given)


def _bounded(pool: Any) -> type:
    connection = type(pool.ConnectionCls.__name__, (_BoundedConnection, pool.ConnectionCls), {})
    return type(pool.__name__, (pool,), {"ConnectionCls": connection})


def _pool(maxsize: int) -> HTTPAdapter:
    pool = HTTPAdapter(SERVERS_KEPT, maxsize)
    manager = cast(Any, pool).poolmanager
    manager.pool_classes_by_scheme = {name: _bounded(usual) for name, usual in manager.pool_classes_by_scheme.items()}
    return pool


@contextmanager
def _connecting_for(route: Route) -> Generator[None]:
    token = _sent.set(route)
    try:
        yield
    finally:
        _sent.reset(token)


def _outgoing(route: Route, request: requests.PreparedRequest) -> requests.PreparedRequest:
    copy = request.copy()
    copy.url = str(route.target)
    copy.headers.update(route.headers)
    # After a redirect, the session adds this for the environment's proxy. A proxy in use gets it from its URL.
    copy.headers.pop("Proxy-Authorization", None)
    return copy


def _text(value: str | bytes) -> str:
    return value if isinstance(value, str) else value.decode("latin-1")
