"""An MCP server by FastMCP. Its arguments are the port, the transport and the path."""

import sys

from fastmcp import FastMCP  # type: ignore[import-not-found, unused-ignore]


def translate(word: str) -> str:
    """Translates a word into French."""
    return {"hello": "bonjour"}.get(word, word)


port, transport, path = sys.argv[1:]
server = FastMCP("dictionary", version="1.2.0", instructions="Knows a few words of French.")
server.tool(translate, tags={"language"})
server.run(transport, host="127.0.0.1", port=int(port), path=path)
