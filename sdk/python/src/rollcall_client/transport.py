"""Lets httpx2 and httpx call the instances of a directory."""

import asyncio
import inspect
import re
import sys
import time
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import aclosing, closing
from functools import cache
from typing import Any, TypeVar, cast

import httpx2

from ._core.exchange import exchange
from ._core.fork import PerProcess
from ._core.routing import Route, Router
from ._core.urls import Url
from ._core.wire import Outgoing, collect, run_blocking
from .service import Service

Pool = TypeVar("Pool")


class Transport(httpx2.BaseTransport, httpx2.AsyncBaseTransport):
    """What `Directory.transport` returns, for `Client` and `AsyncClient` of httpx2 and httpx alike."""

    def __init__(self, router: Router, options: Mapping[str, Any]) -> None:
        # A wrong name fails here, and not at the first request, deep in a framework.
        inspect.signature(httpx2.HTTPTransport).bind(**options)
        self._router = router
        self._options = options
        self._pools = PerProcess[dict[type, httpx2.HTTPTransport]](dict)
        self._async_pools = PerProcess[dict[type, httpx2.AsyncHTTPTransport]](dict)

    @property
    def pinned(self) -> Service | None:
        """The instance that gets all requests. With `pin=True`, None until a request has reached one."""
        return self._router.pinned

    def handle_request(self, request: httpx2.Request) -> httpx2.Response:
        """Sends a request, and returns when the head of the response has arrived."""
        pool = self._pool(self._pools, _library(request).HTTPTransport)
        return run_blocking(self._exchange(request, _BlockingSender(request, pool)))

    async def handle_async_request(self, request: httpx2.Request) -> httpx2.Response:
        """Does as `handle_request`."""
        pool = self._pool(self._async_pools, _library(request).AsyncHTTPTransport)
        return await self._exchange(request, _AsyncSender(request, pool))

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

    async def _exchange(self, request: httpx2.Request, sender: _AsyncSender) -> httpx2.Response:
        url = Url.parse(str(request.url))
        if url is None:
            return await sender.pass_on()
        body = request.read() if isinstance(request.stream, _library(request).ByteStream) else None
        outgoing = Outgoing(request.method, url, request.headers, body)
        return cast(httpx2.Response, await exchange(self._router, outgoing, sender))


class _AsyncSender:
    """The `Sender` for one request."""

    def __init__(self, request: httpx2.Request, pool: Any) -> None:
        self._request = request
        self._library = _library(request)
        self._pool = pool
        self.fatal_errors: tuple[type[Exception], ...] = (self._library.RequestError,)

    async def send(self, route: Route) -> httpx2.Response:
        with route.sending() as attempts:
            for attempt in attempts:
                with attempt:
                    response = await self._transmit(_outgoing(route, self._request))
                    if not route.looks_further(response.status_code):
                        return _incoming(route, self._request, response)
                    await self._close(response)
        raise AssertionError("the last attempt returns or raises an error")

    async def pass_on(self) -> httpx2.Response:
        return await self._transmit(self._request)

    async def read(self, response: Any, until: re.Pattern[bytes] | None = None) -> bytes:
        body = bytearray()
        async with aclosing(response.stream), aclosing(aiter(response.stream)) as chunks:
            async for chunk in chunks:
                if collect(body, chunk, until):
                    break
        return self._keep(response, bytes(body))

    async def pause(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def response(self, status: int, body: bytes, content_type: str = "application/json") -> Any:
        headers = {"Content-Type": content_type} if body else {}
        return self._library.Response(status, headers=headers, stream=self._library.ByteStream(body))

    def unreachable(self, reason: str) -> Exception:
        return cast(Exception, self._library.ConnectError(reason, request=self._request))

    def _keep(self, response: Any, body: bytes) -> bytes:
        response.stream = self._library.ByteStream(body)
        return body

    async def _transmit(self, request: httpx2.Request) -> httpx2.Response:
        return cast(httpx2.Response, await self._pool.handle_async_request(request))

    async def _close(self, response: httpx2.Response) -> None:
        await response.aclose()


class _BlockingSender(_AsyncSender):
    """Its coroutines block, and never suspend."""

    async def read(self, response: Any, until: re.Pattern[bytes] | None = None) -> bytes:
        body = bytearray()
        with closing(response.stream):
            for chunk in response.stream:
                if collect(body, chunk, until):
                    break
        return self._keep(response, bytes(body))

    async def pause(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251

    async def _transmit(self, request: httpx2.Request) -> httpx2.Response:
        return cast(httpx2.Response, self._pool.handle_request(request))

    async def _close(self, response: httpx2.Response) -> None:
        response.close()


def _library(request: object) -> Any:
    """The two have the same interface, but each takes only its own classes, and programs catch only its errors."""
    httpx = sys.modules.get("httpx")
    return httpx if isinstance(request, getattr(httpx, "Request", ())) else httpx2


@cache
def _stream_class(body: type, library: Any) -> Any:
    return type(body.__name__, (body, library.SyncByteStream, library.AsyncByteStream), {})


def _outgoing(route: Route, request: httpx2.Request) -> Any:
    """A copy, because the client needs its own URL for cookies, redirects and authentication."""
    library, outgoing = _library(request), route.request
    headers = library.Headers(outgoing.headers.items()) if outgoing.is_own else request.headers.copy()
    for name, value in route.headers.items():
        if value is None:
            headers.pop(name, None)
        else:
            headers[name] = value
    timeouts = dict(request.extensions.get("timeout", {}))
    timeouts["connect"] = route.connect_timeout(timeouts.get("connect"))
    source = library.ByteStream(route.new_body) if route.new_body else request.stream
    body = _stream_class(_RequestBody, library)(route, source)
    extensions = {**request.extensions, "timeout": timeouts}
    return library.Request(outgoing.method, str(route.target), headers=headers, stream=body, extensions=extensions)


def _incoming(route: Route, request: httpx2.Request, response: httpx2.Response) -> httpx2.Response:
    library, stream = _library(request), response.stream
    route.answered(response)
    if route.reads_body and "Content-Encoding" in response.headers:
        # The library knows each compression that it has asked for, and decodes a stream without delay.
        encoding = {"Content-Encoding": response.headers.pop("Content-Encoding")}
        response.headers.pop("Content-Length", None)
        stream = _stream_class(_Decoded, library)(library.Response(200, headers=encoding, stream=stream))
    response.stream = _stream_class(_ResponseBody, library)(route, stream)
    return response


class _Decoded:
    def __init__(self, compressed: httpx2.Response) -> None:
        self._compressed = compressed

    def __iter__(self) -> Iterator[bytes]:
        return self._compressed.iter_bytes()

    def __aiter__(self) -> AsyncIterator[bytes]:
        return self._compressed.aiter_bytes()

    def close(self) -> None:
        self._compressed.close()

    async def aclose(self) -> None:
        await self._compressed.aclose()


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
        try:
            with self._route.reading():
                yield from map(self._route.received, self._stream)
            last = self._route.last_chunk(None)
        except Exception as error:
            if not (last := self._route.last_chunk(error)):
                raise
        if last:
            yield last

    async def __aiter__(self) -> AsyncIterator[bytes]:
        try:
            with self._route.reading():
                async with aclosing(aiter(self._stream)) as chunks:
                    async for chunk in chunks:
                        yield self._route.received(chunk)
            last = self._route.last_chunk(None)
        except Exception as error:
            if not (last := self._route.last_chunk(error)):
                raise
        if last:
            yield last

    def close(self) -> None:
        self._route.attempts.end_work()
        self._stream.close()

    async def aclose(self) -> None:
        self._route.attempts.end_work()
        await self._stream.aclose()
