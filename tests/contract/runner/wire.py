"""As much of TCP and HTTP as the runner needs."""

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import dataclass, field

Address = tuple[str, int]
Reader = asyncio.StreamReader
Writer = asyncio.StreamWriter


@dataclass
class Message:
    """A request or a response. The names of its headers are in lower case."""

    line: str
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes = b""

    @staticmethod
    async def read(reader: Reader) -> Message:
        """Leaves a body without a length in the reader."""
        first = await reader.readexactly(1)
        if not first.isalpha():
            raise ConnectionError("this is no plain HTTP")
        line, *lines = (first + await reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
        headers = {name.lower(): value.strip() for name, _, value in (text.partition(":") for text in lines)}
        return Message(line, headers, await reader.readexactly(int(headers.get("content-length", 0))))

    def __bytes__(self) -> bytes:
        length = {} if "transfer-encoding" in self.headers else {"content-length": str(len(self.body))}
        lines = [self.line, *(f"{name}: {value}" for name, value in (self.headers | length).items())]
        return "\r\n".join([*lines, "", ""]).encode() + self.body


@asynccontextmanager
async def exchange(
    address: Address, request: Message, tls: ssl.SSLContext | None = None
) -> AsyncIterator[tuple[Message, Reader]]:
    """Sends a request as HTTP/1.0, so that the response has no chunks. An event stream stays in the reader."""
    reader, writer = await asyncio.open_connection(*address, ssl=tls)
    with closing(writer):
        line = request.line.removesuffix(" HTTP/1.1") + " HTTP/1.0"
        writer.write(bytes(Message(line, request.headers | {"connection": "close"}, request.body)))
        response = await Message.read(reader)
        response.line = response.line.replace("HTTP/1.0", "HTTP/1.1")
        response.headers.pop("connection", None)
        if response.headers.get("content-type") == "text/event-stream":
            response.headers["transfer-encoding"] = "chunked"
        elif "content-length" not in response.headers:
            response.body = await reader.read()
        yield response, reader


async def race(*jobs: Awaitable[object]) -> None:
    """Ends all jobs when the first one ends."""
    tasks = [asyncio.ensure_future(job) for job in jobs]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        await asyncio.gather(*done)
    finally:
        for task in tasks:
            task.cancel()


class Listener:
    """A server that can stop and start again at its address."""

    def __init__(self, address: Address, serve: Callable[[Reader, Writer], Awaitable[None]]) -> None:
        self._address, self._serve = address, serve
        self._server: asyncio.Server | None = None
        self._full_queue: list[socket.socket] = []
        self._connections: set[Writer] = set()

    async def open(self) -> None:
        """Accepts connections, unless it does already."""
        if not self._server:
            self.close()
            self._server = await asyncio.start_server(self._accept, *self._address, start_serving=False)
            await self._server.start_serving()

    def drop_packets(self) -> None:
        """Lets new connections hang: the kernel ignores them while the queue of a listener is full."""
        self._stop_listening()
        self._full_queue = [socket.create_server(self._address, backlog=0), socket.socket()]
        self._full_queue[1].setblocking(False)
        self._full_queue[1].connect_ex(self._address)

    def disconnect(self) -> None:
        """Breaks all open connections."""
        for writer in self._connections:
            writer.transport.abort()

    def close(self) -> None:
        """Breaks all open connections, and refuses new ones."""
        self._stop_listening()
        self.disconnect()

    def _stop_listening(self) -> None:
        if self._server:
            self._server.close()
        for filler in self._full_queue:
            filler.close()
        self._server, self._full_queue = None, []

    async def _accept(self, reader: Reader, writer: Writer) -> None:
        self._connections.add(writer)
        with closing(writer), suppress(OSError, EOFError, asyncio.CancelledError):
            if self._server:
                await self._serve(reader, writer)
        self._connections.discard(writer)
