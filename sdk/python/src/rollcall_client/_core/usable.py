"""Which addresses no client can connect to. The cluster has the same rule (`crates/api/src/address.rs`)."""

import re
import socket
from contextlib import suppress
from functools import lru_cache
from ipaddress import IPv6Address, ip_address
from urllib.parse import unquote, urlsplit

from .recent import ENTRIES_MAX

NAME_BYTES_MAX = 253
LABEL = re.compile(r"(?!-)[a-z0-9_-]{1,63}(?<!-)")

NUMBER = re.compile(r"[0-9]+|0x[0-9a-f]*")
"""Programs take a name that ends with a number for an IPv4 address."""

WEB_SCHEMES = ("http", "https", "ws", "wss", "ftp")
"""Their hosts have further spellings, such as `127.1` and `bücher.example`."""


@lru_cache(ENTRIES_MAX)
def has_unusable_address(url: str) -> bool:
    """A URL without a host, such as `urn:x`, is no mistake: its callers know another way."""
    try:
        parts = urlsplit(url)
        if not (host := parts.hostname):
            return False
        if parts.scheme in WEB_SCHEMES:
            host = unquote(host).encode("idna").decode().lower()
            with suppress(OSError):
                host = socket.inet_ntoa(socket.inet_aton(host.removesuffix(".")))
        return parts.port == 0 or not _is_one_machine(host)
    except ValueError:
        return True


def _is_one_machine(host: str) -> bool:
    try:
        ip = ip_address(host)
    except ValueError:
        name = host.removesuffix(".")
        labels = name.split(".")
        return len(name) <= NAME_BYTES_MAX and all(map(LABEL.fullmatch, labels)) and not NUMBER.fullmatch(labels[-1])
    if isinstance(ip, IPv6Address):
        ip = ip.ipv4_mapped or ip
    return not (ip.is_unspecified or ip.is_multicast or str(ip) == "255.255.255.255")
