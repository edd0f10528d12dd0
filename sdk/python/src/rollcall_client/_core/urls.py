"""Combines the URL of a request with that of an instance."""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import lru_cache
from urllib.parse import unquote

import httpx2

from .recent import ENTRIES_MAX

REDIRECTED = "rollcall-instance="
"""In the query of a redirect, it leads the next request to the same instance. That instance never sees it."""


@dataclass(frozen=True)
class Url:
    """An HTTP URL in normal form, percent-encoded, without user and fragment."""

    scheme: str
    host: str
    """With the port, unless that is the scheme's default."""
    path: str
    query: tuple[str, ...]

    @staticmethod
    def parse(text: str, relative_to: Url | None = None) -> Url | None:
        """Returns None for what no HTTP client can call."""
        try:
            url = httpx2.URL(str(relative_to)).join(text) if relative_to else httpx2.URL(text)
        except httpx2.InvalidURL, ValueError:
            return None
        if url.scheme not in ("http", "https") or not url.raw_host:
            return None
        path, _, query = url.raw_path.decode().partition("?")
        return Url(url.scheme, url.netloc.decode(), path, tuple(query.split("&")) if query else ())

    @property
    def origin(self) -> str:
        """Scheme, host and port."""
        return f"{self.scheme}://{self.host}"

    @property
    def prefix(self) -> str:
        """What the URLs below this one begin with."""
        return self.origin + self.path.rstrip("/")

    @property
    def instance(self) -> str | None:
        """The id of the instance that has redirected a request to this URL."""
        is_marked = self.query and self.query[-1].startswith(REDIRECTED)
        return unquote(self.query[-1].removeprefix(REDIRECTED)) if is_marked else None

    def without_instance(self) -> Url:
        """The URL without the mark of a redirect."""
        return self if self.instance is None else replace(self, query=self.query[:-1])

    def prefixes(self) -> Iterator[str]:
        """The prefixes of this URL and of those above it, the longest first."""
        prefix = self.prefix
        while len(prefix) >= len(self.origin):
            yield prefix
            prefix = prefix.rpartition("/")[0]

    def __str__(self) -> str:
        return self.origin + self.path + ("?" + "&".join(self.query) if self.query else "")

    def at(self, other: Url) -> Url:
        """The same path and query at the origin of another URL."""
        return replace(self, scheme=other.scheme, host=other.host)

    def below(self, base: Url) -> Url:
        """Where a request to the directory's name goes at the instance with this URL."""
        if self.path == "/":
            path = base.path
        elif f"{self.path}/".startswith((f"{base.path.rstrip('/')}/", "/.well-known/")):
            path = self.path
        else:
            path = base.path.rstrip("/") + self.path
        return base.with_target(path, self.query)

    def moved(self, old: Url, new: Url) -> Url:
        """Where a request below the URL of one instance goes at another. Their queries may have their own keys."""
        rest = self.path.removeprefix(old.path.rstrip("/"))
        path = new.path if self.path == old.path or not rest else new.path.rstrip("/") + rest
        return new.with_target(path, tuple(pair for pair in self.query if pair not in old.query))

    def with_target(self, path: str, query: tuple[str, ...]) -> Url:
        """The same URL with another path, and further parameters."""
        return replace(self, path=path, query=(*(pair for pair in self.query if pair not in query), *query))


@lru_cache(ENTRIES_MAX)
def base_url(text: str) -> Url | None:
    """Parses the URL of an instance."""
    return Url.parse(text)
