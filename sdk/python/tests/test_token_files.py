"""Tokens that another program renews in a file."""

import os
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.nodes import Node
from support.until import until

from rollcall_client import Client, NotAllowedError, SettingsError

URL = "http://127.0.0.1:8080"


@pytest.fixture
def admin(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Client]:
    """The administrator of a node that all clients of the test use."""
    if "ROLLCALL_BIN" not in os.environ:
        pytest.skip("ROLLCALL_BIN does not name the program `rollcall`")
    file = tmp_path / "admin"
    node = Node(tmp_path, ["--bootstrap", "--auth", "--admin-token-file", str(file)])
    monkeypatch.setenv("ROLLCALL_ENDPOINTS", node.endpoint)
    node.start()
    try:
        until("the node is ready", lambda: node.is_ready() and file.exists() and file.read_text())
        with Client(token_file=file) as client:
            yield client
    finally:
        node.close()


def project(home: Path, token: str, encoding: str = "utf-8") -> Path:
    """Changes the file as a kubelet does: it swaps the link to the directory."""
    version = Path(tempfile.mkdtemp(dir=home))
    (version / "token").write_text(token, encoding)
    (home / "next").symlink_to(version)
    return (home / "next").replace(home / "current") / "token"


def create(admin: Client, **members: object) -> str:
    return str(admin.request("POST", "/api/tokens", json={"role": "agent", "services": ["*"], **members})["token"])


def test_token_that_is_renewed_late_loses_no_lease_and_no_change(
    admin: Client, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("DEBUG", "rollcall_client")
    first = create(admin)
    file = project(tmp_path, first)
    with Client(token_file=file) as client, client.register("web", URL, ttl=15) as me, client.watch() as changes:
        assert next(changes).service.id == me.id
        second = admin.request("POST", f"/api/tokens/{first.split('-')[1]}/rotate", json={})["token"]
        before = admin.get(me.id).raw
        until("the watch is refused", lambda: any("a watch" in line and "401" in line for line in caplog.messages))
        with Client(token_file=file) as late, pytest.raises(NotAllowedError, match="token_expired"):
            next(late.watch())
        with admin.register("web", URL, id="web-2"):
            project(tmp_path, second)
            assert next(changes).service.id == "web-2"
        until("a heartbeat arrives", lambda: admin.get(me.id).raw["heartbeat"] != before["heartbeat"])
        assert admin.get(me.id).raw["lease"]["id"] == before["lease"]["id"]


def test_token_of_another_client_registers_again_after_the_lease(admin: Client, tmp_path: Path) -> None:
    with Client(token_file=project(tmp_path, create(admin))) as client, client.register("web", URL, ttl=2):
        lease = until("it is registered", admin.find)[0].raw["lease"]["id"]
        project(tmp_path, create(admin))
        until("it has another lease", lambda: any(found.raw["lease"]["id"] != lease for found in admin.find()))


def test_sdk_follows_the_file_and_keeps_its_last_token(
    admin: Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ROLLCALL_TOKEN_FILE", str(project(tmp_path, create(admin))))
    with Client() as client:
        assert client.whoami().tenant == "default"
        admin.request("POST", "/api/tenants", json={"name": "shop"})
        token = create(admin, tenant="shop", services=["web-"], exact_services=["cart"])
        for content in (f"{token}\r\n", "", "two words", "a" * 70_000):
            project(tmp_path, content, "utf-16")
            assert client.whoami().tenant == "shop"
        (tmp_path / "current").unlink()
        assert sorted(client.whoami().services) == ["cart", "web-*"]


def test_faulty_file_is_named_without_its_token(tmp_path: Path) -> None:
    for content, told in (("\n", "is empty"), ("secret-1\nsecret-2", "one token and nothing else")):
        with pytest.raises(SettingsError, match=f"current/token .*{told}") as error:
            Client(URL, token_file=project(tmp_path, content))
        assert "secret" not in str(error.value)
    with pytest.raises(SettingsError, match="No such file"):
        Client(URL, token_file=tmp_path / "missing")
    with pytest.raises(SettingsError, match="not both"):
        Client(URL, token="secret", token_file=tmp_path / "missing")
