"""Registers agents and services in Rollcall, keeps them registered, and finds others.

>>> from rollcall_client import Client
>>> with Client() as client, client.register("translator", "http://10.0.0.7:8080", capabilities=["translate"]) as me:
...     client.pick(capabilities="translate").url
'http://10.0.0.7:8080'

`Client` is for plain programs and threads, `AsyncClient` for asyncio. `rollcall_client.testing` replaces the cluster
in tests.
"""

from ._core.lease import LeaseState
from ._version import __version__
from .arguments import Fields, Filters
from .async_client import AsyncClient
from .client import Client
from .directory import AsyncDirectory, Directory
from .errors import (
    ConflictError,
    DeadlineError,
    HistoryGoneError,
    InvalidRequestError,
    LimitError,
    NobodyFitsError,
    NotAllowedError,
    NotFoundError,
    RefusedError,
    RollcallError,
    SettingsError,
    UnavailableError,
)
from .identity import Identity
from .registration import AsyncRegistration, Registration
from .service import Change, ChangeKind, SearchResult, Service, Status
from .signals import exit_on_sigterm, stop_on_sigterm
from .transport import Transport
from .watch import AsyncWatch, Watch

__all__ = [
    "AsyncClient",
    "AsyncDirectory",
    "AsyncRegistration",
    "AsyncWatch",
    "Change",
    "ChangeKind",
    "Client",
    "ConflictError",
    "DeadlineError",
    "Directory",
    "Fields",
    "Filters",
    "HistoryGoneError",
    "Identity",
    "InvalidRequestError",
    "LeaseState",
    "LimitError",
    "NobodyFitsError",
    "NotAllowedError",
    "NotFoundError",
    "RefusedError",
    "Registration",
    "RollcallError",
    "SearchResult",
    "Service",
    "SettingsError",
    "Status",
    "Transport",
    "UnavailableError",
    "Watch",
    "__version__",
    "exit_on_sigterm",
    "stop_on_sigterm",
]
