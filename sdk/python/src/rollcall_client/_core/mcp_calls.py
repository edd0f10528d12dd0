"""Notices when a client of MCP gives up a call.

Before MCP 2026-07-28, a timeout leaves the HTTP request open. Only a notification tells that the instance hung.
"""

import asyncio
import json
from contextlib import suppress
from weakref import WeakValueDictionary

import httpx2

from .attempts import Attempts
from .routing import SESSION


class McpCalls:
    """The open calls of one transport, by session and id."""

    def __init__(self) -> None:
        self._open: WeakValueDictionary[object, Attempts] = WeakValueDictionary()

    def note(self, request: httpx2.Request, attempts: Attempts) -> None:
        """Remembers a call, or learns of its cancellation. The body must be in memory."""
        if "Mcp-Protocol-Version" not in request.headers:
            return
        with suppress(ValueError, LookupError, TypeError):
            message, session = json.loads(request.read()), request.headers.get(SESSION)
            if message["method"] == "notifications/cancelled":
                self._open.pop((session, message["params"]["requestId"])).interrupted(asyncio.CancelledError())
                attempts.pick_again()
            else:
                self._open[session, message["id"]] = attempts
