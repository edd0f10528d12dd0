"""Opens a recipe once, and holds conversations through it as the scenario orders. Its argument is a port.

An order is a line of JSON with `conversations`, which are lists of words, and `at_once`. The answer has a text for
each word: what the framework returned, or its error.
"""

import ast
import asyncio
import json
import re
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

Names = dict[str, Any]

Say = Callable[[Names, Names, str], Awaitable[object]]
"""Makes one turn. It gets the names that the recipe has defined, the conversation's own notes, and a word."""


def serve(say: Say, model: object = None) -> None:
    """Takes the place of the recipe's last line, after that has run once."""
    names: Names = {"model": model}

    async def obey(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if line := await reader.readline():
            writer.write(json.dumps(await _converse(say, names, json.loads(line))).encode() + b"\n")
        writer.close()

    async def stay_open() -> None:
        server = await asyncio.start_server(obey, "127.0.0.1", int(sys.argv[1]))
        await server.serve_forever()

    names["stay_open"] = stay_open
    code = re.sub(r"( +)print\(.*\n\Z", r"\g<0>\1await stay_open()\n", Path("recipe.txt").read_text())
    asyncio.run(eval(compile(code, "recipe", "exec", flags=ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), names))


async def _converse(say: Say, names: Names, order: Names) -> dict[str, str]:
    outcomes: dict[str, str] = {}
    conversations = iter(order["conversations"])

    async def hold_in_turn() -> None:
        for words in conversations:
            notes: Names = {}
            for word in words:
                try:
                    outcomes[word] = str(await say(names, notes, word))
                except Exception as error:
                    outcomes[word] = repr(error)

    await asyncio.gather(*(hold_in_turn() for _ in range(order["at_once"])))
    return outcomes
