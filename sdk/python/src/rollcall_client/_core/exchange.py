"""Takes one request of the program to an instance, by any HTTP library."""

from time import monotonic
from typing import Any, Protocol

from ..errors import NobodyFitsError
from .mcp import McpRequest
from .routing import Route, Router
from .wire import POLL_PAUSE, Outgoing, Wire

START_WAIT = 1.5
"""How long a request waits for the directory's first attempt to fill itself. Its own timeout does not run yet."""


class Sender(Wire, Protocol):
    """A wire that can send."""

    async def send(self, route: Route) -> Any:
        """Makes the attempts of a route, and returns when the head of a response has arrived."""
        ...

    async def pass_on(self) -> Any:
        """Sends the program's request as it is."""
        ...


async def exchange(router: Router, request: Outgoing, sender: Sender) -> Any:
    """Returns the response for the program."""
    original = McpRequest(router.memory.mcp, request)
    first = await _route(router, original, sender)
    if first is None:
        return await sender.pass_on()

    async def send(step: McpRequest) -> Any:
        nonlocal first
        # Whatever was sent before may have moved the session, so only the very first step can use that route.
        route = first if first and step is original else await _route(router, step, sender)
        first = None
        if isinstance(route, Route):
            return await sender.send(route)
        reason = route.detail if route else "the directory no longer knows this address"
        raise sender.unreachable(f"cannot call {request.url.host}: {reason}") from route

    return await original.deliver(send, sender)


async def _route(router: Router, step: McpRequest, wire: Wire) -> Route | NobodyFitsError | None:
    """An empty directory is a result here, because it must fail a request in the same way as a broken instance."""
    deadline = monotonic() + START_WAIT
    while True:
        was_starting = router.is_starting and monotonic() < deadline
        try:
            return router.route(step)
        except NobodyFitsError as error:
            if not was_starting:
                return error
        await wire.pause(POLL_PAUSE)
