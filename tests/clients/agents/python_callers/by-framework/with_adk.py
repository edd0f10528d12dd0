"""google-adk, for both of its recipes. Its model calls the tool once and repeats its answer."""

import uuid
from collections.abc import AsyncIterator
from importlib import import_module
from typing import Any

from serving import Names, serve

models = import_module("google.adk.models")
types = import_module("google.genai.types")


async def respond(_model: object, request: Any, stream: bool = False) -> AsyncIterator[object]:
    """Plays the model."""
    last = request.contents[-1].parts[-1]
    if last.function_response:
        part = types.Part(text=str(last.function_response.response))
    else:
        part = types.Part.from_function_call(name="translate", args={"word": last.text})
    yield models.LlmResponse(content=types.Content(role="model", parts=[part]))


async def say(names: Names, notes: Names, word: str) -> object:
    """Runs the agent in the conversation's session."""
    session_id = notes.setdefault("session_id", uuid.uuid4().hex)
    events = await names["runner"].run_debug(word, session_id=session_id, quiet=True)
    return [event.error_message or event.content for event in events]


scripted_model = type("ScriptedModel", (models.BaseLlm,), {"generate_content_async": respond, "__module__": __name__})
serve(say, scripted_model(model="scripted"))
