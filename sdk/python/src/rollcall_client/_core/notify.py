"""Calls a program's `on_state` for each state of a registration, in order, without delaying a heartbeat."""

import asyncio
import inspect
import logging
import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue
from time import monotonic

from . import fork
from .interrupts import start_thread
from .lease import FINAL, LeaseState

log = logging.getLogger("rollcall_client")

OnState = Callable[[LeaseState], object]


_threads: set[threading.Thread] = set()
"""The threads of registrations whose final state the program does not know yet."""


def ignore(_state: LeaseState) -> None:
    """For programs without `on_state`."""


def in_thread(on_state: OnState) -> Callable[[LeaseState], None]:
    """Calls the function in a thread of its own, which ends after the final state."""
    states: SimpleQueue[LeaseState] = SimpleQueue()

    def run() -> None:
        state = None
        while state not in FINAL:
            state = states.get()
            try:
                on_state(state)
            except Exception:
                log.exception("on_state failed for the state %s", state)
        _threads.discard(thread)

    thread = threading.Thread(target=run, name="rollcall-on-state", daemon=True)
    fork.notice()
    _threads.add(thread)
    start_thread(thread)
    return states.put


def leave_to_parent() -> None:
    """A forked child has none of the threads."""
    _threads.clear()


def wait_for_threads(timeout: float) -> None:
    """Lets programs know the last states before the interpreter ends."""
    end = monotonic() + timeout
    for thread in tuple(_threads):
        thread.join(max(end - monotonic(), 0))


def in_loop(on_state: OnState) -> Callable[[LeaseState], None]:
    """Calls the function in the present loop. It may be a coroutine function."""
    loop = asyncio.get_running_loop()
    states: deque[LeaseState] = deque()
    task: asyncio.Task[None] | None = None

    async def run() -> None:
        while states:
            state = states.popleft()
            try:
                result = on_state(state)
                if inspect.isawaitable(result):
                    await result
            except Exception:
                log.exception("on_state failed for the state %s", state)

    def add(state: LeaseState) -> None:
        nonlocal task
        states.append(state)
        if task is None or task.done():
            task = loop.create_task(run())

    def notify(state: LeaseState) -> None:
        with suppress(RuntimeError):  # the program has closed its loop
            loop.call_soon_threadsafe(add, state)

    return notify
