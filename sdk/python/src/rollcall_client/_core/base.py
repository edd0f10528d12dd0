"""What both clients share besides their calls: the settings, and the preparation of handles."""

import logging
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from typing import Any

from .. import arguments
from ..arguments import Fields, Filters
from ..errors import UnavailableError
from ..service import Service
from ..settings import Settings, StrPath, Token
from . import address, calls, described
from .cache_file import CacheFile
from .closing import Block
from .core import Core
from .feed import Feed
from .inbox import Inbox
from .lease import Lease, LeaseState
from .mirror import Mirror
from .opening import open_mirror
from .replicas import traits
from .staleness import age

log = logging.getLogger("rollcall_client")


class BaseClient(Block):
    """Takes the settings of a client."""

    def __init__(
        self,
        endpoints: str | Sequence[str] | None = None,
        *,
        token: Token | None = None,
        token_file: StrPath | None = None,
        tenant: str | None = None,
        ca: StrPath | None = None,
        client_cert: StrPath | None = None,
        client_key: StrPath | None = None,
        signing_key: StrPath | None = None,
        timeout: float = 10.0,
        fixed_endpoints: bool | None = None,
    ) -> None:
        self._settings = Settings.read(
            endpoints, token, tenant, ca, client_cert, client_key, signing_key, timeout, token_file, fixed_endpoints
        )
        self._core = Core(self._settings)
        self._core.belong_to(self)

    @property
    def staleness(self) -> float | None:
        """How many seconds old the latest data may be, if only stale nodes answered. Else None. Sends nothing."""
        return age(self._core.nodes.staleness.since)

    def own_url(self, port: int, *, scheme: str = "http") -> str:
        """Returns a URL with this machine's address on the route to the cluster. Sends nothing.

        >>> client.own_url(8080)
        'http://127.0.0.1:8080'
        """
        own = "127.0.0.1" if self._core.nodes.is_in_memory else address.own_address(self._settings.endpoints)
        return address.url(scheme, own, port)

    def __repr__(self) -> str:
        return f"<{type(self).__name__} of {', '.join(self._settings.endpoints)}>"

    def _ends_by(self, error: BaseException | None) -> None:
        self._core.note_end(error)

    def _lease(self, name: str, url: str, notify: Callable[[LeaseState], None], fields: Fields) -> Lease:
        return Lease(self._document("register", name, self._own(url, fields), fields), notify)

    def _document(self, function: str, name: str, url: str, fields: Fields) -> dict[str, Any]:
        document = arguments.document(function, name, url, fields)
        described.check(document, self._core.registrar.signs)
        if address.unspecified_family(url):
            log.warning("no other machine can call %s at the host 0.0.0.0 or [::]: register its address", name)
        return document

    def _own(self, url: str, fields: Fields) -> str:
        """Servers listen at 0.0.0.0 or [::], but a caller would reach its own machine by these addresses."""
        arguments.check_text("register() needs a text as 'url'", url)
        family = address.unspecified_family(url)
        # A signature covers the URL.
        if family is None or fields.get("signature"):
            return url
        own = "127.0.0.1"
        if not self._core.nodes.is_in_memory:
            with suppress(UnavailableError):  # a machine without any route has only loopback
                own = address.own_address(self._settings.endpoints, family)
        log.warning("callers cannot use the host 0.0.0.0 or [::], so the SDK registers %s: see own_url()", own)
        return address.with_host(url, own)

    def _open_mirror(
        self, result: object, task: str | None, cache_file: StrPath | None, wait: bool, filters: Filters
    ) -> Callable[[], Coroutine[Any, Any, Mirror]]:
        query = arguments.query("directory", filters, task)
        if result is not None and not isinstance(result, Service):
            raise TypeError(f"directory() needs one result of a search, or keywords, not a {type(result).__name__}")
        if result is not None and (task is not None or "name" in dict(query)):
            raise TypeError("directory() takes neither 'task' nor 'name' with a search result")
        selection = [sorted(query), result and traits(result)]
        file = None if cache_file is None else CacheFile(cache_file, selection, self._settings)
        return lambda: open_mirror(self._core.nodes, query, result, file, wait)

    def _inbox(self, after: str | None, filters: Filters) -> Inbox:
        if after is not None:
            calls.check_resume_point(after)
        return Inbox(Feed(self._core.nodes, arguments.query("watch", filters), after), after)
