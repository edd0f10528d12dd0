"""Recognises a subscription to an A2A task, and follows the state of that task."""

import json
from contextlib import suppress
from typing import Any

from .event_splitter import EventSplitter
from .limits import TooLargeError

REQUEST_BYTES_MAX = 16 * 2**10
"""A subscription names little more than its task, so the rest of a body is not kept."""

METHODS = ("SubscribeToTask", "tasks/resubscribe")

WAITING_STATES = ("TASK_STATE_INPUT_REQUIRED", "TASK_STATE_AUTH_REQUIRED", "input-required", "auth-required")
"""A task in these states may wait for days, and a subscription to it stays open."""


def is_task_subscription(path: str, body: bytes) -> bool:
    """The binding HTTP+JSON says so in the path, and JSON-RPC in the body."""
    with suppress(ValueError, RecursionError, LookupError, TypeError):
        if json.loads(body)["method"] in METHODS:
            return True
    return path.endswith(":subscribe")


class TaskSubscription:
    """Reads the event stream that the application sends."""

    def __init__(self) -> None:
        self._splitter = EventSplitter()
        self.waits_for_caller = False

    def overhear(self, piece: bytes) -> None:
        """An event without a state, such as an artifact, changes nothing. Nor does one that is too large."""
        with suppress(TooLargeError):
            for event, _ in self._splitter.feed(piece):
                self._note(event)

    def _note(self, event: bytes) -> None:
        data = b"".join(line.removeprefix(b"data:") for line in event.splitlines() if line.startswith(b"data:"))
        with suppress(ValueError, RecursionError, LookupError, TypeError, AttributeError):
            self.waits_for_caller = _state_in(json.loads(data)) in WAITING_STATES


def _state_in(event: Any) -> object:
    # The wrappers differ between the bindings, and between the versions of A2A.
    for wrapper in ("result", "task", "statusUpdate"):
        event = event.get(wrapper, event)
    return event["status"]["state"]
