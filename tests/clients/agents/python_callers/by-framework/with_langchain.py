"""LangChain, with a model that calls the tool once and repeats its answer."""

import uuid
from typing import Any, Self

from langchain_core.language_models import BaseChatModel
from langchain_core.messages import AIMessage, BaseMessage, HumanMessage
from langchain_core.outputs import ChatGeneration, ChatResult
from serving import Names, serve


class ScriptedModel(BaseChatModel):
    """Plays the model."""

    @property
    def _llm_type(self) -> str:
        return "scripted"

    def bind_tools(self, *_tools: Any, **_options: Any) -> Self:
        """It knows its tool."""
        return self

    def _generate(self, messages: list[BaseMessage], *_more: Any, **_options: Any) -> ChatResult:
        last = messages[-1]
        answer = AIMessage(str(last.content))
        if isinstance(last, HumanMessage):
            call = {"name": "translate", "args": {"word": last.content}, "id": uuid.uuid4().hex}
            answer = AIMessage("", tool_calls=[call])
        return ChatResult(generations=[ChatGeneration(message=answer)])


async def say(names: Names, notes: Names, word: str) -> object:
    """Runs the agent with the conversation so far."""
    notes.update(await names["agent"].ainvoke({"messages": [*notes.get("messages", ()), HumanMessage(word)]}))
    return notes["messages"][-1].content


serve(say, ScriptedModel())
