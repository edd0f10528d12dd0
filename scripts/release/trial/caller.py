"""Finds an MCP server by its task, and prints what its tool answers."""

import asyncio

import httpx2
import mcp
from mcp.client.streamable_http import streamable_http_client
from rollcall_client import AsyncClient


async def main() -> None:
    """Calls the server as the manual of the SDK says."""
    async with AsyncClient() as client:
        servers = await client.directory(task="translate a word", type="tool")
        http = httpx2.AsyncClient(transport=servers.transport(), timeout=60)
        async with http, mcp.Client(streamable_http_client("http://agent", http_client=http)) as tools:
            print((await tools.call_tool("translate", {"word": "hello"})).structured_content["result"])


asyncio.run(main())
