"""What a client consists of, and how it begins, ends and survives a fork."""

import asyncio
import atexit
import inspect
import weakref
from collections.abc import Coroutine
from concurrent.futures import Future, wait
from typing import Any, TypeVar

from ..settings import Settings
from . import crash, fork, notify
from .follower import Follower
from .lease import Lease
from .leases import CLOSE_TIMEOUT, Leases
from .nodes import Nodes
from .registrar import Registrar
from .signing import Signer
from .thread import LoopThread

T = TypeVar("T")

CLOSED = "the client is closed"


class Core:
    """Both clients run their calls here. The first call starts the thread."""

    def __init__(self, settings: Settings) -> None:
        fork.warn_of_unsafe_forks()
        self.nodes = Nodes(settings)
        self.registrar = Registrar(self.nodes, Signer(settings.signing_key) if settings.signing_key else None)
        self._startup_port = settings.startup_port
        self._leases = Leases(self.nodes, self.registrar, self._stop_if_unused, self._startup_port)
        self.is_closed = False
        self._followers: set[Follower] = set()
        self._users: set[object] = set()
        """A token for each client and registration through which the program can still start a call."""
        self._thread: LoopThread | None = None

    @property
    def leases(self) -> Leases:
        """The registrations of this process."""
        fork.notice()
        return self._leases

    def start(self, call: Coroutine[Any, Any, T]) -> Future[T]:
        """Runs a call in the client's own loop. To cancel it, cancel the future."""
        fork.notice()
        if self.is_closed:
            call.close()
            raise RuntimeError(CLOSED)
        with fork.lock:
            thread = self._thread = self._thread or LoopThread(self.nodes.close)
            fork.running.add(self)
        guarded = self._guard(call)
        try:
            # A task that is cancelled before its first step runs none of its code. So the guard takes that step here.
            guarded.send(None)
            with fork.lock:
                future = thread.submit(guarded)
            # Without the lock: a new thread may first collect garbage, and run finalizers that need it.
            thread.start()
        except BaseException:
            # A signal can interrupt this before or after the loop got the call. Only the loop can tell.
            thread.call(lambda: _close_if_not_begun(call))
            raise
        if self.is_closed:
            thread.stop()
        return future

    def wait(self, call: Coroutine[Any, Any, T]) -> T:
        """Runs a call, and blocks until it ends. An interrupt, such as Ctrl-C, cancels it."""
        future = self.start(call)
        if self._thread is None or not self._thread.wait(future):
            raise RuntimeError(CLOSED)
        return future.result()

    async def join(self, call: Coroutine[Any, Any, T]) -> T:
        """Runs a call, and waits for it in the caller's loop."""
        return await asyncio.wrap_future(self.start(call))

    def follow(self, owner: object, follower: Follower) -> None:
        """Keeps the thread for a watch or a directory, until it is closed or the program drops it."""
        self._followers.add(follower)
        weakref.finalize(owner, self.unfollow, follower).atexit = False

    def unfollow(self, follower: Follower) -> None:
        """Ends a watch or a directory soon. Never waits, because finalizers call it."""
        fork.notice()
        follower.is_closed = True
        self._followers.discard(follower)
        if self._thread is not None:
            self._thread.call(follower.close)
        self._stop_if_unused()

    def belong_to(self, user: object) -> None:
        """Keeps the thread for a client or a registration. If the program drops it unclosed, its work continues."""
        token = object()
        self._users.add(token)
        weakref.finalize(user, self._forget, token).atexit = False

    def note_end(self, error: BaseException | None, only: Lease | None = None) -> None:
        """If the exception is a crash, lets the deregistration of one instance report that, or that of all."""
        leases = self.leases
        if self._thread is not None and (reason := crash.reason(error)):
            self._thread.call(lambda: leases.fail(reason, only))

    async def finish(self) -> None:
        """Ends everything that the client began, and deregisters its instances. Runs in the client's own loop."""
        # The end of the last lease must not cancel this call. The caller stops the thread afterwards.
        self._users.add(object())
        followers = tuple(self._followers)
        for follower in followers:
            follower.close()
        await self._leases.close_all()
        for follower in followers:
            await follower.flush()
        await self.nodes.close()

    def close(self) -> None:
        """Closes the client, and waits until its instances are deregistered."""
        fork.notice()
        if self._thread is not None and not self.is_closed:
            try:
                self.wait(self.finish())
            finally:
                self.stop()

    async def aclose(self) -> None:
        """Does as `close`, without blocking the caller's loop."""
        fork.notice()
        if self._thread is not None and not self.is_closed:
            try:
                await self.join(self.finish())
            finally:
                self.stop()

    def stop(self) -> None:
        """Ends the thread soon, without a request. All calls that still run fail. Never waits, as `unfollow`."""
        fork.notice()
        self.is_closed = True
        fork.running.discard(self)
        if self._thread is not None:
            self._thread.stop()

    def leave_to_parent(self) -> object:
        """Continues in a forked child with a thread and connections of its own. See `fork`."""
        parents = self._thread, self._leases, self.nodes.leave_to_parent()
        self._leases.leave_to_parent()
        self._leases = Leases(self.nodes, self.registrar, self._stop_if_unused, self._startup_port)
        self._thread = None
        notify.leave_to_parent()
        return parents

    def _forget(self, token: object) -> None:
        self._users.discard(token)
        self._stop_if_unused()

    def _stop_if_unused(self) -> None:
        if not self._users and self._leases.is_empty and not self._followers:
            self.stop()

    async def _guard(self, call: Coroutine[Any, Any, T]) -> T:
        try:
            await asyncio.sleep(0)  # `start` runs this far, which needs no loop
            return await call
        except asyncio.CancelledError:
            if self.is_closed and (task := asyncio.current_task()):
                # If the program has cancelled the call too, nobody asks for the error, and asyncio would log that.
                task.add_done_callback(lambda done: done.exception())
                # A program that still waits must not think that it has cancelled the call.
                raise RuntimeError(CLOSED) from None
            raise
        finally:
            _close_if_not_begun(call)


def _close_if_not_begun(call: Coroutine[Any, Any, Any]) -> None:
    """Closes a call that no task has begun. Otherwise Python warns that it was never awaited."""
    if inspect.getcoroutinestate(call) == inspect.CORO_CREATED:
        call.close()


def open_clients() -> list[Core]:
    """Returns the clients of this process that may have registrations."""
    fork.notice()
    return [client for client in tuple(fork.running) if isinstance(client, Core) and not client.is_closed]


@atexit.register
def _close_all() -> None:
    """At the interpreter's end, the remaining registrations end too."""
    clients = open_clients()
    for client in clients:
        client.note_end(crash.uncaught())
    wait([client.start(client.finish()) for client in clients], CLOSE_TIMEOUT + 1)
    for client in clients:
        client.stop()
    notify.wait_for_threads(CLOSE_TIMEOUT)
