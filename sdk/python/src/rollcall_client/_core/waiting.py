"""Picks an instance, and waits for one if none matches yet."""

import asyncio
from collections.abc import Generator, Sequence
from contextlib import contextmanager
from time import monotonic

from ..arguments import Params
from ..errors import NobodyFitsError, RollcallError, UnavailableError
from ..service import Change, Service
from . import calls
from .feed import Feed
from .nodes import Nodes

RETRY_PAUSE = 0.5
"""How long to wait after an attempt that no node answered, in seconds."""


class _News:
    """Learns that something changed among the matching instances."""

    def __init__(self, nodes: Nodes, filters: Params) -> None:
        self.waiting: set[asyncio.Event] = set()
        self.has_changes = False
        self.following = asyncio.create_task(Feed(nodes, filters).run(self))
        # The watch ends only if a node refuses it.
        self.following.add_done_callback(lambda _: self._wake())

    def _wake(self) -> None:
        self.has_changes = True
        for arrived in self.waiting:
            arrived.set()

    async def wait_for_room(self) -> None:
        pass

    def receive(self, changes: Sequence[Change], point: str) -> None:
        if changes:
            self._wake()

    def interrupted(self, error: RollcallError) -> None:
        pass


_shared: dict[tuple[asyncio.AbstractEventLoop, Params], _News] = {}
"""Each client has a loop of its own, and another one in a forked child."""


@contextmanager
def _listen(nodes: Nodes, filters: Params) -> Generator[tuple[asyncio.Event, asyncio.Task[None]]]:
    """All calls that wait for the same instances share one watch, because each watch is a connection."""
    key, arrived = (asyncio.get_running_loop(), filters), asyncio.Event()
    news = _shared[key] = _shared.get(key) or _News(nodes, filters)
    news.waiting.add(arrived)
    if news.has_changes:
        # One of them may have come after this call's first attempt.
        arrived.set()
    try:
        yield arrived, news.following
    finally:
        news.waiting.remove(arrived)
        if not news.waiting:
            del _shared[key]
            news.following.cancel()


async def pick(nodes: Nodes, filters: Params, strategy: str | None, wait: float, timeout: float | None) -> Service:
    """Picks again after each change until there is an instance, or the time is over."""
    until = monotonic() + wait
    try:
        return await calls.pick(nodes, filters, strategy, timeout)
    except (NobodyFitsError, UnavailableError) as error:
        if wait <= 0:
            raise
        last: RollcallError = error
    watched = tuple((name, text) for name, text in filters if name not in ("task", "exclude"))
    with _listen(nodes, watched) as (arrived, following):
        try:
            async with asyncio.timeout_at(until):
                while True:
                    await arrived.wait()
                    arrived.clear()
                    if following.done():
                        await following
                    try:
                        return await calls.pick(nodes, filters, strategy, timeout)
                    except NobodyFitsError as error:
                        last = error
                        if "task" in dict(filters):
                            # An instance may fit a task only once the node has its vectors, which is no change.
                            arrived.set()
                            await asyncio.sleep(RETRY_PAUSE)
                    except UnavailableError as error:
                        # There may be an instance all the same, and no change need follow.
                        last = error
                        arrived.set()
                        await asyncio.sleep(RETRY_PAUSE)
        except TimeoutError:
            raise last from None
