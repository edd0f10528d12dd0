"""The servers that health checks reach: HTTP, HTTPS and gRPC on each machine."""

import asyncio
import base64
import ssl
import threading
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from servers import MACHINES, free_port

# In place of a status: the machine's ports are closed.
DOWN = 0

_Protocol = Callable[[int, asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]


class Backends:
    """All backends of a machine have one state: an HTTP status, or `DOWN`."""

    def __init__(self, ports: dict[str, int], tls: ssl.SSLContext, loop: asyncio.AbstractEventLoop) -> None:
        self.ports = ports
        self._protocols = (("http", _http, None), ("https", _http, tls), ("grpc", _grpc, None))
        self._loop = loop
        self._servers: dict[str, list[asyncio.Server]] = {}
        self._states: dict[str, int] = {}

    def set_state(self, machine: str, state: int) -> None:
        """Returns when new connections see the state."""
        asyncio.run_coroutine_threadsafe(self._set_state(machine, state), self._loop).result()

    async def _set_state(self, machine: str, state: int) -> None:
        self._states[machine] = state
        if state == DOWN:
            for server in self._servers.pop(machine, []):
                server.close()
        elif machine not in self._servers:
            self._servers[machine] = [
                await asyncio.start_server(partial(self._serve, machine, speak), machine, self.ports[name], ssl=tls)
                for name, speak, tls in self._protocols
            ]

    async def _serve(
        self, machine: str, speak: _Protocol, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        with closing(writer), suppress(OSError, EOFError, asyncio.CancelledError):
            await speak(self._states[machine], reader, writer)


async def _http(status: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    head = await reader.readuntil(b"\r\n\r\n")
    method, path, _ = head.split(b" ", 2)
    is_allowed = {
        b"/health": True,
        b"/head": method == b"HEAD",
        b"/header": b"\r\nx-key: open\r\n" in head.lower(),
        b"/login": b"Basic " + base64.b64encode(b"user:word") in head,
    }
    status = 302 if path == b"/moved" else status if is_allowed.get(path) else 403
    writer.write(b"HTTP/1.1 %d -\r\nLocation: /health\r\nContent-Length: 0\r\nConnection: close\r\n\r\n" % status)


async def _grpc(status: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Answers every call as a health check, so it need not decode requests. The frames are those of RFC 9113."""
    data, headers, settings = 0, 1, 4
    end_stream, ack, end_headers = 1, 1, 4

    def send(kind: int, flags: int, stream: bytes, payload: bytes = b"") -> None:
        writer.write(len(payload).to_bytes(3) + bytes([kind, flags]) + stream + payload)

    def field(name: bytes, value: bytes) -> bytes:
        return bytes([0, len(name), *name, len(value), *value])

    await reader.readuntil(b"SM\r\n\r\n")
    send(settings, 0, bytes(4))
    while True:
        head = await reader.readexactly(9)
        await reader.readexactly(int.from_bytes(head[:3]))
        kind, flags, stream = head[3], head[4], head[5:]
        if kind == settings and not flags & ack:
            send(settings, ack, stream)
        elif kind == data and flags & end_stream:
            serving, not_serving = b"\x08\x01", b"\x08\x02"
            send(
                headers, end_headers, stream, field(b":status", b"200") + field(b"content-type", b"application/grpc")
            )
            send(data, 0, stream, len(serving).to_bytes(5) + (serving if status == 200 else not_serving))
            send(headers, end_headers | end_stream, stream, field(b"grpc-status", b"0"))


def _self_signed(file: Path) -> ssl.SSLContext:
    key = ec.generate_private_key(ec.SECP256R1())
    name, now = x509.Name.from_rfc4514_string("CN=backend"), datetime.now(UTC)
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, now, now + timedelta(days=1))
    certificate = builder.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM)
    file.write_bytes(certificate + key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(file)
    return context


@contextmanager
def healthy_backends(directory: Path) -> Iterator[Backends]:
    """Runs the backends of all machines. Their ports are closed at 127.0.0.1, and the port `closed` everywhere."""
    with ExitStack() as stack:
        ports = {name: free_port(stack, ("127.0.0.1", *MACHINES)) for name in ("http", "https", "grpc", "closed")}
        loop = stack.enter_context(asyncio.Runner()).get_loop()
        thread = threading.Thread(target=loop.run_forever)
        thread.start()
        stack.callback(thread.join)
        stack.callback(loop.call_soon_threadsafe, loop.stop)
        backends = Backends(ports, _self_signed(directory / "backend.pem"), loop)
        for machine in MACHINES:
            backends.set_state(machine, 200)
            stack.callback(backends.set_state, machine, DOWN)
        yield backends
