"""The connections of a client. Those of an endpoint lead to one address, also if its name has several (rule 1)."""

import asyncio
from contextlib import suppress
from dataclasses import replace
from functools import partial
from time import monotonic
from typing import Any

import httpx2

from ..settings import Settings
from . import transport
from .endpoints import Endpoint, Endpoints
from .lookup import LOOKUP_WAIT
from .tasks import discard
from .transport import AttemptError, Budget, first_cause


class Pools:
    """Belongs to the client's loop."""

    def __init__(self, settings: Settings, endpoints: Endpoints) -> None:
        self._endpoints = endpoints
        self._is_in_memory = transport.is_in_memory()
        self._create = transport.factory(settings)
        self._pools: dict[str, httpx2.AsyncBaseTransport] = {}
        """One for each name, because a connection is verified for one. IP addresses share that of the empty name."""
        self._lookups: set[asyncio.Task[None]] = set()

    def leave_to_parent(self) -> object:
        """Forgets the connections in a forked child, and returns them."""
        parents = self._pools, self._lookups
        self._pools, self._lookups = {}, set()
        return parents

    async def close(self) -> None:
        """Closes all connections."""
        await discard(self._lookups)
        while self._pools:
            await self._pools.popitem()[1].aclose()

    async def find_host(self, endpoint: Endpoint, deadline: float) -> None:
        """Waits for the first lookup of an endpoint's name. While a name server is dead, that can take seconds."""
        if endpoint.address is None and not self._is_in_memory:
            await self._resolve(endpoint, deadline)

    def find_members(self) -> None:
        """Resolves the members' names soon, if something has changed. Once a member is gone, its name may be too."""

        async def resolve(endpoint: Endpoint) -> None:
            with suppress(AttemptError):
                await self._resolve(endpoint, None)

        for endpoint in self._endpoints.take_names():
            self._lookups.add(lookup := asyncio.create_task(resolve(endpoint)))
            lookup.add_done_callback(self._lookups.discard)

    async def has_lost_address(self, endpoint: Endpoint) -> bool:
        """Resolves an endpoint's name again. If that fails, its last addresses stay."""
        with suppress(AttemptError):
            if endpoint.has_name:
                addresses = await self._resolve(endpoint, monotonic() + LOOKUP_WAIT)
                return endpoint.address not in addresses
        return False

    async def exchange(
        self, endpoint: Endpoint, request: httpx2.Request, budget: Budget, is_stream: bool
    ) -> httpx2.Response:
        """Does as `transport.exchange`, at the address that `find_host` has found."""
        name = endpoint.host if endpoint.has_name and not self._is_in_memory else ""
        if name:
            # The request has its header `Host` already.
            request.url = request.url.copy_with(host=endpoint.address)
            request.extensions = {"sni_hostname": name}
            budget = replace(budget, before_connecting=partial(self._check_address, endpoint))
        if (pool := self._pools.get(name)) is None:
            pool = self._pools[name] = self._create()
            # Over the years, members come and go.
            names = {"", name, *(each.host for each in self._endpoints.in_order())}
            for unused in [self._pools.pop(former) for former in self._pools.keys() - names]:
                await unused.aclose()
        return await transport.exchange(pool, request, budget, is_stream)

    async def _check_address(self, endpoint: Endpoint) -> None:
        if await self.has_lost_address(endpoint):
            raise OSError(f"the name has lost the address {endpoint.address}")

    async def _resolve(self, endpoint: Endpoint, deadline: float | None) -> list[str]:
        try:
            async with asyncio.timeout_at(deadline):
                found = await asyncio.get_running_loop().getaddrinfo(endpoint.host, endpoint.port)
        except TimeoutError as error:
            raise AttemptError("no connection in time", reached=False, not_applied=True, timed_out=True) from error
        except (OSError, UnicodeError) as error:
            raise AttemptError(first_cause(error), reached=False, not_applied=True) from error
        addresses = [_address(*each[4]) for each in found]
        self._endpoints.resolved(endpoint, addresses)
        return addresses


def _address(host: Any, _port: Any, _flow: Any = 0, scope: Any = 0) -> str:
    """A link-local address needs its interface."""
    return f"{host}%{scope}" if scope else str(host)
