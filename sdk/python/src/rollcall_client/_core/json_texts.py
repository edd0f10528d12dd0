"""Finds the texts in a JSON document while its chunks pass, without keeping them."""

import json
import re
from collections.abc import Iterator
from contextlib import suppress

TEXT_BYTES_MAX = 1024
"""Far more than an id or a URL needs. Longer texts are skipped."""

DEPTH_MAX = 4
"""No id and no URL of an interface lies deeper. Of deeper members, only the brackets are counted."""

_TOKEN = re.compile(rb'[^"{}\[\]:,]*+(.)', re.DOTALL)
_DEEP_TOKEN = re.compile(rb'(?:[^"{}\[\]]++|"(?:[^"\\\n]++|\\.)*+")*+(.)', re.DOTALL)
_WITHIN_TEXT = re.compile(rb'(?:[^"\\\n]++|\\.)*+', re.DOTALL)


class JsonTexts:
    """Reads the first object of a body. It skips what comes before, such as the beginning of an event stream."""

    def __init__(self) -> None:
        self.is_done = False
        self._skipped = 0
        """How many objects and arrays are open below `DEPTH_MAX`."""
        self._names: list[str | None] = []
        """For each open object, the name of its present member. None stands for an array."""
        self._awaits_name = False
        self._text: bytes | None = None
        """The beginning of a text that has not ended yet."""
        self._backslash = b""
        """The end of the last chunk, if that was within an escape."""

    def feed(self, chunk: bytes) -> Iterator[tuple[tuple[str, ...], str]]:
        """Yields each text that ends in this chunk, after the names of the members that lead to it."""
        chunk = self._backslash + chunk
        self._backslash = b""
        position = 0
        while not self.is_done:
            if self._text is None:
                token = (_DEEP_TOKEN if self._skipped else _TOKEN).match(chunk, position)
                if token is None:
                    return
                position = token.end()
                self._take(token[1])
                continue
            within = _WITHIN_TEXT.match(chunk, position)
            assert within is not None, "the pattern matches an empty text"
            end = within.end()
            self._text = (self._text + chunk[position : min(end, position + TEXT_BYTES_MAX)])[:TEXT_BYTES_MAX]
            if chunk[end : end + 1] in (b"", b"\\"):
                self._backslash = chunk[end:]
                return
            position = end + 1
            text = _decode(self._text)
            self._text = None
            if self._skipped:
                continue
            if self._awaits_name:
                self._names[-1] = text
            elif text:
                yield tuple(name for name in self._names if name is not None), text

    def _take(self, token: bytes) -> None:
        if not self._names and token != b"{":
            return
        if token == b'"':
            self._text = b""
            return
        if self._skipped or (token in b"{[" and len(self._names) == DEPTH_MAX):
            self._skipped += 1 if token in b"{[" else -1
            return
        if token in b"{[":
            self._names.append("" if token == b"{" else None)
        elif token in b"}]":
            self._names.pop()
            self.is_done = not self._names
        self._awaits_name = token in b"{," and self._names[-1] is not None


def _decode(escaped: bytes) -> str:
    """Returns an empty text for one that is too long or not valid."""
    with suppress(ValueError):
        if len(escaped) < TEXT_BYTES_MAX:
            return str(json.loads(b'"' + escaped + b'"'))
    return ""
