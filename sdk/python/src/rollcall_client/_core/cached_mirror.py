"""When a directory writes its cache file, and when it may use it."""

import asyncio
import logging
import math
import threading
from collections.abc import Sequence
from time import monotonic

from ..arguments import Params
from ..errors import NotAllowedError, RollcallError, UnavailableError
from ..service import Change
from . import answers, fork
from .cache_file import CacheFile, State
from .feed import Feed
from .mirror import Mirror
from .nodes import Nodes
from .replicas import Followed
from .tasks import discard, in_thread

log = logging.getLogger("rollcall_client")

SAVE_PAUSE = 0.5

SAVE_SHARE = 0.1
"""A large directory that changes all the time spends at most this share of the time on its file."""

CLOCK_NOISE = 0.1
"""The file has its time by the wall clock, so a time does not come back from it exactly as it was written."""


def is_denial(nodes: Nodes, error: RollcallError | None) -> bool:
    """Whether the credentials were refused. If no other token could be fetched then, the error is about that."""
    return error is not None and (isinstance(error, NotAllowedError) or nodes.token.is_refused)


async def fallback(
    nodes: Nodes, file: CacheFile, error: RollcallError | None, staleness: float | None
) -> State | None:
    """Returns the saved state in an outage, or if a node's answer is older. Always warns of a useless file."""
    if is_denial(nodes, error):
        await in_thread(lambda: file.withdraw(nodes.token.last))
        return None
    state = await in_thread(lambda: file.read(nodes.token.last))
    if error is None:
        return state if state is not None and state.is_newer(staleness) else None
    return state if answers.is_transient(error) and not answers.is_refusal(error) else None


class CachedMirror(Mirror):
    """Writes only what came from a node, so that the age in the file holds over any number of restarts."""

    def __init__(self, nodes: Nodes, filters: Params, followed: Followed | None, file: CacheFile) -> None:
        super().__init__(nodes, filters, followed)
        self._file = file
        self._file_lock = fork.PerProcess(threading.Lock)
        self._is_open = False
        self._is_from_file = False
        self._is_unsaved = False
        self._is_denied = False
        self._written_current_at = -math.inf

    async def open(self, timeout: float) -> None:
        """Waits for all matching instances, or takes those of the file if no node has newer ones."""
        deadline = monotonic() + timeout
        await self._start_until(self._answered, timeout)
        error = self.error
        state = await fallback(self._nodes, self._file, error, self.staleness)
        try:
            # A node may have answered while the file was read.
            if state is None or self._is_denied or (self._complete.is_set() and not state.is_newer(self.staleness)):
                await super().open(max(deadline - monotonic(), 0))
            else:
                await self.open_from(state, error)
        finally:
            self._is_open = True
            await self.flush()

    async def open_from(self, state: State, error: RollcallError | None) -> None:
        """Offers a saved state until a node has a newer one. Forgets what a stale node has delivered."""
        await discard([self._task] if self._task else [])
        self._task, self._feed, self._is_unsaved = None, Feed(self._nodes, self._filters, is_short=True), False
        self._replace(state.services)
        error = error or UnavailableError("the nodes that answer have an older state than the cache file")
        self._feed.current_at, self.error = state.current_at, error
        self._is_open = self._is_from_file = True
        self._complete.set()
        log.warning("a directory starts from %s, which is %.0f s old: %s", self._file.path, self.staleness, error)
        await self.start()

    def receive(self, changes: Sequence[Change], point: str) -> None:
        """Applies changes. Without any, the file still needs the new time."""
        self._drop_saved_state()
        super().receive(changes, point)
        self._is_unsaved, self._is_denied = True, False

    def interrupted(self, error: RollcallError) -> None:
        """Also takes back what the file gave, if a node refuses the client."""
        with fork.lock:
            if is_denial(self._nodes, error):
                self._is_unsaved = self._is_denied = True
                self._drop_saved_state()
            super().interrupted(error)

    def save(self) -> None:
        """Brings the file up to date."""
        with self._file_lock.get():
            with fork.lock:
                is_unsaved, self._is_unsaved = self._is_unsaved, False
                services, current_at, token = self.views().all, self._feed.current_at, self._feed.token
                is_denied = self._is_denied
            if is_unsaved and is_denied:
                self._file.withdraw(self._nodes.token.last)
            elif is_unsaved and current_at is not None:
                # Another process may have reached a better node. But this directory's own file never holds a change
                # back: the time of a stale node stands still, and the delays of its answers move it back and forth.
                saved = None if self.staleness is None else self._file.read(token)
                if saved is None or saved.current_at <= max(current_at, self._written_current_at + CLOCK_NOISE):
                    self._file.write(
                        State(services, self._followed.result if self._followed else None, current_at), token
                    )
                    self._written_current_at = current_at

    async def flush(self) -> None:
        """Does as `save` in a thread, so that a slow disk delays no heartbeat."""
        await in_thread(self.save)

    def _drop_saved_state(self) -> None:
        if self._is_from_file:
            self._is_from_file = False
            self._replace(())

    async def _run(self) -> None:
        saving = asyncio.create_task(self._keep_saved())
        try:
            await super()._run()
        finally:
            saving.cancel()

    async def _keep_saved(self) -> None:
        while True:
            began = monotonic()
            if self._is_open and self._is_unsaved:
                await self.flush()
            await asyncio.sleep(max(SAVE_PAUSE, (monotonic() - began) / SAVE_SHARE))
