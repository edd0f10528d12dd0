"""The settings of a client: from its arguments, else from the environment variables of the command line."""

import os
import ssl
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import ip_address
from os import PathLike
from pathlib import Path
from typing import TypeGuard
from urllib.parse import urlsplit

import httpx2

from ._core.limits import PEM_BYTES_MAX, read_file
from ._scheme import DefaultScheme
from .errors import SettingsError

StrPath = str | PathLike[str]
"""The path of a file."""

Token = str | Callable[[], str]
"""A token, or a function that returns the current one."""

DEFAULT_ENDPOINT = "127.0.0.1:7900"

# The words that the command line takes.
TRUE_WORDS = ("true", "yes", "on", "1", "t", "y", "enabled")
FALSE_WORDS = ("false", "no", "off", "0", "f", "n", "disabled")


@dataclass(frozen=True)
class Settings:
    """The checked settings of a client."""

    endpoints: tuple[str, ...]
    """URLs without a slash at the end."""
    member_scheme: DefaultScheme
    """The scheme for the addresses that the cluster reports."""
    token: Token | None
    token_file: Path | None
    tenant: str | None
    ca: Path | None
    client_cert: Path | None
    client_key: Path | None
    signing_key: Path | None
    timeout: float
    fixed_endpoints: bool = False
    """Whether to use only the given endpoints, in their order."""
    startup_port: tuple[str, int] | None = None
    """What to open once an instance is active. An empty host means all addresses."""

    @classmethod
    def read(
        cls,
        endpoints: str | Sequence[str] | None,
        token: Token | None,
        tenant: str | None,
        ca: StrPath | None,
        client_cert: StrPath | None,
        client_key: StrPath | None,
        signing_key: StrPath | None,
        timeout: float,
        token_file: StrPath | None = None,
        fixed_endpoints: bool | None = None,
    ) -> Settings:
        """Completes the arguments of a client from the environment, and checks them."""
        authority = _path(ca, "ROLLCALL_CA")
        certificate, key = _path(client_cert, "ROLLCALL_CLIENT_CERT"), _path(client_key, "ROLLCALL_CLIENT_KEY")
        if (certificate is None) != (key is None):
            raise SettingsError("client_cert and client_key belong together: give both, or neither")
        if token is not None and token_file:
            raise SettingsError("give token or token_file, not both")
        if token is None and not token_file:
            token = _variable("ROLLCALL_TOKEN")
        if isinstance(token, str):
            check_header("token", token)
        tenant = tenant or _variable("ROLLCALL_TENANT")
        if tenant is not None:
            check_header("tenant", tenant)
        file = _path(token_file, "ROLLCALL_TOKEN_FILE") if token is None else None
        scheme = DefaultScheme.of(has_ca=authority is not None, has_token=token is not None or file is not None)
        given = _endpoints(endpoints)
        return cls(
            endpoints=tuple(parse_endpoint(text, scheme) for text in given),
            member_scheme=scheme.for_members(given),
            token=token,
            token_file=file,
            tenant=tenant,
            ca=authority,
            client_cert=certificate,
            client_key=key,
            signing_key=_path(signing_key, "ROLLCALL_SIGN_KEY"),
            timeout=check_timeout(timeout),
            fixed_endpoints=_switch(fixed_endpoints, "ROLLCALL_FIXED_ENDPOINTS"),
            startup_port=_startup_port(),
        )

    def tls(self) -> ssl.SSLContext | None:
        """Reads the certificates. None if every endpoint is plain http, also those that the client may learn."""
        if self.member_scheme is DefaultScheme.HTTP:
            return None
        try:
            _check_sizes(self.ca)
            # Without an authority, the client trusts those of the system.
            context = httpx2.create_ssl_context() if self.ca is None else ssl.create_default_context(cafile=self.ca)
        except OSError as error:
            raise SettingsError(f"cannot read the certificate authority {self.ca}: {error}") from error
        if self.client_cert is not None:
            try:
                _check_sizes(self.client_cert, self.client_key)
                context.load_cert_chain(self.client_cert, self.client_key)
            except OSError as error:
                pair = f"{self.client_cert} with the key {self.client_key}"
                raise SettingsError(f"cannot use the client certificate {pair}: {error}") from error
        return context


def parse_endpoint(text: str, scheme: DefaultScheme) -> str:
    """Checks the URL of a node. Where https is the default for every address, plain http is refused."""

    def invalid(reason: str) -> SettingsError:
        return SettingsError(f"the endpoint {text!r} is not the URL of a node: {reason}")

    if text.startswith("mdns:"):
        raise invalid("this SDK does not search the local network; give the addresses of the nodes")
    url = scheme.complete(text)
    try:
        parts = urlsplit(url)
        host, _port = parts.hostname, parts.port
        httpx2.URL(url).raw_host.decode("ascii")
    except (ValueError, httpx2.InvalidURL) as error:
        raise invalid(str(error)) from error
    if parts.scheme not in ("http", "https"):
        raise invalid("the scheme is neither https nor http")
    if scheme is DefaultScheme.HTTPS and parts.scheme == "http":
        # Otherwise a missing `s` would send the token in clear text.
        raise invalid("it is plain http, but a certificate authority is given: use https")
    if not host or any(char.isspace() for char in url):
        raise invalid("it has no valid host")
    if parts.query or parts.fragment or "@" in parts.netloc:
        raise invalid("it has a user, a query or a fragment")
    return url.rstrip("/")


def check_header(name: str, value: object) -> None:
    """Checks that a header can carry this text."""
    if not isinstance(value, str) or not value.isascii() or not value.isprintable() or not value.strip():
        # The value may be a secret, so the error does not contain it.
        raise SettingsError(f"the {name} is empty, or has characters that a header cannot carry")


def check_timeout(timeout: float) -> float:
    """Checks a duration in seconds."""
    if not is_number(timeout):
        raise TypeError(f"a timeout is a number of seconds, not {timeout!r}")
    if not timeout > 0:
        raise SettingsError(f"a timeout is more than 0 seconds, not {timeout}")
    return timeout


def is_number(value: object) -> TypeGuard[float]:
    """Whether a value is a number. Not every program is checked before it runs."""
    return isinstance(value, (int, float)) and not isinstance(value, bool)


def _check_sizes(*pem_files: Path | None) -> None:
    """OpenSSL opens these files itself, and has no limit. A pipe can be read only once, so it is left to OpenSSL."""
    for file in pem_files:
        if file is not None and not file.is_fifo():
            read_file(file, PEM_BYTES_MAX)


def _endpoints(given: str | Sequence[str] | None) -> list[str]:
    if given is None:
        given = _variable("ROLLCALL_ENDPOINTS") or DEFAULT_ENDPOINT
    texts = [text.strip() for text in (given.split(",") if isinstance(given, str) else given)]
    endpoints = [text for text in texts if text]
    if not endpoints:
        raise SettingsError("there is no endpoint")
    return endpoints


def _path(given: StrPath | None, variable: str) -> Path | None:
    path = given or _variable(variable)
    return Path(path) if path else None


def _switch(given: object, variable: str) -> bool:
    if isinstance(given, bool):
        return given
    if given is not None:
        raise TypeError(f"{variable.removeprefix('ROLLCALL_').lower()} is True or False, not {given!r}")
    text = _variable(variable) or "false"
    if text.lower() not in (*TRUE_WORDS, *FALSE_WORDS):
        raise SettingsError(f"{variable} must be true or false, not {text!r}")
    return text.lower() in TRUE_WORDS


def _startup_port() -> tuple[str, int] | None:
    if (text := _variable("ROLLCALL_STARTUP_PORT")) is None:
        return None
    host, colon, port = text.rpartition(":")
    with suppress(ValueError):
        if port.isdecimal() and 0 < int(port) < 2**16:
            return str(ip_address(host.strip("[]"))) if colon else "", int(port)
    raise SettingsError(f"ROLLCALL_STARTUP_PORT must be a port, or an IP address with a port, not {text!r}")


def _variable(name: str) -> str | None:
    """Reads an environment variable as the command line does: a blank one is not set."""
    text = os.environ.get(name, "").strip()
    # `docker run --env-file` leaves quotes in place.
    if len(text) > 1 and text[0] == text[-1] and text[0] in "'\"":
        text = text[1:-1].strip()
    return text or None
