"""Lets clients survive a fork.

A forked child has a copy of its parent's clients, but no thread that runs them. The copy must never use the parent's
connections, and must never free them either: that would end them for the parent too.
"""

import logging
import os
import sys
from collections.abc import Callable
from functools import cache
from typing import Protocol

from .interrupts import ReentrantLock

lock = ReentrantLock()
"""Held while something changes that a forked child continues to use. A fork waits for it.

The garbage collector may run finalizers of the program while a thread holds it, so the same thread can take it again.
"""


class Forkable(Protocol):
    """A client that may run when the process forks."""

    def leave_to_parent(self) -> object:
        """Forgets everything that belongs to the parent process, and returns it."""


class PerProcess[T]:
    """A value that each process creates at its first use. A child keeps that of its parent, and never touches it."""

    def __init__(self, create: Callable[[], T]) -> None:
        self._create = create
        self._values: dict[int, T] = {}

    def get(self) -> T:
        """Returns the same value to all threads."""
        value = self._values.get(os.getpid())
        return self._values.setdefault(os.getpid(), self._create()) if value is None else value

    def take(self) -> T | None:
        """Removes the value, if there is one."""
        return self._values.pop(os.getpid(), None)


running: set[Forkable] = set()
"""The clients that have a thread."""

_of_parent: list[object] = []

_process = os.getpid()
"""The process to which `lock` and `running` belong."""

_new_locks: dict[int, ReentrantLock] = {}


def notice() -> None:
    """Leaves everything to the parent, if this is a new process. Each use of a client begins with it.

    Python's hooks are not enough: uWSGI forks in C, without them. The process id shows every fork.
    """
    global lock, _process
    process = os.getpid()
    if process == _process:
        return
    # A thread of the parent may hold the old lock. All threads of the child get the same new one.
    lock = _new_locks.setdefault(process, ReentrantLock())
    with lock:
        while process != _process and running:
            _of_parent.append(running.pop().leave_to_parent())
        _process = process


@cache
def warn_of_unsafe_forks() -> None:
    """The master of uWSGI forks without the GIL. If another thread has it then, the child never runs any Python."""
    uwsgi = sys.modules.get("uwsgi")
    options = getattr(uwsgi, "opt", None)
    if uwsgi and options and uwsgi.worker_id() == 0 and "py-call-uwsgi-fork-hooks" not in options:
        logging.getLogger("rollcall_client").warning(
            "start uWSGI with --py-call-uwsgi-fork-hooks or --lazy-apps: otherwise a worker can hang at its start"
        )


def _before() -> None:
    notice()
    lock.acquire()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before, after_in_parent=lambda: lock.release(), after_in_child=notice)
