"""The thread in which a client runs its calls."""

import asyncio
import gc
import inspect
import threading
import weakref
from concurrent.futures import Future

import pytest
from support.until import until

from rollcall_client import Client
from rollcall_client._core.thread import LoopThread
from rollcall_client.testing import FakeCluster

URL = "http://10.0.0.7:8080"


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


def test_call_that_is_cancelled_before_it_begins_is_closed() -> None:
    """Otherwise Python warns that it was never awaited."""
    is_blocked, is_cancelled = threading.Event(), threading.Event()

    async def block_the_loop() -> None:
        is_blocked.set()
        is_cancelled.wait()

    with Client("http://fake.example:7900") as client:
        client._core.start(block_the_loop())
        is_blocked.wait()
        call = asyncio.sleep(600)
        client._core.start(call).cancel()
        is_cancelled.set()
        until("the call is closed", lambda: inspect.getcoroutinestate(call) == inspect.CORO_CLOSED)


def test_call_fails_if_no_thread_can_start(monkeypatch: pytest.MonkeyPatch, fake: FakeCluster) -> None:
    def refuse(_thread: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    with Client() as client:
        with monkeypatch.context() as patch:
            patch.setattr(threading.Thread, "start", refuse)
            with pytest.raises(RuntimeError, match="can't start new thread"):
                client.find()
        assert client.find() == []


def thread_of(client: Client) -> threading.Thread:
    """A count of threads would not do: those of earlier tests may still be ending."""

    async def current() -> threading.Thread:
        return threading.current_thread()

    return client._core.wait(current())


def test_forgotten_client_ends_its_thread(fake: FakeCluster) -> None:
    client = Client()
    client.find()
    thread = thread_of(client)
    del client
    until("the thread ends", lambda: not thread.is_alive())


def test_forgotten_client_keeps_its_thread_until_its_registration_is_closed(fake: FakeCluster) -> None:
    client = Client()
    me, thread = client.register("web", URL, ttl=6), thread_of(client)
    del client
    first = fake.services[0].raw["heartbeat"]
    until("a heartbeat arrives", lambda: any(found.raw["heartbeat"] != first for found in fake.services))
    me.close()
    del me
    until("the thread ends", lambda: not thread.is_alive())


def test_forgotten_registration_keeps_the_thread_until_it_is_superseded(fake: FakeCluster) -> None:
    client = Client()
    client.register("web", URL, id="web-1", ttl=6)
    thread = thread_of(client)
    del client
    first = fake.services[0].raw["heartbeat"]
    until("a heartbeat arrives", lambda: any(found.raw["heartbeat"] != first for found in fake.services))
    with Client() as other:
        other.register("web", "http://10.0.0.8:8080", id="web-1")
        until("the thread ends", lambda: not thread.is_alive())
