"""Lets requests call the instances of a directory. Only `Directory.adapter` imports this, as requests is optional."""

import io
import re
import time
from collections.abc import Generator, Iterator
from contextlib import closing, contextmanager
from contextvars import ContextVar
from typing import Any, cast
from urllib.request import getproxies

import requests
from requests.adapters import BaseAdapter, HTTPAdapter
from requests.structures import CaseInsensitiveDict
from urllib3 import HTTPResponse
from urllib3.connection import HTTPConnection
from urllib3.exceptions import ConnectTimeoutError

from ._core.exchange import exchange
from ._core.fork import PerProcess
from ._core.limits import CHUNK_BYTES
from ._core.routing import Route, Router
from ._core.urls import Url
from ._core.wire import Outgoing, collect, run_blocking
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
        options = {"stream": stream, "timeout": timeout, "verify": verify, "cert": cert}
        sender = _Sender(self, self._pool.get(), request, options, proxies)
        url = Url.parse(str(request.url))
        if url is None:
            return run_blocking(sender.pass_on())
        headers = CaseInsensitiveDict({name: _text(value) for name, value in request.headers.items()})
        body = request.body.encode(errors="replace") if isinstance(request.body, str) else request.body
        outgoing = Outgoing(str(request.method), url, headers, body if isinstance(body, bytes) else None)
        return cast(requests.Response, run_blocking(exchange(self._router, outgoing, sender)))

    def close(self) -> None:
        """Closes the connections. The directory stays open, and a later request connects again."""
        if pool := self._pool.take():
            pool.close()


class _Sender:
    """The `Sender` for one request. Its coroutines block, and never suspend."""

    fatal_errors: tuple[type[Exception], ...] = ()
    """No client of MCP is built on requests, so the program gets the errors that it knows."""

    def __init__(
        self,
        adapter: Adapter,
        pool: HTTPAdapter,
        request: requests.PreparedRequest,
        options: dict[str, Any],
        proxies: dict[str, str] | None,
    ) -> None:
        self._adapter = adapter
        self._pool = pool
        self._request = request
        self._options = options
        self._proxies = proxies

    async def send(self, route: Route) -> requests.Response:
        # The session has applied NO_PROXY to the directory's name, which says nothing about the instance.
        proxies = dict(self._proxies.items() - getproxies().items()) if self._proxies else {}
        with route.sending() as attempts, _connecting_for(route):
            for attempt in attempts:
                with attempt:
                    try:
                        raw = self._pool.send(_outgoing(route, self._request), proxies=proxies, **self._options).raw
                    except Exception as error:
                        # Other errors come from the source of the body.
                        attempt.may_have_arrived = not isinstance(error, requests.RequestException)
                        raise
                    response = self._pool.build_response(self._request, raw)
                    if not route.looks_further(response.status_code):
                        return self._incoming(route, response)
                    response.close()
        raise AssertionError("the last attempt returns or raises an error")

    async def pass_on(self) -> requests.Response:
        return self._pool.send(self._request, proxies=self._proxies, **self._options)

    async def read(self, response: requests.Response, until: re.Pattern[bytes] | None = None) -> bytes:
        body = bytearray()
        with closing(response):
            for chunk in response.iter_content(None if until else CHUNK_BYTES):
                if collect(body, chunk, until):
                    break
        # requests keeps the body there, and has no limit of its own.
        cast(Any, response)._content = bytes(body)  # noqa: SLF001
        return response.content

    async def pause(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251

    def response(self, status: int, body: bytes, content_type: str = "application/json") -> requests.Response:
        headers = {"Content-Type": content_type} if body else {}
        raw = HTTPResponse(io.BytesIO(body), headers, status, preload_content=False)
        return self._pool.build_response(self._request, raw)

    def unreachable(self, reason: str) -> Exception:
        return requests.ConnectionError(reason, request=self._request)

    def _incoming(self, route: Route, response: requests.Response) -> requests.Response:
        route.answered(response)
        chunks, close = response.raw.stream, response.raw.close

        def observed(*arguments: Any, **options: Any) -> Iterator[bytes]:
            try:
                with route.reading():
                    yield from map(route.received, chunks(*arguments, **options))
                last = route.last_chunk(None)
            except Exception as error:
                if not (last := route.last_chunk(error)):
                    raise
            if last:
                yield last

        def end() -> None:
            route.attempts.end_work()
            close()

        response.raw.stream, response.raw.close = observed, end
        # Authentication by a challenge sends its second request through this.
        response.connection = cast(HTTPAdapter, self._adapter)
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
    copy.body = route.new_body or copy.body
    if route.request.is_own:
        copy.method = route.request.method
        copy.headers = CaseInsensitiveDict(route.request.headers)
    for name, value in route.headers.items():
        if value is None:
            copy.headers.pop(name, None)
        else:
            copy.headers[name] = value
    # After a redirect, the session adds this for the environment's proxy. A proxy in use gets it from its URL.
    copy.headers.pop("Proxy-Authorization", None)
    return copy


def _text(value: str | bytes) -> str:
    return value if isinstance(value, str) else value.decode("latin-1")
