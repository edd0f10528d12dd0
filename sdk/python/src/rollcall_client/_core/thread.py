"""An event loop in its own thread, which any other thread and loop can use."""

import asyncio
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from queue import Empty, SimpleQueue
from typing import Any, TypeVar

from .interrupts import start_thread
from .lookup import LOOKUP_WAIT, Addresses, look_up

T = TypeVar("T")

LOOKUP_KEPT = 1.0
"""How long an address is used again without another lookup, in seconds."""

SLOW_LOOKUP_KEPT = 5.0
"""The same if the request has probably stopped waiting. The next one must still find the result."""

INTERRUPTIBLE_EVERY = 0.2
"""The longest wait, in seconds. A signal does not end a wait on Windows, or if it comes as the wait begins."""


class _Loop(asyncio.SelectorEventLoop):
    """Looks up host names so that a slow or dead name server delays connections, but does not prevent them.

    A lookup goes on if a request stops waiting for it, and the next request uses its result. All connections of this
    loop are TCP connections, so the other options of a lookup do not matter.
    """

    def __init__(self) -> None:
        super().__init__()
        self._lookups: dict[tuple[str, Any], asyncio.Task[Addresses]] = {}

    async def getaddrinfo(self, host: Any, port: Any, **_options: Any) -> Any:
        key = (host.decode("ascii") if isinstance(host, bytes) else host, port)
        lookup = self._lookups.get(key)
        if lookup is None:
            lookup = self._lookups[key] = self.create_task(self._look_up(*key))
            lookup.add_done_callback(partial(self._keep, key, self.time()))
        return await asyncio.shield(lookup)

    async def _look_up(self, host: str, port: Any) -> Addresses:
        return await asyncio.wrap_future(look_up(host, port))

    def _keep(self, key: tuple[str, Any], began: float, lookup: asyncio.Task[Addresses]) -> None:
        failed = lookup.cancelled() or lookup.exception() is not None
        kept = LOOKUP_KEPT if self.time() - began < LOOKUP_WAIT else SLOW_LOOKUP_KEPT
        self.call_later(0 if failed else kept, self._lookups.pop, key, None)


class LoopThread:
    """Runs an event loop from `start` to `stop`."""

    def __init__(self, clean_up: Callable[[], Coroutine[Any, Any, None]]) -> None:
        self._clean_up = clean_up
        self._loop = _Loop()
        self._stopped = asyncio.Event()
        self._has_thread = threading.Lock()

    def start(self) -> None:
        """Begins with everything that was submitted so far. Does nothing if the loop has begun.

        After an interrupt, the caller cannot know whether its thread will run. So several threads may start, and the
        first of them takes the loop.
        """
        if not self._has_thread.locked():
            start_thread(threading.Thread(target=self._run, name="rollcall-client", daemon=True))

    def submit(self, coroutine: Coroutine[Any, Any, T]) -> Future[T]:
        """Starts a coroutine in the loop. To cancel it, cancel the future."""
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop)

    def wait(self, future: Future[T]) -> bool:
        """Blocks until the future is done, or the loop has ended without it. An interrupt cancels the future.

        Until then, only the loop uses the future. An interrupt can leave a future's lock held, which would block the
        loop for ever. That cannot happen to a `SimpleQueue`.
        """
        done: SimpleQueue[Future[T]] = SimpleQueue()
        try:
            self.call(lambda: future.add_done_callback(done.put))
            while not self._loop.is_closed():
                with suppress(Empty):
                    done.get(timeout=INTERRUPTIBLE_EVERY)
                    break
        except BaseException:
            self.call(future.cancel)
            raise
        return future.done()

    def call(self, function: Callable[[], object]) -> None:
        """Calls a function in the loop soon."""
        with suppress(RuntimeError):  # the loop has ended
            self._loop.call_soon_threadsafe(function)

    def stop(self) -> None:
        """Ends the loop soon."""
        self.call(self._stopped.set)

    def _run(self) -> None:
        if not self._has_thread.acquire(blocking=False):
            return
        try:
            self._loop.run_until_complete(self._work())
        finally:
            self._loop.close()

    async def _work(self) -> None:
        await self._stopped.wait()
        tasks = asyncio.all_tasks() - {asyncio.current_task()}
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await self._clean_up()
        await self._loop.shutdown_asyncgens()
        with suppress(RuntimeError):  # at the interpreter's end, its threads have ended
            await self._loop.shutdown_default_executor()
