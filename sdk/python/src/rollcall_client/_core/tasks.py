"""Ends the tasks that lost a race, and runs what blocks."""

import asyncio
from collections.abc import Callable, Iterable
from typing import Any

from .staleness import Answer


async def discard(tasks: Iterable[asyncio.Task[Any]]) -> None:
    """Cancels them, and closes the streams that they have already opened."""
    tasks = tuple(tasks)
    for task in tasks:
        task.cancel()
    for result in await asyncio.gather(*tasks, return_exceptions=True):
        if isinstance(result, Answer):
            await result.response.aclose()


async def in_thread[T](function: Callable[[], T]) -> T:
    """Calls a function that may block."""
    try:
        result = asyncio.get_running_loop().run_in_executor(None, function)
    except RuntimeError:
        # At the interpreter's end, Python starts no more threads.
        return function()
    return await result
