"""The thread in which a client runs its calls."""

import asyncio
from concurrent.futures import Future

from rollcall_client._core.thread import LoopThread


def test_wait_ends_if_the_loop_ends_without_the_call() -> None:
    thread = LoopThread(lambda: asyncio.sleep(0))
    thread.start()
    assert thread.wait(thread.submit(asyncio.sleep(0)))
    thread.stop()
    assert not thread.wait(Future[None]())
