"""What an endpoint without a scheme means, so that no token travels in plain text unless the user wrote `http://`.

The Rust SDK has the same rule (`crates/api/src/scheme.rs`).
"""

import re
from collections.abc import Sequence
from enum import Enum, auto
from ipaddress import IPv4Address, IPv6Address


class DefaultScheme(Enum):
    """The scheme of an endpoint that has none."""

    HTTP = auto()
    HTTPS_BEYOND_LOOPBACK = auto()
    HTTPS = auto()

    @classmethod
    def of(cls, *, has_ca: bool, has_token: bool) -> DefaultScheme:
        """For the endpoints that the user gives."""
        if has_ca:
            return cls.HTTPS
        return cls.HTTPS_BEYOND_LOOPBACK if has_token else cls.HTTP

    def for_members(self, given: Sequence[str]) -> DefaultScheme:
        """For the addresses that the cluster reports. `given` has the endpoints as the user wrote them."""
        if any(self.complete(endpoint).lower().startswith("https://") for endpoint in given):
            return DefaultScheme.HTTPS
        return DefaultScheme.HTTP if any(endpoint.lower().startswith("http://") for endpoint in given) else self

    def complete(self, endpoint: str) -> str:
        """Returns the endpoint with a scheme. One that the user wrote stays."""
        return endpoint if "://" in endpoint else self.url_of(endpoint)

    def url_of(self, address: str) -> str:
        """A member's address cannot choose its own scheme, because the user has not written it."""
        if self is DefaultScheme.HTTP or (self is DefaultScheme.HTTPS_BEYOND_LOOPBACK and _is_loopback(address)):
            return f"http://{address}"
        return f"https://{address}"


def _is_loopback(endpoint: str) -> bool:
    """Judges only the text, because a name may lead elsewhere at the next lookup."""
    host = re.sub(r":[0-9]*\Z", "", endpoint.partition("/")[0])
    try:
        if host.startswith("[") and host.endswith("]"):
            return IPv6Address(host[1:-1]) == IPv6Address("::1")
        return host.lower() == "localhost" or IPv4Address(host).is_loopback
    except ValueError:
        return False
