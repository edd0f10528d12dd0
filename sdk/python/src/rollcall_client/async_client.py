"""The client for programs with an event loop."""

from collections.abc import Callable, Coroutine, Generator, Mapping
from types import TracebackType
from typing import Any, Literal, Unpack

from . import arguments
from ._core import calls, notify, waiting
from ._core.base import BaseClient
from ._core.closing import AsyncClosing
from ._core.lease import Lease, LeaseState
from ._core.mirror import Mirror
from .arguments import Fields, Filters, Instances
from .directory import AsyncDirectory
from .identity import Identity
from .registration import AsyncRegistration
from .service import SearchResult, Service
from .settings import StrPath
from .watch import AsyncWatch


class Opening[T: AsyncClosing]:
    """What `register` and `directory` return: use it with `await` or with `async with`, never with both."""

    def __init__(self, opened: Coroutine[Any, Any, T]) -> None:
        self._opened = opened
        self._object: T | None = None

    def __await__(self) -> Generator[Any, None, T]:
        return self._opened.__await__()

    async def __aenter__(self) -> T:
        self._object = await self._opened
        return self._object

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._object is not None:
            await self._object.__aexit__(kind, error, trace)


class AsyncClient(BaseClient, AsyncClosing):
    """Does as `Client`, with the same names, arguments and defaults. Programs await what waits.

    It belongs to no event loop: any number of loops and threads may use it, one after the other or together. Its
    leases stay alive while a loop is blocked.

        async with AsyncClient() as client, client.register("translator", client.own_url(8080)) as me:
            agent = await client.pick(capabilities="summarize", wait=30)
            async for change in client.watch(capabilities="summarize"):
                ...
    """

    def register(
        self,
        name: str,
        url: str,
        *,
        wait: bool = True,
        on_state: Callable[[LeaseState], object] | None = None,
        timeout: float | None = None,
        **fields: Unpack[Fields],
    ) -> Opening[AsyncRegistration]:
        """Does as `Client.register`: `async with client.register("translator", url) as me`.

        `on_state` is called in the present loop, and may be a coroutine function.
        """
        lease = self._lease(name, url, notify.in_loop(on_state) if on_state else notify.ignore, fields)
        return Opening(self._register(lease, wait, timeout))

    async def find(
        self,
        *,
        task: str | None = None,
        limit: int | None = None,
        sort: Literal["id", "rank", "lease"] | None = None,
        timeout: float | None = None,
        consistency: Literal["local", "linearizable"] | None = None,
        **filters: Unpack[Filters],
    ) -> list[Service]:
        """Does as `Client.find`: `await client.find(capabilities="translate")`."""
        query = arguments.query("find", filters, task)
        return await self._core.join(calls.find(self._core.nodes, query, limit, sort, consistency, timeout))

    async def search(
        self,
        task: str,
        *,
        limit: int = 10,
        timeout: float | None = None,
        consistency: Literal["local", "linearizable"] | None = None,
        **filters: Unpack[Filters],
    ) -> SearchResult:
        """Does as `Client.search`: `await client.search("translate a letter")`."""
        query = arguments.query("search", filters, task)
        return await self._core.join(calls.search(self._core.nodes, query, limit, consistency, timeout))

    async def get(self, id: str, *, timeout: float | None = None) -> Service:
        """Does as `Client.get`: `await client.get("translator-1")`."""
        return await self._core.join(calls.get(self._core.nodes, id, timeout))

    async def pick(
        self,
        *,
        task: str | None = None,
        strategy: Literal["rank", "weighted", "round_robin", "least_loaded"] | None = None,
        exclude: Instances | None = None,
        wait: float = 0.0,
        timeout: float | None = None,
        **filters: Unpack[Filters],
    ) -> Service:
        """Does as `Client.pick`: `await client.pick(capabilities="translate", wait=30)`."""
        query = arguments.pick_query(filters, task, exclude)
        return await self._core.join(waiting.pick(self._core.nodes, query, strategy, wait, timeout))

    def directory(
        self,
        result: Service | None = None,
        *,
        task: str | None = None,
        cache_file: StrPath | None = None,
        wait: bool = True,
        renew_sessions: bool = False,
        **filters: Unpack[Filters],
    ) -> Opening[AsyncDirectory]:
        """Does as `Client.directory`: `translators = await client.directory(capabilities="translate")`."""
        open_mirror = self._open_mirror(result, task, cache_file, wait, filters)
        return Opening(self._directory(open_mirror, renew_sessions))

    def watch(self, *, after: str | None = None, **filters: Unpack[Filters]) -> AsyncWatch:
        """Does as `Client.watch`: `async for change in client.watch(capabilities="translate")`."""
        return AsyncWatch(self._core, self._inbox(after, filters))

    async def register_once(
        self, name: str, url: str, *, timeout: float | None = None, **fields: Unpack[Fields]
    ) -> Service:
        """Does as `Client.register_once`: `await client.register_once("printer", url, ttl=86400)`."""
        document = self._document("register_once", name, url, fields)
        return await self._core.join(self._core.registrar.register_once(document, timeout))

    async def register_by_address(
        self,
        *,
        mcp: str | None = None,
        a2a: str | None = None,
        name: str | None = None,
        headers: Mapping[str, str] | None = None,
        timeout: float | None = None,
        **fields: Unpack[Fields],
    ) -> Service:
        """Does as `Client.register_by_address`: `await client.register_by_address(mcp=url)`."""
        source = arguments.source(mcp, a2a, name, headers, fields)
        return await self._core.join(calls.register_by_address(self._core.nodes, source, timeout))

    async def deregister(self, id: str, *, timeout: float | None = None) -> None:
        """Does as `Client.deregister`: `await client.deregister("translator-1")`."""
        await self._core.join(self._core.registrar.deregister(id, timeout))

    async def whoami(self, *, timeout: float | None = None) -> Identity:
        """Does as `Client.whoami`: `await client.whoami()`."""
        return await self._core.join(calls.whoami(self._core.nodes, timeout))

    async def request(
        self,
        method: str,
        path: str,
        *,
        params: Mapping[str, Any] | None = None,
        json: Any = None,
        timeout: float | None = None,
    ) -> Any:
        """Does as `Client.request`: `await client.request("GET", "/api/cluster/status")`."""
        return await self._core.join(calls.request(self._core.nodes, method, path, params or {}, json, timeout))

    async def close(self) -> None:
        """Deregisters the instances of this client, and ends its watches and directories."""
        await self._core.aclose()

    async def _register(self, lease: Lease, wait: bool, timeout: float | None) -> AsyncRegistration:
        await self._core.join(self._core.leases.register(lease, wait, timeout))
        return AsyncRegistration(self._core, lease)

    async def _directory(
        self, open_mirror: Callable[[], Coroutine[Any, Any, Mirror]], renew_sessions: bool
    ) -> AsyncDirectory:
        return AsyncDirectory(self._core, await self._core.join(open_mirror()), renew_sessions)
