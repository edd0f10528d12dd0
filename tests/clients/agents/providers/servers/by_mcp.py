"""An MCP server with sessions, by the package `mcp`. It gets one more tool when the file `new-tool` appears."""

import sys
import threading
import time
from pathlib import Path

from mcp.server import MCPServer
from mcp.types import ToolAnnotations

server = MCPServer("Pocket Dictionary", version="1.2.0", instructions="Knows a few words of French.")


@server.tool(title="Translate", annotations=ToolAnnotations(read_only_hint=True))
def translate(word: str) -> str:
    """Translates a word into French."""
    return {"hello": "bonjour"}.get(word, word)


def conjugate(verb: str) -> str:
    """Conjugates a verb."""
    return f"je {verb}"


def add_tool_later() -> None:
    """Changes the tools as a plug-in would, without a restart."""
    while not Path("new-tool").exists():
        time.sleep(0.1)
    server.add_tool(conjugate)


threading.Thread(target=add_tool_later, daemon=True).start()
server.run("streamable-http", host="127.0.0.1", port=int(sys.argv[1]))
