"""Cuts the event stream of an MCP server or an A2A agent into its events, and changes no byte of them."""

import re
from collections.abc import Iterator

from .limits import ANSWER_BYTES_MAX, TooLargeError, too_large

_END_OF_EVENT = re.compile(rb"\r?\n\r?\n")


class EventSplitter:
    """Holds only the event that has not ended, and searches each byte once."""

    def __init__(self) -> None:
        self._held = bytearray()

    def feed(self, chunk: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yields each event that ends in this chunk, and the line breaks that end it. Drops one that is too large."""
        position = max(len(self._held) - 3, 0)
        self._held += chunk
        while end := _END_OF_EVENT.search(self._held, position):
            event, ending = bytes(self._held[: end.start()]), bytes(end[0])
            del self._held[: end.end()]
            position = 0
            yield event, ending
        if len(self._held) > ANSWER_BYTES_MAX:
            self._held.clear()
            raise TooLargeError(too_large("an event", ANSWER_BYTES_MAX))
