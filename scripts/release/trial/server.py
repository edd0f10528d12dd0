"""An MCP server that knows nothing of Rollcall. Its argument is its port."""

import sys

from mcp.server import MCPServer

server = MCPServer("translator")


@server.tool()
def translate(word: str) -> str:
    """Translates an English word into French."""
    return {"hello": "bonjour"}[word]


server.run("streamable-http", port=int(sys.argv[1]))
