"""Calls a tool by the official client, and prints its text. The arguments are the URL, the mode and the tool.

The mode is `legacy` or a version of the protocol. Without a tool, the client stays connected and does nothing.
Unless it gets a fourth argument `list-first`, it asks for the tool's schema by one more request after the result.
"""

import asyncio
import sys

import mcp
from mcp.types import ElicitResult


async def answer(context: object, params: object) -> ElicitResult:
    """Answers a tool's question, no sooner than a client on a distant machine could."""
    await asyncio.sleep(0.3)
    return ElicitResult(action="accept", content={"word": "finished"})


async def main(url: str, mode: str, tool: str | None = None, *options: str) -> None:
    """Opens one connection."""
    async with mcp.Client(url, mode=mode, elicitation_callback=answer, read_timeout_seconds=120) as client:
        if "list-first" in options:
            await client.list_tools()
        if tool:
            result = await client.call_tool(tool, {"word": "hello"})
            print("result:", *(part.text for part in result.content if part.type == "text"))
        elif mode == "legacy":
            await stay_idle()
        else:
            async with client.listen(tools_list_changed=True):
                await stay_idle()


async def stay_idle() -> None:
    """Never returns."""
    print("the client is idle")
    await asyncio.Event().wait()


asyncio.run(main(*sys.argv[1:]))
