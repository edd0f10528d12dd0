"""Lets httpx2 and httpx call the instances of a directory."""

import inspect
import sys
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import aclosing
from functools import cache
from typing import Any, TypeVar, cast

import httpx2

from ._core.fork import PerProcess
from ._core.mcp_calls import McpCalls
from ._core.routing import Route, Router
from .errors import NobodyFitsError
from .service import Service

Pool = TypeVar("Pool")


class Transport(httpx2.BaseTransport, httpx2.AsyncBaseTransport):
    """What `Directory.transport` returns, for `Client` and `AsyncClient` of httpx2 and httpx alike."""

    def __init__(self, router: Router, options: Mapping[str, Any]) -> None:
        # A wrong name fails here, and not at the first request, deep in a framework.
        inspect.signature(httpx2.HTTPTransport).bind(**options)
        self._router = router
        self._mcp_calls = McpCalls()
        self._options = options
        self._pools = PerProcess[dict[type, httpx2.HTTPTransport]](dict)
        self._async_pools = PerProcess[dict[type, httpx2.AsyncHTTPTransport]](dict)

    @property
    def pinned(self) -> Service | None:
        """The instance that gets all requests. With `pin=True`, None until a request has reached one."""
        return self._router.pinned

    def handle_request(self, request: httpx2.Request) -> httpx2.Response:
        """Sends a request, and returns when the head of the response has arrived."""
        route = self._route(request)
        send = self._pool(self._pools, _library(request).HTTPTransport).handle_request
        if route is None:
            return send(request)
        with route.sending() as attempts:
            for attempt in attempts:
                with attempt:
                    response = send(_outgoing(route, request))
                    if not route.looks_further(response.status_code):
                        return _incoming(route, request, response)
                    response.close()
        raise AssertionError("the last attempt returns or raises an error")

    async def handle_async_request(self, request: httpx2.Request) -> httpx2.Response:
        """Does as `handle_request`."""
        route = self._route(request)
        send = self._pool(self._async_pools, _library(request).AsyncHTTPTransport).handle_async_request
        if route is None:
            return await send(request)
        with route.sending() as attempts:
            for attempt in attempts:
                with attempt:
                    response = await send(_outgoing(route, request))
                    if not route.looks_further(response.status_code):
                        return _incoming(route, request, response)
                    await response.aclose()
        raise AssertionError("the last attempt returns or raises an error")

    def close(self) -> None:
        """Closes the connections. The directory stays open, and a later request connects again."""
        for pool in (self._pools.take() or {}).values():
            pool.close()

    async def aclose(self) -> None:
        """Does as `close`."""
        for pool in (self._async_pools.take() or {}).values():
            await pool.aclose()

    def _pool(self, pools: PerProcess[dict[type, Pool]], kind: type[Pool]) -> Pool:
        return pools.get().get(kind) or pools.get().setdefault(kind, kind(**self._options))

    def _route(self, request: httpx2.Request) -> Route | None:
        library = _library(request)
        try:
            route = self._router.route(request.method, str(request.url), request.headers)
            if route is not None and isinstance(request.stream, library.ByteStream):
                self._mcp_calls.note(request, route.attempts)
        except NobodyFitsError as error:
            raise library.ConnectError(f"cannot call {request.url.host}: {error.detail}", request=request) from error
        return route


def _library(request: object) -> Any:
    """The two have the same interface, but each takes only its own classes, and programs catch only its errors."""
    httpx = sys.modules.get("httpx")
    return httpx if isinstance(request, getattr(httpx, "Request", ())) else httpx2


@cache
def _stream_class(body: type, library: Any) -> Any:
    return type(body.__name__, (body, library.SyncByteStream, library.AsyncByteStream), {})


def _outgoing(route: Route, request: httpx2.Request) -> Any:
    """A copy, because the client needs its own URL for cookies, redirects and authentication."""
    library, headers, timeouts = (
        _library(request),
        request.headers.copy(),
        dict(request.extensions.get("timeout", {})),
    )
    headers.update(route.headers)
    timeouts["connect"] = route.connect_timeout(timeouts.get("connect"))
    body = _stream_class(_RequestBody, library)(route, request.stream)
    extensions = {**request.extensions, "timeout": timeouts}
    return library.Request(request.method, str(route.target), headers=headers, stream=body, extensions=extensions)


def _incoming(route: Route, request: httpx2.Request, response: httpx2.Response) -> httpx2.Response:
    route.answered(response)
    response.stream = _stream_class(_ResponseBody, _library(request))(route, response.stream)
    return response


class _Body:
    def __init__(self, route: Route, stream: Any) -> None:
        self._route = route
        self._stream = stream


class _RequestBody(_Body):
    """Is read only after the head was sent. If its own source then fails to connect, that allows no other attempt."""

    def __iter__(self) -> Iterator[bytes]:
        self._route.attempts.may_have_arrived = True
        return iter(cast(httpx2.SyncByteStream, self._stream))

    def __aiter__(self) -> AsyncIterator[bytes]:
        self._route.attempts.may_have_arrived = True
        return aiter(cast(httpx2.AsyncByteStream, self._stream))


class _ResponseBody(_Body):
    def __iter__(self) -> Iterator[bytes]:
        with self._route.reading():
            yield from map(self._route.received, self._stream)

    async def __aiter__(self) -> AsyncIterator[bytes]:
        with self._route.reading():
            async with aclosing(aiter(self._stream)) as chunks:
                async for chunk in chunks:
                    yield self._route.received(chunk)

    def close(self) -> None:
        self._stream.close()

    async def aclose(self) -> None:
        await self._stream.aclose()
