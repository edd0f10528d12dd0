"""The official client of MCP."""

from serving import Names, serve


async def say(names: Names, notes: Names, word: str) -> object:
    """Calls the tool."""
    return await names["tools"].call_tool("translate", {"word": word})


serve(say)
