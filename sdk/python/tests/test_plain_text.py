"""A token travels in plain text only on loopback, or where the user wrote `http://`."""

import asyncio
import json
import socket
import threading
from collections.abc import Iterator
from pathlib import Path
from socketserver import BaseRequestHandler, TCPServer
from typing import Any

import pytest
from support.stub import Stub
from support.tls import https_server

from rollcall_client import AsyncClient, Client, InvalidRequestError, UnavailableError
from rollcall_client.settings import Settings

CASES = json.loads((Path(__file__).parents[3] / "tests/contract/schemes.json").read_text())

HANDSHAKE = 22
"""The first byte of a TLS handshake."""

BEYOND_LOOPBACK = "0.0.0.0"
"""Linux connects this address to loopback, but its text is not that of loopback."""


class Recorder(TCPServer):
    """Speaks only plain HTTP, and keeps the first bytes of each connection."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), BaseRequestHandler)
        self.address = f"{BEYOND_LOOPBACK}:{self.server_address[1]}"
        self.received: list[bytes] = []

    def finish_request(self, request: Any, client_address: Any) -> None:
        connection: socket.socket = request
        self.received.append(connection.recv(16 << 10))
        connection.sendall(b"HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")

    @property
    def has_only_handshakes(self) -> bool:
        return {first[0] for first in self.received if first} == {HANDSHAKE}


@pytest.fixture
def recorder() -> Iterator[Recorder]:
    with Recorder() as server:
        threading.Thread(target=server.serve_forever, args=[0.02]).start()
        yield server
        server.shutdown()


def test_schemes_are_those_of_the_shared_cases() -> None:
    for case in CASES:
        settings = Settings.read(case["given"], "secret" if case["token"] else None, None, None, None, None, None, 1)
        url = settings.member_scheme.url_of(case["member"]) if "member" in case else settings.endpoints[0]
        assert url.lower().startswith(f"{case['scheme']}://"), case
        assert case["scheme"] == "http" or settings.tls() is not None, case


def test_token_from_any_source_makes_an_endpoint_beyond_loopback_https(recorder: Recorder, tmp_path: Path) -> None:
    (file := tmp_path / "token").write_text("secret")
    sources: list[dict[str, Any]] = [{"token": "secret"}, {"token": lambda: "secret"}, {"token_file": file}]
    for source in sources:
        with Client(recorder.address, **source) as client, pytest.raises(UnavailableError, match="write http://"):
            client.find(name="web")

    async def find() -> None:
        async with AsyncClient(recorder.address, token="secret") as client:
            await client.find(name="web")

    with pytest.raises(UnavailableError, match="write http://"):
        asyncio.run(find())
    assert recorder.has_only_handshakes


def test_token_goes_in_plain_text_where_http_is_written(recorder: Recorder) -> None:
    with Client(f"http://{recorder.address}", token="secret") as client, pytest.raises(InvalidRequestError):
        client.find(name="web")
    assert b"Bearer secret" in recorder.received[0]


def test_unknown_certificate_names_the_setting(tmp_path: Path) -> None:
    with (
        https_server(tmp_path / "server.pem") as port,
        Client(f"{BEYOND_LOOPBACK}:{port}", token="secret") as client,
        pytest.raises(UnavailableError, match="ROLLCALL_CA"),
    ):
        client.find(name="web")


def test_client_that_began_at_loopback_uses_https_for_a_member_beyond_it(recorder: Recorder) -> None:
    members = json.dumps({"cluster": "c", "epoch": 0, "index": 1, "addresses": [recorder.address]})
    head = f"HTTP/1.1 200 OK\r\nrollcall-cluster: c\r\nrollcall-members: {members}\r\nconnection: close\r\n"
    answer = f'{head}content-type: application/json\r\n\r\n{{"services": [], "revision": 1}}'
    node = Stub(lambda _request, _before: answer.encode())
    with Client(node.endpoint.removeprefix("http://"), token="secret", fixed_endpoints=False) as client:
        try:
            assert not client.find(name="web")
        finally:
            node.close()
        with pytest.raises(UnavailableError, match="write http://"):
            client.find(name="web")
    assert recorder.has_only_handshakes
