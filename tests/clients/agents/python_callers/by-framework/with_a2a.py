"""The official client of A2A. The agent asks back, so each later turn names the task."""

from a2a.helpers import new_text_message
from a2a.types import GetTaskRequest, Role, SendMessageRequest
from serving import Names, serve


async def say(names: Names, notes: Names, word: str) -> object:
    """Sends a message, and then fetches its task."""
    message = new_text_message(f"ask {word}", role=Role.ROLE_USER, **notes)
    async for response in names["planner"].send_message(SendMessageRequest(message=message)):
        if response.HasField("task"):
            notes.update(task_id=response.task.id, context_id=response.task.context_id)
    return await names["planner"].get_task(GetTaskRequest(id=notes["task_id"]))


serve(say)
