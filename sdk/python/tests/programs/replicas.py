"""Three processes of an MCP server or an A2A agent, which answer with their process id."""

import os
import signal
import socket
import sys
from typing import Any

import anyio
import uvicorn
from a2a.helpers import new_text_message
from a2a.server.agent_execution import AgentExecutor
from a2a.server.request_handlers import DefaultRequestHandler
from a2a.server.routes import create_agent_card_routes, create_jsonrpc_routes
from a2a.server.tasks import InMemoryTaskStore
from a2a.types import AgentCapabilities, AgentCard, AgentInterface, Role
from mcp.server import MCPServer
from starlette.applications import Starlette


async def translate(word: str) -> str:
    if word == "hang":
        await anyio.sleep_forever()
    if word.startswith("die "):
        async with await anyio.open_file(word.removeprefix("die "), "a") as note:
            await note.write(f"{os.getpid()}\n")
        os.kill(os.getpid(), signal.SIGKILL)
    return f"pid {os.getpid()}"


class Translator(AgentExecutor):
    async def execute(self, context: Any, event_queue: Any) -> None:
        await event_queue.enqueue_event(new_text_message(await translate(""), role=Role.ROLE_AGENT))

    async def cancel(self, context: Any, event_queue: Any) -> None:
        raise NotImplementedError


def application(kind: str, url: str, path: str) -> Starlette:
    if kind == "a2a":
        interface = AgentInterface(url=url, protocol_binding="JSONRPC", protocol_version="1.0")
        card = AgentCard(
            name="translator", supported_interfaces=[interface], capabilities=AgentCapabilities(streaming=True)
        )
        handler = DefaultRequestHandler(Translator(), InMemoryTaskStore(), card)
        return Starlette(routes=[*create_agent_card_routes(card), *create_jsonrpc_routes(handler, path)])
    server = MCPServer("translator", log_level="ERROR")
    server.tool()(translate)
    if kind == "sse":
        return server.sse_app(sse_path=path)
    # The slash makes every request a redirect, as for a server that is mounted in Starlette.
    return server.streamable_http_app(streamable_http_path=f"{path}/", stateless_http=kind == "stateless")


def main() -> None:
    # One program serves all tests, because its imports take seconds.
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    with socket.socket(fileno=int(sys.argv[1])) as orders, orders.makefile() as kinds:
        for kind in kinds:
            for path in ("/a", "/b", "/c/d"):
                with socket.create_server(("127.0.0.1", 0)) as listener:
                    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    url = f"http://127.0.0.1:{listener.getsockname()[1]}{path}"
                    if (child := os.fork()) == 0:
                        config = uvicorn.Config(
                            application(kind.strip(), url, path), log_level="critical", timeout_keep_alive=600
                        )
                        uvicorn.Server(config).run([listener])
                        os._exit(0)
                # In one piece, because the children write to the same pipe.
                sys.stdout.write(f"replica {child} {url}\n")


if __name__ == "__main__":
    main()
