"""Finds this machine's address on the route to the cluster."""

import ipaddress
import logging
import socket
from collections.abc import Sequence
from contextlib import suppress
from time import monotonic
from typing import Any
from urllib.parse import urlsplit

from ..errors import UnavailableError
from .lookup import look_up

log = logging.getLogger("rollcall_client")

LOOKUP_TIMEOUT = 2.0
"""How long all lookups may take, in seconds. A program that starts must not wait for a dead name server."""

ELSEWHERE = ((socket.AF_INET, ("192.0.2.1", 9)), (socket.AF_INET6, ("2001:db8::1", 9)))
"""Addresses that are reserved for documentation, so the route to them is the machine's default route."""


def own_address(endpoints: Sequence[str], preferred: int | None = None) -> str:
    """Returns the address that packets to the cluster have as their source. Sends it nothing.

    If no endpoint has an address yet, such as that of a container that starts later, this is the machine's address on
    its default route. If an endpoint has addresses of both families, it takes the `preferred` one.
    """
    reasons: list[str] = []
    lookups = [(endpoint, look_up(*_host(endpoint))) for endpoint in endpoints]
    end = monotonic() + LOOKUP_TIMEOUT
    for endpoint, lookup in lookups:
        try:
            found = lookup.result(max(end - monotonic(), 0))
            family, _, _, _, address = next((each for each in found if each[0] == preferred), found[0])
            return _source_address(family, address)
        except TimeoutError:
            reasons.append(f"{endpoint}: no name server answers")
        except OSError as error:
            reasons.append(f"{endpoint}: {error.strerror or error}")
    for family, address in ELSEWHERE:
        with suppress(OSError):
            own = _source_address(family, address)
            log.warning("own_url takes %s, the address on the default route: %s", own, "; ".join(reasons))
            return own
    raise UnavailableError(f"this machine has no route to {'; '.join(reasons)}")


def _host(endpoint: str) -> tuple[str, int]:
    parts = urlsplit(endpoint)
    return parts.hostname or "", parts.port or (443 if parts.scheme == "https" else 80)


def _source_address(family: int, address: Any) -> str:
    with socket.socket(family, socket.SOCK_DGRAM) as probe:
        # For UDP, this only chooses the route.
        probe.connect(address)
        own = str(probe.getsockname()[0])
    # Some sandboxes choose no source for a socket that has sent nothing.
    if ipaddress.ip_address(own).is_unspecified:
        raise OSError("the system names no address for the route")
    return own


def unspecified_family(url: str) -> int | None:
    """Returns the address family if the host is 0.0.0.0 or [::], in any spelling. Otherwise returns None."""
    try:
        host = urlsplit(url).hostname or ""
        if ":" not in host:
            # URLs also allow short forms, such as `0`.
            return None if any(socket.inet_aton(host.removesuffix("."))) else socket.AF_INET
        address = ipaddress.IPv6Address(host)
    except ValueError, OSError:
        return None
    return socket.AF_INET6 if (address.ipv4_mapped or address).is_unspecified else None


def with_host(url: str, address: str) -> str:
    """Returns the URL with another host."""
    authority = urlsplit(url).netloc
    user, at, host_and_port = authority.rpartition("@")
    _, colon, port = host_and_port.rpartition("]")[2].partition(":")
    return url.replace(authority, f"{user}{at}{_as_host(address)}{colon}{port}", 1)


def url(scheme: str, address: str, port: int) -> str:
    """Returns a URL. An IPv6 address stands in brackets."""
    return f"{scheme}://{_as_host(address)}:{port}"


def _as_host(address: str) -> str:
    return f"[{address.partition('%')[0]}]" if ":" in address else address
