"""OpenAI's agents, with a model that calls the tool once and repeats its answer."""

import uuid
from importlib import import_module
from typing import Any

from serving import Names, serve

testing = import_module("agents.testing.model")


def respond(call: Any) -> list[object]:
    """Plays the model, whose script always has one more step."""
    model.enqueue(testing.ModelStep.respond(respond))
    last = call.input[-1]
    if last.get("role") == "user":
        return [testing.function_call("translate", {"word": last["content"]}, call_id=uuid.uuid4().hex)]
    return [testing.assistant_message(str(last["output"]), item_id=uuid.uuid4().hex)]


async def say(names: Names, notes: Names, word: str) -> object:
    """Runs the agent with the conversation so far."""
    result = await names["Runner"].run(names["agent"], [*notes.get("history", ()), {"role": "user", "content": word}])
    notes["history"] = result.to_input_list()
    return result.final_output


model = testing.ScriptedModel([testing.ModelStep.respond(respond) for _ in range(10)])
serve(say, model)
