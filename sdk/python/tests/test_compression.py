"""Lookups ask for compressed pages, if this Python can read them."""

import json
import subprocess
import sys
import tracemalloc
from compression import zstd

import httpx2
import pytest
from conftest import Cluster
from support.stub import Start, service

from rollcall_client import Client

PAGE = {"services": [service("a")], "total_count": 1, "revision": 7}
HEAD = b"HTTP/1.1 200 OK\r\ncontent-encoding: zstd\r\nconnection: close\r\n\r\n"
MIB = 1 << 20


def padded_page(mebibytes: int) -> bytes:
    """A short answer whose text has this length."""
    page = json.dumps({**PAGE, "services": [service("padded")]}).encode()
    return HEAD + zstd.compress(page.ljust(MIB)) + zstd.compress(b" " * MIB) * (mebibytes - 1)


def test_long_page_arrives_compressed(real: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    client, metadata = real.client(), {"note": "words " * 3000}
    client.register_once("web", "http://a", metadata=metadata)
    responses: list[httpx2.Response] = []
    send = httpx2.AsyncHTTPTransport.handle_async_request

    async def record(transport: httpx2.AsyncHTTPTransport, request: httpx2.Request) -> httpx2.Response:
        responses.append(await send(transport, request))
        return responses[-1]

    monkeypatch.setattr(httpx2.AsyncHTTPTransport, "handle_async_request", record)
    assert [found.metadata for found in client.find()] == [metadata]
    assert responses[-1].headers["content-encoding"] == "zstd"


def test_client_tries_another_node_if_it_cannot_decompress_a_page(stub: Start) -> None:
    broken = stub(lambda _request, _before: HEAD + b'{"services": []}')
    other = stub(lambda _request, _before: (200, PAGE))
    with Client([broken.endpoint, other.endpoint]) as client:
        assert [found.id for found in client.find()] == ["a"]
    assert broken.seen[0].headers["accept-encoding"] == "zstd"


@pytest.mark.parametrize(("mebibytes", "expected"), [(64, "padded"), (65, "a"), (512, "a")])
def test_client_decompresses_at_most_64_mib(stub: Start, mebibytes: int, expected: str) -> None:
    answer = padded_page(mebibytes)
    first, other = stub(lambda _request, _before: answer), stub(lambda _request, _before: (200, PAGE))
    tracemalloc.start()
    try:
        with Client([first.endpoint, other.endpoint], timeout=60) as client:
            assert [found.id for found in client.find()] == [expected]
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 256 * MIB


def test_python_without_zstd_asks_for_plain_pages(stub: Start) -> None:
    node = stub(lambda _request, _before: (200, PAGE))
    program = f"""
import sys
sys.path[:] = {sys.path!r}
sys.modules["compression.zstd"] = None
from rollcall_client import Client
Client({node.endpoint!r}).find()
"""
    subprocess.run([sys.executable, "-c", program], check=True, timeout=60)
    assert "accept-encoding" not in node.seen[0].headers
