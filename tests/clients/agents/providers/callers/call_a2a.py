"""Streams a task by the official client, and prints its last state. The card may be at a node or at the agent."""

import asyncio
import os
import ssl
import sys

import httpx
from a2a.client import ClientConfig, create_client
from a2a.helpers import new_text_message
from a2a.types import Role, SendMessageRequest, TaskState


async def main(url: str) -> None:
    """Only the request for the card has the token."""
    tls = ssl.create_default_context(cafile=os.environ["ROLLCALL_CA"])
    with_token = {"headers": {"authorization": f"Bearer {os.environ['ROLLCALL_TOKEN']}"}}
    async with httpx.AsyncClient(verify=tls, timeout=120) as http:
        settings = ClientConfig(httpx_client=http, supported_protocol_bindings=["JSONRPC", "HTTP+JSON"])
        agent = await create_client(url, settings, resolver_http_kwargs=with_token)
        request = SendMessageRequest(message=new_text_message("Rome", role=Role.ROLE_USER))
        state = TaskState.TASK_STATE_UNSPECIFIED
        async for event in agent.send_message(request):
            state = event.status_update.status.state or event.task.status.state or state
        print("result:", TaskState.Name(state))


asyncio.run(main(sys.argv[1]))
