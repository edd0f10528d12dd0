"""Makes every object with `close` a context manager."""

from abc import ABC, abstractmethod
from types import TracebackType
from typing import Self


class Block:
    """What a `with` block holds."""

    def _ends_by(self, error: BaseException | None) -> None:
        """Learns which exception leaves the block, just before `close`."""


class Closing(Block, ABC):
    """Closes at the end of a `with` block."""

    @abstractmethod
    def close(self) -> None:
        """Ends what the object began."""

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._ends_by(error)
        self.close()


class AsyncClosing(Block, ABC):
    """Closes at the end of an `async with` block."""

    @abstractmethod
    async def close(self) -> None:
        """Ends what the object began."""

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._ends_by(error)
        await self.close()
