"""Ends tasks whose results nobody needs any more."""

import asyncio
from collections.abc import Iterable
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
