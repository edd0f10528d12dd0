"""Lets httpx2 call the instances of a directory."""

import inspect
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import aclosing
from typing import Any, cast

import httpx2

from ._core.fork import PerProcess
from ._core.mcp_calls import McpCalls
from ._core.routing import Route, Router
from .errors import NobodyFitsError
from .service import Service


class Transport(httpx2.BaseTransport, httpx2.AsyncBaseTransport):
    """What `Directory.transport` returns, for `httpx2.Client` and `httpx2.AsyncClient` alike."""

    def __init__(self, router: Router, options: Mapping[str, Any]) -> None:
        # A wrong name fails here, and not at the first request, deep in a framework.
        inspect.signature(httpx2.HTTPTransport).bind(**options)
        self._router = router
        self._mcp_calls = McpCalls()
        self._pool = PerProcess(lambda: httpx2.HTTPTransport(**options))
        self._async_pool = PerProcess(lambda: httpx2.AsyncHTTPTransport(**options))

    @property
    def pinned(self) -> Service | None:
        """The instance that gets all requests. With `pin=True`, None until a request has reached one."""
        return self._router.pinned

    def handle_request(self, request: httpx2.Request) -> httpx2.Response:
        """Sends a request, and returns when the head of the response has arrived."""
        route, send = self._route(request), self._pool.get().handle_request
        if route is None:
            return send(request)
        with route.sending() as attempts:
            for attempt in attempts:
                with attempt:
                    response = send(_outgoing(route, request))
                    if not route.looks_further(response.status_code):
                        return _incoming(route, response)
                    response.close()
        raise AssertionError("the last attempt returns or raises an error")

    async def handle_async_request(self, request: httpx2.Request) -> httpx2.Response:
        """Does as `handle_request`."""
        route, send = self._route(request), self._async_pool.get().handle_async_request
        if route is None:
            return await send(request)
        with route.sending() as attempts:
            for attempt in attempts:
                with attempt:
                    response = await send(_outgoing(route, request))
                    if not route.looks_further(response.status_code):
                        return _incoming(route, response)
                    await response.aclose()
        raise AssertionError("the last attempt returns or raises an error")

    def close(self) -> None:
        """Closes the connections. The directory stays open, and a later request connects again."""
        if pool := self._pool.take():
            pool.close()

    async def aclose(self) -> None:
        """Does as `close`."""
        if pool := self._async_pool.take():
            await pool.aclose()

    def _route(self, request: httpx2.Request) -> Route | None:
        try:
            route = self._router.route(request.method, str(request.url), request.headers)
            if route is not None:
                self._mcp_calls.note(request, route.attempts)
        except NobodyFitsError as error:
            raise httpx2.ConnectError(f"cannot call {request.url.host}: {error.detail}", request=request) from error
        return route


def _outgoing(route: Route, request: httpx2.Request) -> httpx2.Request:
    """A copy, because the client needs its own URL for cookies, redirects and authentication."""
    target, headers, body = route.target, request.headers.copy(), _RequestBody(route, request.stream)
    headers.update(route.headers)
    return httpx2.Request(request.method, str(target), headers=headers, stream=body, extensions=request.extensions)


def _incoming(route: Route, response: httpx2.Response) -> httpx2.Response:
    route.answered(response)
    response.stream = _ResponseBody(route, response.stream)
    return response


class _Body(httpx2.SyncByteStream, httpx2.AsyncByteStream):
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
