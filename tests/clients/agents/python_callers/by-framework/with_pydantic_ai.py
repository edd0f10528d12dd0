"""pydantic-ai, with a model that calls the tool once and repeats its answer."""

from importlib import import_module
from typing import Any

from serving import Names, serve

messages = import_module("pydantic_ai.messages")
models = import_module("pydantic_ai.models.function")


async def respond(history: list[Any], _info: object) -> object:
    """Plays the model."""
    last = history[-1].parts[-1]
    if isinstance(last, messages.UserPromptPart):
        return messages.ModelResponse([messages.ToolCallPart("translate", {"word": last.content})])
    return messages.ModelResponse([messages.TextPart(str(last.content))])


async def say(names: Names, notes: Names, word: str) -> object:
    """Runs the agent with the conversation so far."""
    result = await names["agent"].run(word, message_history=notes.get("history"))
    notes["history"] = result.all_messages()
    return result.output


serve(say, models.FunctionModel(respond))
