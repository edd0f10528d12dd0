"""An A2A agent that translates English words into Greek.

It knows nothing of Rollcall. `registered.py` registers it, and so does this command:

    rollcall run --port 8080 --a2a -- python agent.py
"""

import uvicorn
from a2a.helpers import new_text_message
from a2a.server.agent_execution import AgentExecutor, RequestContext
from a2a.server.events import EventQueue
from a2a.server.request_handlers import DefaultRequestHandler
from a2a.server.routes import create_agent_card_routes, create_jsonrpc_routes
from a2a.server.tasks import InMemoryTaskStore
from a2a.types import AgentCapabilities, AgentCard, AgentInterface, AgentSkill, Role
from starlette.applications import Starlette
from starlette.types import Lifespan

WORDS = {"hello": "kalimera", "thanks": "efcharisto"}


class Translator(AgentExecutor):
    async def execute(self, context: RequestContext, event_queue: EventQueue) -> None:
        word = context.get_user_input().strip().lower()
        await event_queue.enqueue_event(new_text_message(WORDS.get(word, word), role=Role.ROLE_AGENT))

    async def cancel(self, context: RequestContext, event_queue: EventQueue) -> None:
        raise NotImplementedError("a word is translated at once")


def card(url: str) -> AgentCard:
    return AgentCard(
        name="Translator",
        description="Translates English into Greek",
        version="1.0.0",
        supported_interfaces=[AgentInterface(url=url, protocol_binding="JSONRPC", protocol_version="1.0")],
        capabilities=AgentCapabilities(),
        default_input_modes=["text/plain"],
        default_output_modes=["text/plain"],
        skills=[
            AgentSkill(
                id="translate",
                name="Translate",
                description="Translates one word",
                tags=["language", "greek"],
                examples=["What is hello in Greek?", "Translate thanks"],
            )
        ],
    )


def app(own_card: AgentCard, lifespan: Lifespan[Starlette] | None = None) -> Starlette:
    handler = DefaultRequestHandler(Translator(), InMemoryTaskStore(), own_card)
    routes = [*create_agent_card_routes(own_card), *create_jsonrpc_routes(handler, "/")]
    return Starlette(routes=routes, lifespan=lifespan)


if __name__ == "__main__":
    uvicorn.run(app(card("http://localhost:8080")), host="0.0.0.0", port=8080)
