"""A lock and a start of threads that Ctrl-C, or another exception from a signal handler, cannot break.

Python 3.14 handles signals between the `__enter__` of a lock and the body of its `with`. The lock then stays held for
ever. Python 3.15 does not, so this module is needed only as long as the SDK supports 3.14.
"""

import _thread
import threading
from queue import SimpleQueue


# The stubs call the class final, but Python allows subclasses. A wrapper's `__exit__` could be interrupted itself.
class ReentrantLock(_thread.RLock):  # type: ignore[misc]
    """An `RLock` that every `with` releases."""

    # Python looks for signals after it has called a function in C, but not after it has read a property.
    _acquired = property(_thread.RLock.acquire)

    def __enter__(self) -> bool:  # type: ignore[override]
        return self._acquired  # type: ignore[no-any-return]  # `cast` is a call, at which signals are handled


def start_thread(thread: threading.Thread) -> None:
    """Does as `thread.start()`, which takes a lock that all new threads need.

    Only the main thread handles signals, so a short-lived thread makes that call.
    """
    outcome: SimpleQueue[Exception | None] = SimpleQueue()

    def start() -> None:
        try:
            thread.start()
        except Exception as error:
            outcome.put(error)
        else:
            outcome.put(None)

    _thread.start_new_thread(start, ())
    if (error := outcome.get()) is not None:
        raise error
