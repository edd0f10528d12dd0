"""The port by which a platform learns that callers can find the program."""

import socket

import pytest
from conftest import Cluster
from support.until import until

from rollcall_client import Client, SettingsError


def test_port_is_open_from_the_first_active_status_to_the_end(real: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    with socket.socket() as reserved:
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        address = reserved.getsockname()

        def is_open() -> bool:
            with socket.socket() as probe:
                return probe.connect_ex(address) == 0

        monkeypatch.setenv("ROLLCALL_STARTUP_PORT", f"127.0.0.1:{address[1]}")
        client, other_worker = real.client(), real.client()
        with client.register("web", "http://10.0.0.7", status="maintenance") as me:
            assert client.get(me.id).status == "maintenance"
            assert not is_open()
            me.report(status="active")
            until("the port is open", is_open)
            me.report(status="error")
            assert is_open()
            other = other_worker.register("web", "http://10.0.0.7")
        until("the other worker has the port", is_open)
        other.close()
        until("the port is closed", lambda: not is_open())


@pytest.mark.parametrize("text", ["0", "70000", "web:80", "tcp://10.0.0.1:80"])
def test_port_must_be_one(text: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ROLLCALL_STARTUP_PORT", text)
    with pytest.raises(SettingsError, match="ROLLCALL_STARTUP_PORT must be a port"):
        Client("127.0.0.1:9")
