"""Keeps the answer to a lost session's question from reaching the session that has replaced it. See rule 23.

Each session numbers its questions from the start. So a user's late "yes" could confirm another call's question.
"""

import json
import re
from collections.abc import Mapping
from typing import Any

from .event_splitter import EventSplitter
from .wire import as_object, json_object

_DATA = re.compile(rb"^data: ?(.*?)\r?$\n?", re.MULTILINE)


def _prefix(renewals: int) -> str:
    return f"rollcall-{renewals}-"


def translate_answer(answer: Mapping[str, Any], renewals: int) -> bytes | None:
    """Gives an answer the id that the server has chosen. None if the question came from an earlier session."""
    id = answer.get("id")
    if not (isinstance(id, str) and id.startswith(_prefix(renewals))):
        return None
    original = json_object(b'{"id": %s}' % id.removeprefix(_prefix(renewals)).encode(errors="replace"))
    return json.dumps({**answer, **original}).encode()


class QuestionMarker:
    """Gives the questions in one event stream ids that no earlier session had. Holds back only half an event."""

    def __init__(self, renewals: int) -> None:
        self._prefix = _prefix(renewals)
        self._splitter = EventSplitter()

    def feed(self, chunk: bytes) -> bytes:
        """Returns the events that end in this chunk."""
        return b"".join(self._mark(event) + ending for event, ending in self._splitter.feed(chunk))

    def _mark(self, event: bytes) -> bytes:
        message = dict(json_object(b"\n".join(_DATA.findall(event)))) if b'"method"' in event else {}
        params = as_object(message.get("params"))
        if "method" in message and "id" in message:
            message["id"] = self._prefix + json.dumps(message["id"])
        elif message.get("method") == "notifications/cancelled" and "requestId" in params:
            message["params"] = {**params, "requestId": self._prefix + json.dumps(params["requestId"])}
        else:
            return event
        return b"\n".join([*_DATA.sub(b"", event).splitlines(), b"data: " + json.dumps(message).encode()])
