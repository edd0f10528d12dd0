"""How much the SDK reads and sends. `docs/reference/limits.md` states these limits for all SDKs."""

import errno
import os
from pathlib import Path

from ..errors import RollcallError

TOKEN_FILE_BYTES_MAX = 64 << 10
"""More than the headers of a request can carry."""

PEM_BYTES_MAX = 4 << 20
"""A bundle of all public authorities takes some hundred kilobytes."""

CACHE_FILE_BYTES_MAX = 256 << 20
"""Enough for 500 of the largest agents, or for 200,000 ordinary instances."""

URL_BYTES_MAX = 65_000
"""A node takes 64 KiB for the URL and the headers together, and refuses more without giving a reason."""

BODY_BYTES_MAX = 16 << 20
"""No setting lets a node take more. It would close the connection before the client has read the refusal."""

ANSWER_BYTES_MAX = 64 << 20
"""Four times the longest page of a node. The SDK holds no more of an MCP server's message either."""

BACKUP_BYTES_MAX = 4 << 30
"""A backup is the only answer that has the whole registry."""

EVENT_BYTES_MAX = 8 << 20
"""The largest event of a node has a registration, its metadata and its checks, with every character escaped."""

CHUNK_BYTES = 64 << 10
"""How much a reader takes before it checks its limit again."""


class TooLargeError(RollcallError):
    """A message of another program is beyond its limit."""


def too_large(subject: str, bytes_max: int) -> str:
    """Words a refusal that names its limit."""
    limit = f"{bytes_max >> 20} MiB" if bytes_max >= 1 << 20 else f"{bytes_max} bytes"
    return f"{subject} is larger than the limit of {limit}"


def read_file(path: Path, bytes_max: int) -> bytes:
    """Raises `OSError` for a larger file."""
    content = bytearray()
    with path.open("rb") as file:
        size = os.fstat(file.fileno()).st_size
        # A pipe or a device has the size 0, and may never end.
        while max(size, len(content)) <= bytes_max:
            if not (chunk := file.read(CHUNK_BYTES)):
                return bytes(content)
            content += chunk
    raise OSError(errno.EFBIG, too_large("it", bytes_max))
