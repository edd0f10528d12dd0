"""Settings, fields and filters: what the SDK checks before it sends anything."""

import inspect
import re
import socket
from pathlib import Path
from typing import Any

import pytest
from conftest import Cluster

import rollcall_client
from rollcall_client import AsyncClient, Client, Filters, SettingsError, UnavailableError
from rollcall_client import arguments as checked

URL = "http://10.0.0.7:8080"


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda c: c.find(capability="a"), "find() has no argument 'capability'; did you mean 'capabilities'?"),
        (lambda c: c.watch(tag="a"), "watch() has no argument 'tag'; did you mean 'tags'?"),
        (lambda c: c.pick(xyz="a"), "pick() has no argument 'xyz'"),
        (lambda c: c.directory(names="a"), "directory() has no argument 'names'; did you mean 'name'?"),
        (lambda c: c.register("a", URL, ttl_ms=5), "register() has no argument 'ttl_ms'; did you mean 'ttl'?"),
        (lambda c: c.register_once("a", URL, ttl="5"), "register_once() needs a number of seconds as 'ttl', not '5'"),
        (lambda c: c.register("a", None), "register() needs a text as 'url', not None"),
        (lambda c: c.find(version=1.4), "find() needs a text or a list of texts as 'version', not 1.4"),
        (lambda c: c.get(7), "an id is a text, not 7"),
    ],
)
def test_wrong_argument_raises_type_error(faked: Cluster, call: Any, message: str) -> None:
    with pytest.raises(TypeError, match=f"^{re.escape(message)}$"):
        call(faked.client())


def test_async_client_raises_before_anything_is_awaited(faked: Cluster) -> None:
    with pytest.raises(TypeError, match="did you mean 'tags'"):
        faked.async_client().register("a", URL, tag="x")  # type: ignore[call-arg]


def test_metadata_must_be_json(faked: Cluster) -> None:
    with pytest.raises(TypeError, match="not JSON serializable"):
        faked.client().register("a", URL, metadata={"at": object()})
    with pytest.raises(ValueError, match="not JSON compliant"):
        faked.client().register("a", URL, metadata={"load": float("nan")})


def test_values_are_escaped_but_expressions_are_not() -> None:
    filters: Filters = {
        "owner": "Acme, Inc.",
        "name": " a\\b ",
        "version": ">=1, <2",
        "selector": "tier in (a,b)",
        "q": "Acme, ",
        "suspect": True,
    }
    expected = [
        ("owner", "Acme\\, Inc."),
        ("name", "\\ a\\\\b\\ "),
        ("version", ">=1, <2"),
        ("selector", "tier in (a,b)"),
        ("q", "Acme, "),
        ("suspect", "true"),
    ]
    assert checked.query("find", filters) == tuple(expected)


def test_new_ids_fit_whatever_the_name() -> None:
    assert re.fullmatch(r"web-[0-9a-f]{12}", checked.new_id("web"))
    assert len(checked.new_id("ü" * 128).encode()) <= 256


@pytest.mark.parametrize(
    ("endpoints", "settings", "message"),
    [
        ("ftp://a", {}, "neither https nor http"),
        ("http://", {}, "no valid host"),
        ("http://a?b", {}, "a query"),
        ("http://a:x", {}, "Port could not be cast"),
        ("http://user:secret@a", {}, "a user"),
        ("mdns:", {}, "does not search the local network"),
        ([], {}, "there is no endpoint"),
        ("http://a", {"ca": "ca.pem"}, "use https"),
        ("a", {"ca": "missing.pem"}, "cannot read the certificate authority missing.pem"),
        ("a", {"client_cert": "me.pem"}, "belong together"),
        ("a", {"token": "a\nb"}, "the token is empty, or has characters"),
        ("a", {"timeout": 0}, "more than 0 seconds"),
    ],
)
def test_invalid_settings_raise_at_once(endpoints: Any, settings: Any, message: str) -> None:
    with pytest.raises(SettingsError, match=message) as error:
        Client(endpoints, **settings)
    assert "secret" not in str(error.value) or "user" in message
    assert isinstance(error.value, ValueError)


def test_environment_completes_the_settings(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("ROLLCALL_ENDPOINTS", "http://a:1, b:2")
    monkeypatch.setenv("ROLLCALL_TENANT", "acme")
    assert repr(Client()) == "<Client of http://a:1, http://b:2>"
    assert Client()._settings.tenant == "acme"
    assert Client("c", tenant="other")._settings.tenant == "other"
    # As files of variables often have them.
    for name, value in [("ENDPOINTS", "'a:1,b:2,'"), ("TENANT", " "), ("TOKEN", '"secret"\r'), ("CA", " ")]:
        monkeypatch.setenv(f"ROLLCALL_{name}", value)
    assert repr(Client()) == "<Client of https://a:1, https://b:2>"
    assert (Client()._settings.tenant, Client()._settings.token) == (None, "secret")
    monkeypatch.delenv("ROLLCALL_ENDPOINTS")
    assert repr(AsyncClient()) == "<AsyncClient of http://127.0.0.1:7900>"


def test_own_url_has_the_address_on_the_route_to_the_cluster() -> None:
    assert Client("http://127.0.0.1:7900").own_url(8080) == "http://127.0.0.1:8080"
    assert Client("http://localhost:7900").own_url(8080, scheme="https") in (
        "https://127.0.0.1:8080",
        "https://[::1]:8080",
    )


def test_own_url_has_an_address_before_the_cluster_has_one(monkeypatch: pytest.MonkeyPatch) -> None:
    def getaddrinfo(*_arguments: object, **_options: object) -> None:
        raise socket.gaierror("unknown host")

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    elsewhere = "rollcall_client._core.address.ELSEWHERE"
    monkeypatch.setattr(elsewhere, ((socket.AF_INET, ("127.0.0.1", 9)),))
    assert Client("http://registry:7900").own_url(8080) == "http://127.0.0.1:8080"
    monkeypatch.setattr(elsewhere, ())
    with pytest.raises(UnavailableError, match="no route to http://registry:7900: unknown host"):
        Client("http://registry:7900").own_url(8080)


def test_both_clients_have_the_same_signatures() -> None:
    def parameters(function: Any) -> list[tuple[str, Any, Any, str]]:
        found = inspect.signature(function).parameters.values()
        return [(one.name, one.kind, one.default, str(one.annotation)) for one in found]

    def methods(kind: type) -> list[str]:
        return [name for name in dir(kind) if not name.startswith("_")]

    for name in ("Client", "Registration", "Directory", "Watch"):
        plain, other = getattr(rollcall_client, name), getattr(rollcall_client, f"Async{name}")
        assert methods(plain) == methods(other)
        for method in methods(plain):
            if callable(getattr(plain, method)) and (name, method) != ("Directory", "call"):
                assert parameters(getattr(plain, method)) == parameters(getattr(other, method)), (name, method)


def test_version_is_that_of_the_project() -> None:
    manifest = Path(__file__).parents[3] / "Cargo.toml"
    assert f'version = "{rollcall_client.__version__}"' in manifest.read_text().splitlines()
