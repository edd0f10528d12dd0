"""The file in which a directory keeps its last state. Its functions block, and a fault of the file only warns."""

import hashlib
import json
import logging
import math
import os
import tempfile
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ..service import Service
from ..settings import Settings, StrPath
from .known import SharingKnown
from .limits import CACHE_FILE_BYTES_MAX, PEM_BYTES_MAX, read_file, too_large

log = logging.getLogger("rollcall_client")

FORMAT = 1

CLOCK_STEP_MAX = 2.0
"""If a file lies further in the future, the clock is wrong or was, and the file's age is unknown."""

DAMAGE = (ValueError, LookupError, TypeError, AttributeError, RecursionError)


@dataclass(frozen=True)
class State:
    """What a directory knew."""

    services: Sequence[Service]
    result: Service | None
    """The search result whose replicas they are."""
    current_at: float
    """When they last were known to be current, by the monotonic clock."""

    def is_newer(self, staleness: float | None) -> bool:
        """Whether it beats data of this age. It never beats that of a current node."""
        return staleness is not None and time.monotonic() - self.current_at < staleness


class CacheFile:
    """Belongs to one selection of instances in one tenant, and to the credentials that read them."""

    def __init__(self, path: StrPath, selection: object, settings: Settings) -> None:
        self.path = Path(path).absolute()
        self._selection = _digest(selection)
        self._tenant = settings.tenant
        self._has_token = settings.token is not None or settings.token_file is not None
        self._certificate = ""
        if settings.client_cert is not None:
            # The client has reported a missing certificate already, if it needs one.
            with suppress(OSError):
                self._certificate = read_file(settings.client_cert, PEM_BYTES_MAX).hex()
        source = _token_source(settings)
        self._source = source and _digest([source, self._certificate])
        self._has_warned = False

    def read(self, token: str | None) -> State | None:
        """Returns the saved state, if it is of this directory."""
        try:
            return self._state(self._content(), token)
        except FileNotFoundError:
            pass
        except OSError as error:
            log.warning("the cache file %s is ignored: %s", self.path, error)
        except DAMAGE as error:
            log.warning("the cache file %s is ignored: it is damaged (%s)", self.path, error)
        return None

    def write(self, state: State, token: str | None) -> None:
        """Replaces the file in one step. Only its owner can read it."""
        content = {
            "format": FORMAT,
            "selection": self._selection,
            "tenant": self._tenant,
            "credentials": self._credentials(token),
            "token_source": self._source,
            "current_at": time.time() - (time.monotonic() - state.current_at),
            "result": state.result and state.result.raw,
            "services": [service.raw for service in state.services],
        }
        try:
            self._replace(json.dumps({**content, "checksum": _digest(content)}).encode())
            self._has_warned = False
        except OSError as error:
            if not self._has_warned:
                log.warning("cannot write the cache file %s: %s", self.path, error)
            self._has_warned = True

    def withdraw(self, token: str | None, reason: str = "a node refused its credentials") -> None:
        """Deletes the file if this client could use it. A mistyped token must not cost other programs their file."""
        with suppress(OSError, *DAMAGE):
            if self._difference(self._content(), token) is None:
                log.warning("deleting the cache file %s, because %s", self.path, reason)
                self.path.unlink()

    def _content(self) -> Any:
        self._check_kind()
        content = json.loads(read_file(self.path, CACHE_FILE_BYTES_MAX))
        if content.pop("checksum", None) != _digest(content) or content["format"] != FORMAT:
            raise ValueError("wrong checksum or format")
        return content

    def _state(self, content: Any, token: str | None) -> State | None:
        if other := self._difference(content, token):
            log.warning("the cache file %s is ignored: it is of %s", self.path, other)
            return None
        age = time.time() - content["current_at"]
        current_at = time.monotonic() - max(age, 0) if age > -CLOCK_STEP_MAX else -math.inf
        result = content["result"] and Service.from_raw(content["result"])
        known = SharingKnown()
        return State([known.put({"service": raw}) for raw in content["services"]], result, current_at)

    def _difference(self, content: Any, token: str | None) -> str | None:
        if content["selection"] != self._selection:
            return "other filters"
        if content["tenant"] != self._tenant:
            return "another tenant"
        is_same_source = self._source is not None and content["token_source"] == self._source
        if not is_same_source and content["credentials"] != self._credentials(token):
            return "other credentials; if tokens rotate, name the tenant, and use a token file or function"
        return None

    def _credentials(self, token: str | None) -> str:
        return _digest([self._has_token, token, self._certificate])

    def _check_kind(self) -> None:
        """A pipe would block, and a device must not be replaced."""
        if self.path.exists() and not self.path.is_file():
            raise OSError("it is no regular file")

    def _replace(self, content: bytes) -> None:
        if len(content) > CACHE_FILE_BYTES_MAX:
            raise OSError(too_large("the directory", CACHE_FILE_BYTES_MAX))
        self._check_kind()
        self.path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        descriptor, name = tempfile.mkstemp(dir=self.path.parent, prefix=f".{self.path.name}.")
        try:
            with os.fdopen(descriptor, "wb") as file:
                file.write(content)
                file.flush()
                os.fsync(descriptor)
            Path(name).replace(self.path)
        finally:
            Path(name).unlink(missing_ok=True)


def _token_source(settings: Settings) -> str | None:
    """What stands for rotating tokens. If no tenant is named, the next token may be of another one."""
    if settings.tenant is None:
        return None
    # A pipe, such as /dev/stdin, has the same path for every program.
    if settings.token_file is not None and settings.token_file.is_file():
        return str(settings.token_file.absolute())
    return "function" if callable(settings.token) else None


def _digest(value: object) -> str:
    return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()
