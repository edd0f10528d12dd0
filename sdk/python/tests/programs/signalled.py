"""Interrupts calls at each point at which Python handles signals. The client must still work afterwards."""

import faulthandler
import itertools
import signal
import sys
import threading
import warnings
from collections.abc import Callable
from functools import partial
from types import FrameType

from rollcall_client import Client, Registration


def call_with_interrupt(call: Callable[[], object], point: int) -> bool:
    """Returns whether the call had so many points."""
    points = itertools.count()

    def interrupt(_frame: FrameType, event: str, _function: object) -> None:
        if event in {"call", "c_return"} and next(points) == point:
            raise KeyboardInterrupt

    try:
        sys.setprofile(interrupt)
        call()
    except KeyboardInterrupt:
        return True
    finally:
        sys.setprofile(None)
    return False


def interrupt_first_call(point: int) -> bool:
    """The first call of a client also starts its thread."""
    with Client() as new:
        was_interrupted = call_with_interrupt(partial(new.find, name="signalled"), point)
        assert len(new.find(name="signalled")) == 1
    return was_interrupted


def signal_another_thread(me: Registration) -> None:
    """As with a signal that comes just before a wait, nothing wakes the main thread."""
    threading.Timer(0.05, signal.raise_signal, [signal.SIGINT]).start()
    try:
        me.wait()
    except KeyboardInterrupt:
        print("interrupted")


faulthandler.dump_traceback_later(60, exit=True)
# An interrupt can come between the creation of a coroutine and its first use.
warnings.simplefilter("ignore", RuntimeWarning)
with Client() as client, client.register("signalled", "http://10.0.0.7:8080") as registration:
    if sys.argv[1] == "everywhere":
        count = 0
        while call_with_interrupt(partial(registration.wait, timeout=0.005), count):
            registration.wait(timeout=0)
            count += 1
        print(f"interrupted at {count} points")
    elif sys.argv[1] == "first":
        count = next(point for point in itertools.count() if not interrupt_first_call(point))
        print(f"interrupted at {count} points")
    else:
        signal_another_thread(registration)
