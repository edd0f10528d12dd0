"""An A2A agent by a2a-sdk. Its arguments are the port, the address that it listens at, and the host on its card."""

import sys

import uvicorn
from a2a.helpers import new_task_from_user_message, new_text_part
from a2a.server.agent_execution import AgentExecutor, RequestContext
from a2a.server.events import EventQueue
from a2a.server.request_handlers import DefaultRequestHandler
from a2a.server.routes import create_agent_card_routes, create_jsonrpc_routes
from a2a.server.tasks import InMemoryTaskStore, TaskUpdater
from a2a.types import AgentCapabilities, AgentCard, AgentInterface, AgentSkill
from starlette.applications import Starlette


class Planner(AgentExecutor):
    """Completes each task at once."""

    async def execute(self, context: RequestContext, event_queue: EventQueue) -> None:
        """Streams one artifact."""
        assert context.message
        task = new_task_from_user_message(context.message)
        await event_queue.enqueue_event(task)
        updater = TaskUpdater(event_queue, task.id, task.context_id)
        await updater.start_work()
        await updater.add_artifact([new_text_part("Take a walk")])
        await updater.complete()

    async def cancel(self, context: RequestContext, event_queue: EventQueue) -> None:
        """No scenario cancels a task."""


port, host, card_host = sys.argv[1:]
url = f"http://{card_host}:{port}/rpc"
card = AgentCard(
    name="Travel Agent",
    description="Plans trips",
    version="1.2.0",
    supported_interfaces=[AgentInterface(url=url, protocol_binding="JSONRPC", protocol_version="1.0")],
    capabilities=AgentCapabilities(streaming=True),
    default_input_modes=["text/plain"],
    default_output_modes=["text/plain"],
    skills=[AgentSkill(id="plan-trip", name="Plan", description="Plans a trip day by day", tags=["travel"])],
)
handler = DefaultRequestHandler(Planner(), InMemoryTaskStore(), card)
routes = [*create_agent_card_routes(card), *create_jsonrpc_routes(handler, "/rpc")]
uvicorn.run(Starlette(routes=routes), host=host, port=int(port))
