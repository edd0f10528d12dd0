"""Instances in memory, for programs that call others often."""

import asyncio
import os
import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from ._core import fork
from ._core.a2a import A2aMemory
from ._core.attempts import Attempts, Errors, check_options
from ._core.closing import AsyncClosing, Closing
from ._core.core import Core
from ._core.mcp import McpMemory
from ._core.mirror import Mirror
from ._core.routing import Memory, Pin, Router
from ._core.selection import Strategy
from ._core.wire import POLL_PAUSE
from .arguments import Instances, excluded
from .errors import RollcallError
from .service import Service
from .transport import Transport

if TYPE_CHECKING:
    from ._adapter import Adapter

R = TypeVar("R")


class _Base:
    """What both kinds of directory do in memory. Only the first use in a forked child waits."""

    def __init__(self, core: Core, mirror: Mirror, renew_sessions: bool) -> None:
        self._core = core
        self._mirror = mirror
        self._memory = Memory(A2aMemory(), McpMemory(renew_sessions))
        self._process = os.getpid()
        core.follow(self, mirror)

    @property
    def services(self) -> tuple[Service, ...]:
        """All matching instances, sorted by id."""
        return self._current().views().all

    @property
    def error(self) -> RollcallError | None:
        """Why the directory gets no updates now. None while it does."""
        return self._current().error

    @property
    def staleness(self) -> float | None:
        """How many seconds old the instances may be, while the directory has a stale node or none. Else None."""
        return self._current().staleness

    def get(self, id: str) -> Service | None:
        """Returns the instance with this id. None if there is none.

        >>> translators.get("unknown") is None
        True
        """
        return self._current().get(id)

    def pick(self, strategy: Strategy = "least_recently_failed", *, exclude: Instances | None = None) -> Service:
        """Picks one instance: in turn, by weight or by load. The default skips those that failed in the last 30 s.

        Raises `NobodyFitsError` if there is none besides those of `exclude`.

        >>> translators.pick().name
        'translator'
        """
        ids = set(excluded(exclude))
        return self._current().pick(strategy, (lambda service: service.id not in ids) if ids else None)

    def transport(
        self,
        strategy: Strategy | None = None,
        *,
        attempts: int = 3,
        host: str | None = None,
        pin: Pin = False,
        **options: Any,
    ) -> Transport:
        """Returns a transport for any client of httpx2 or httpx, which sends each request as `call` does.

        In URLs, `host` stands for the directory. The default is the `name` by which it was opened, or else `agent`
        and the names of its instances. An A2A conversation and an MCP session stay with their instance. With `pin`,
        all requests do: with the given one, or with the first that takes one. `options` are those of
        `httpx2.HTTPTransport`, such as `verify`.

        >>> import httpx2
        >>> http = httpx2.Client(transport=translators.transport(), base_url="http://translator")
        """
        return Transport(Router(self._current, self._memory, strategy, attempts, host, pin), options)

    def adapter(
        self,
        strategy: Strategy | None = None,
        *,
        attempts: int = 3,
        host: str | None = None,
        pin: Pin = False,
        pool_maxsize: int = 10,
    ) -> "Adapter":  # noqa: UP037 - `inspect.signature` and `mock.create_autospec` would look for the bare name.
        """Does as `transport`, for the package requests. It keeps `pool_maxsize` connections to each server.

        >>> import requests
        >>> session = requests.Session()
        >>> session.mount("http://translator/", translators.adapter())
        """
        from ._adapter import Adapter

        return Adapter(Router(self._current, self._memory, strategy, attempts, host, pin), pool_maxsize)

    def report_failure(self, service: Service) -> None:
        """A call to this instance failed: calls and the default `pick` skip it for 30 s, while there are others.

        >>> translators.report_failure(translators.pick())
        """
        mirror = self._current()
        mirror.avoidance.failed(service, mirror.views().offered, is_unreachable=True)

    def report_success(self, service: Service) -> None:
        """A call to this instance succeeded.

        >>> translators.report_success(translators.pick())
        """
        mirror = self._current()
        mirror.avoidance.succeeded(service, mirror.views().offered)

    def _attempts(self, strategy: Strategy | None, count: int, retry_on: Errors) -> Attempts:
        check_options(strategy, count)
        mirror = self._current()
        return Attempts(mirror, partial(mirror.pick_for_call, strategy), count, retry_on)

    def _current(self) -> Mirror:
        if self._process != os.getpid():
            # This is a forked child, whose data is as old as the fork. Each of its threads waits for new data.
            fork.notice()
            if not self._mirror.is_closed:
                self._core.wait(self._mirror.catch_up(self._core.nodes.timeout))
            self._process = os.getpid()
        return self._mirror


class Directory(_Base, Closing):
    """The matching instances, always up to date. By default it is complete when it opens. It outlasts an outage.

    >>> with client.directory(capabilities="translate") as translators:
    ...     translators.pick().url
    'http://10.0.0.7:8080'
    """

    def call(
        self,
        fn: Callable[[Service], R],
        *,
        attempts: int = 3,
        retry_on: Errors = (),
        strategy: Strategy | None = None,
    ) -> R:
        """Calls `fn` with an instance. If the call did not reach it, calls `fn` with another one.

        That is certain if the connection was refused or not made in time, or if the host is unknown. `retry_on` adds
        errors, for calls that may happen twice. `fn` should send one request. For 30 s, later calls avoid an instance
        that was not reached, hung, dropped the connection or answered 502 to 504, but at most half of the reachable
        ones. Give `fn` a short timeout for connecting: only a transport or an adapter can set one for you.

        Unless you name a `strategy`, instances get equal shares, but one with more unanswered calls gets fewer.

        >>> translators.call(lambda agent: f"{agent.url}/translate")
        'http://10.0.0.7:8080/translate'
        """
        while self._current().is_starting:
            time.sleep(POLL_PAUSE)
        for attempt in self._attempts(strategy, attempts, retry_on):
            with attempt as service:
                return attempt.answered(fn(service))
        raise AssertionError("the last attempt returns or raises an error")

    def close(self) -> None:
        """Stops the updates. The instances stay readable.

        >>> translators.close()
        """
        self._core.unfollow(self._mirror)
        self._mirror.save()


class AsyncDirectory(_Base, AsyncClosing):
    """Does as `Directory`. Programs await only `call` and `close`."""

    async def call(
        self,
        fn: Callable[[Service], Awaitable[R]],
        *,
        attempts: int = 3,
        retry_on: Errors = (),
        strategy: Strategy | None = None,
    ) -> R:
        """Does as `Directory.call`, with a coroutine function."""
        while self._current().is_starting:  # noqa: ASYNC110 - another thread's loop ends it
            await asyncio.sleep(POLL_PAUSE)
        for attempt in self._attempts(strategy, attempts, retry_on):
            with attempt as service:
                return attempt.answered(await fn(service))
        raise AssertionError("the last attempt returns or raises an error")

    async def close(self) -> None:
        """Stops the updates. The instances stay readable."""
        self._core.unfollow(self._mirror)
        await self._mirror.flush()
