"""A program that lets a model use the agents of a registry. It needs no model: `play_model` decides in its place.

The program also runs a translator, so that there is an agent to find.
"""

import argparse
import asyncio
import contextlib
import json
import socket
import threading

import uvicorn
from mcp import Client
from mcp.client.sse import sse_client
from mcp.server import MCPServer
from rollcall_client import AsyncClient

WORDS = {"hello": "kalimera", "thanks": "efcharisto"}

translator = MCPServer("translator", description="Translates English into Greek", log_level="ERROR")


@translator.tool()
def translate(word: str) -> str:
    """Translates an English word into Greek."""
    return WORDS.get(word, word)


@contextlib.asynccontextmanager
async def running_translator(registry: str):
    """Runs the translator, and registers it with its tools."""
    # The socket listens from now on, so a call that comes before the server has started waits for it.
    listener = socket.create_server(("127.0.0.1", 0))
    port = listener.getsockname()[1]
    server = uvicorn.Server(uvicorn.Config(translator.streamable_http_app(), log_level="error"))
    threading.Thread(target=server.run, args=[[listener]], daemon=True).start()
    node, _, tenant = registry.rstrip("/").partition("/ns/")
    url, tools = f"http://127.0.0.1:{port}/mcp", await translator.list_tools()
    async with (
        AsyncClient(node, tenant=tenant or None) as client,
        client.register("translator", url, id="translator-1", tools=tools, server_info=translator, ttl=600),
    ):
        yield


def play_model(question: str, results: list[dict]) -> tuple[str, dict] | str:
    """Returns the next tool to call with its arguments, or the answer. A real model gets the same results as text."""
    word = question.split("'")[1]
    match results:
        case []:
            return "find_agents", {"task": question}
        case [{"agents": agents}]:
            # No score makes the first result safe to run, so a model reads what each agent does.
            able = [agent for agent in agents if "into Greek" in agent.get("description", "")]
            return ("get_agent", {"id": able[0]["id"]}) if able else "No agent can do that right now."
        case [_, {"url": url, "skills": [skill, *_]} as agent]:
            arguments = {name: word for name in skill["input_schema"]["required"]}
            return "use_agent", {"url": url, "transport": agent.get("transport"), "skill": skill["name"],
                                 "arguments": arguments}
        case _:
            return f"{word} is {results[-1]['result']}"


async def use_agent(url: str, transport: str | None, skill: str, arguments: dict) -> dict:
    """The only tool of this program itself: calls an agent that speaks MCP."""
    async with Client(sse_client(url) if transport == "sse" else url) as agent:
        return (await agent.call_tool(skill, arguments)).structured_content


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--registry", default="http://127.0.0.1:7900", help="the URL of any node [%(default)s]")
    parser.add_argument("--word", default="hello", help="the word to translate [%(default)s]")
    arguments = parser.parse_args()

    question, results = f"Translate '{arguments.word}' into Greek", []
    print(question)
    async with running_translator(arguments.registry), Client(f"{arguments.registry}/mcp") as registry:
        while isinstance(step := play_model(question, results), tuple):
            tool, inputs = step
            if tool == "use_agent":
                result = await use_agent(**inputs)
            else:
                result = (await registry.call_tool(tool, inputs)).structured_content
            print(f"{tool} {json.dumps(inputs)}\n  {json.dumps(result)}")
            results.append(result)
    print(step)


if __name__ == "__main__":
    asyncio.run(main())
