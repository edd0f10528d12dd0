"""An instance that no caller can find or reach does not stay so in silence."""

import gc
import logging
import socket

import pytest
from conftest import Cluster
from support.until import until

from rollcall_client import Client, UnavailableError
from rollcall_client._core import reminder
from rollcall_client.testing import FakeCluster

URL = "http://10.0.0.7:8080"


def errors(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [record.getMessage() for record in caplog.records if record.levelno == logging.ERROR]


def test_refusal_in_the_background_is_an_error_at_once(cluster: Cluster, caplog: pytest.LogCaptureFixture) -> None:
    me = cluster.client().register("translator", URL, ttl=0.001, wait=False)
    (error,) = until("the log has an error", lambda: errors(caplog))
    assert error.startswith(f"{me.id} is refused, so no caller finds it")
    assert "ttl_ms" in error


def test_full_quota_is_an_error_at_once(real: Cluster, caplog: pytest.LogCaptureFixture) -> None:
    client = real.client()
    client.request("PUT", "/api/quota", json={"registrations": 1})
    client.register("translator", URL)
    second = client.register("translator", URL, wait=False)
    (error,) = until("the log has an error", lambda: errors(caplog))
    assert "quota_exceeded" in error
    assert second.state == "waiting"


def test_log_reminds_of_a_refusal_until_the_registration_is_closed(
    faked: Cluster, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reminder, "REMIND_EVERY", 0.02)
    client = faked.client()
    closed = client.register("closed", URL, ttl=0.001, wait=False)
    until("the log repeats it", lambda: len(errors(caplog)) > 2)
    closed.close()
    caplog.clear()
    client.register("other", URL, ttl=0.001, wait=False)
    until("the log repeats the other one", lambda: len(errors(caplog)) > 2)
    assert all(error.startswith("other-") for error in errors(caplog))


def test_log_reminds_a_program_that_has_dropped_its_client(
    faked: Cluster, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The recipe for gunicorn keeps neither the client nor the registration."""
    monkeypatch.setattr(reminder, "REMIND_EVERY", 0.02)
    client = faked.unclosed()
    core = client._core
    client.register("translator", URL, ttl=0.001, wait=False)
    del client
    gc.collect()
    caplog.clear()
    until("the log repeats it", lambda: len(errors(caplog)) > 2)
    core.close()


def test_closed_client_reminds_of_nothing(faked: Cluster, caplog: pytest.LogCaptureFixture) -> None:
    client = faked.client()
    refused = client.register("translator", URL, ttl=0.001, wait=False)
    until("the log has an error", lambda: errors(caplog))
    client.close()
    # The client's thread ends only a moment later, and would log each reminder that is due until then.
    assert client._core.leases.is_empty
    assert refused.state == "refused"


def test_lasting_outage_is_an_error(
    faked: Cluster, fake: FakeCluster, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reminder, "REMIND_EVERY", 0.02)
    with fake.outage():
        faked.client(timeout=0.05).register("translator", URL, wait=False)
        assert "the SDK keeps trying" in until("the log has an error", lambda: errors(caplog))[0]


def test_unspecified_host_becomes_the_own_address(cluster: Cluster, caplog: pytest.LogCaptureFixture) -> None:
    client = cluster.client()
    for host in ("0.0.0.0", "[::]", "[0:0::0]", "[::ffff:0.0.0.0]", "0"):
        caplog.clear()
        me = client.register("translator", f"http://{host}:8080/a?b=0.0.0.0")
        assert client.get(me.id).url == "http://127.0.0.1:8080/a?b=0.0.0.0"
        assert "so the SDK registers 127.0.0.1" in caplog.text
    # This instance may run on any machine.
    assert client.register_once("printer", "grpc://0.0.0.0").url == "grpc://0.0.0.0"
    assert "no other machine can call printer" in caplog.text


def test_own_url_is_never_unspecified(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(socket.socket, "connect", lambda _probe, _address: None)
    with Client("http://127.0.0.1:1") as client, pytest.raises(UnavailableError):
        client.own_url(8080)
