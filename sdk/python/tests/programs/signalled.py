"""Interrupts calls at each point at which Python handles signals. The client must still work afterwards."""

import faulthandler
import itertools
import signal
import sys
import threading
import warnings
from types import FrameType

from rollcall_client import Client, Registration


def wait_with_interrupt(me: Registration, point: int) -> bool:
    """Returns whether the call had so many points."""
    points = itertools.count()

    def interrupt(_frame: FrameType, event: str, _function: object) -> None:
        if event in {"call", "c_return"} and next(points) == point:
            raise KeyboardInterrupt

    try:
        sys.setprofile(interrupt)
        me.wait(timeout=0.005)
    except KeyboardInterrupt:
        return True
    finally:
        sys.setprofile(None)
    return False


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
        while wait_with_interrupt(registration, count):
            registration.wait(timeout=0)
            count += 1
        print(f"interrupted at {count} points")
    else:
        signal_another_thread(registration)
