"""The thread in which a client runs its calls."""

import asyncio
import gc
import threading
import weakref
from concurrent.futures import Future

import pytest
from support.until import until

from rollcall_client import Client
from rollcall_client._core.thread import LoopThread


def test_wait_ends_if_the_loop_ends_without_the_call() -> None:
    thread = LoopThread(lambda: asyncio.sleep(0))
    thread.start()
    assert thread.wait(thread.submit(asyncio.sleep(0)))
    thread.stop()
    assert not thread.wait(Future[None]())


def test_call_that_is_cancelled_just_before_the_end_logs_nothing(caplog: pytest.LogCaptureFixture) -> None:
    """Ctrl-C cancels a call, and the program closes its client before the loop has noticed."""
    client, is_closed = Client("http://fake.example:7900"), threading.Event()
    tasks: list[weakref.ref[object]] = []

    async def call() -> None:
        tasks.append(weakref.ref(asyncio.current_task()))
        is_closed.wait()
        await asyncio.Event().wait()

    future = client._core.start(call())
    until("the call blocks the loop", lambda: tasks)
    future.cancel()
    client._core.stop()
    is_closed.set()
    del future

    def is_collected() -> bool:
        gc.collect()
        return tasks[0]() is None

    until("asyncio has had its chance to complain about the task", is_collected)
    assert [record.message for record in caplog.records if record.name == "asyncio"] == []
