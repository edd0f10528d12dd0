"""An MCP server with 80 tools, each of more than 750 bytes. The one that translates comes last."""

import sys

from mcp.server import MCPServer


def echo(word: str) -> str:
    """Stands for every tool."""
    return word


DETAILS = " It takes the record, checks it against the ledger, and returns a receipt." * 10

server = MCPServer("back-office")
for number in range(79):
    server.add_tool(echo, name=f"report_{number}", description=f"Files report number {number}.{DETAILS}")
server.add_tool(echo, name="translate", description=f"Translates a word into French.{DETAILS}")
server.run("streamable-http", host="127.0.0.1", port=int(sys.argv[1]))
