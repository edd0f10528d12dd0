"""A program that the clients call."""

from .front import PORT
from .wire import Listener, Message, Reader, Writer


class Replica:
    """Answers with its name, or with the status of its fault."""

    def __init__(self, name: str, host: str) -> None:
        self.name, self.url = name, f"http://{host}:{PORT}"
        self.listener = Listener((host, PORT), self._serve)
        self.behaviour = "works"

    async def _serve(self, reader: Reader, writer: Writer) -> None:
        await Message.read(reader)
        # Each call has its own connection, so a fault of the listener applies at once.
        headers = {"connection": "close"}
        match self.behaviour.split():
            case ["hangs"]:
                await reader.read()
            case ["answers", status]:
                writer.write(bytes(Message(f"HTTP/1.1 {status} Status", headers, status.encode())))
            case ["works"]:
                writer.write(bytes(Message("HTTP/1.1 200 OK", headers, self.name.encode())))
