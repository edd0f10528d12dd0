"""A program that the clients call."""

import asyncio

from .agent import EVENT_STREAM, Agent
from .front import PORT
from .wire import Listener, Message, Reader, Writer


class Replica:
    """Answers with its name, as an agent, or with the status of its fault."""

    def __init__(self, name: str, host: str) -> None:
        self.name, self.url = name, f"http://{host}:{PORT}"
        self.listener = Listener((host, PORT), self._serve)
        self.behaviour = "works"
        self.agent = Agent(name, self.url)
        self.bodies: list[bytes] = []
        """Those of all requests that have arrived."""

    async def _serve(self, reader: Reader, writer: Writer) -> None:
        request = await Message.read(reader)
        self.bodies.append(request.body)
        # Each call has its own connection, so a fault of the listener applies at once.
        headers = {"connection": "close"}
        own_name = Message("HTTP/1.1 200 OK", headers, self.name.encode())
        match self.behaviour.split():
            case ["hangs"]:
                await reader.read()
            case ["answers", status]:
                writer.write(bytes(Message(f"HTTP/1.1 {status} Status", headers, status.encode())))
            case ["needs", seconds, "s"]:
                await asyncio.sleep(float(seconds))
                writer.write(bytes(own_name))
            case ["dies", "within", "its", "stream"]:
                writer.write(bytes(Message("HTTP/1.1 200 OK", EVENT_STREAM, b'9\r\ndata: {"j\r\n')))
            case ["works"]:
                writer.write(bytes(self.agent.answer(request) or own_name))
