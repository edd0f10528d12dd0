"""The client's token, which a file or a function of the program may replace.

For files, the Rust SDK has the same rules (`crates/client/src/token.rs`).
"""

import asyncio
import codecs
import re
import threading
from contextlib import suppress
from pathlib import Path

from ..errors import SettingsError, UnavailableError
from ..settings import Token, check_header
from .limits import TOKEN_FILE_BYTES_MAX, read_file
from .tasks import in_thread
from .transport import AttemptError

RENEWAL_PAUSE = 0.2
"""The shortest pause before the client looks for a renewed token."""


class TokenSource:
    """Reads a file for each request.

    Calls the program's function at the first request and after a 401, in a thread, because it may wait.
    """

    def __init__(self, token: Token | None, file: Path | None) -> None:
        if file is not None:
            token = _read(file)
        # A pipe can be read only once. Links stay in the path, because Kubernetes swaps them.
        self._file = file.absolute() if file is not None and file.is_file() else None
        self._function = None if isinstance(token, str) else token
        self._current = token if isinstance(token, str) else None
        self._lock = threading.Lock()
        self.was_accepted = False
        self.is_refused = False
        """Whether a node has answered 401, and none has accepted a request since."""

    @property
    def last(self) -> str | None:
        """The token of the latest request."""
        return self._current

    @property
    def may_be_renewed(self) -> bool:
        """Whether to wait for another token after a refusal. A file that has never worked is more likely wrong."""
        return self._file is not None and self.was_accepted

    async def current(self, timeout: float) -> str | None:
        """Returns the token. None if the client has none."""
        if self._file is not None:
            return self._read_again(self._file)
        return self._current or await self.after(None, timeout)

    async def after(self, refused: str | None, timeout: float) -> str | None:
        """Returns the token to use instead of a refused one. None if there is no other."""
        if self._file is not None and self._read_again(self._file) != refused:
            return self._current
        if self._function is None:
            return None
        try:
            async with asyncio.timeout(timeout):
                await in_thread(lambda: self._replace(refused))
        except TimeoutError as error:
            reason = "the function that returns the token does not return"
            raise AttemptError(reason, reached=False, not_applied=True, timed_out=True) from error
        return None if self._current == refused else self._current

    def unlock(self) -> None:
        """In a forked child, the thread that held the lock does not exist."""
        self._lock = threading.Lock()

    def _read_again(self, file: Path) -> str | None:
        # While another program replaces the file, the last token stays.
        with suppress(SettingsError, OSError):
            if file.is_file():
                self._current = _read(file)
        return self._current

    def _replace(self, refused: str | None) -> None:
        # Requests that were refused together call the function once.
        with self._lock:
            if self._current != refused or self._function is None:
                return
            try:
                token = self._function()
                # The function may read a file that another program is just writing.
                check_header("token", token)
            except Exception as error:
                raise UnavailableError(f"the function that returns the token failed: {error!r}") from error
            self._current = token


def _read(file: Path) -> str:
    try:
        content = read_file(file, TOKEN_FILE_BYTES_MAX)
    except OSError as error:
        raise SettingsError(f"cannot read the token file {file}: {error.strerror}") from error
    # `>` in Windows PowerShell writes UTF-16.
    is_utf_16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    token = content.decode("utf-16" if is_utf_16 else "utf-8-sig", errors="replace").strip()
    if not re.fullmatch("[!-~]+", token):
        fault = "must have one token and nothing else" if token else "is empty"
        raise SettingsError(f"the token file {file} {fault}")
    return token
