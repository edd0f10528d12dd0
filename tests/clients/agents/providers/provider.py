"""A program that offers tools or skills, together with the way in which it gets registered."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Literal

from harness.processes import Launch, reserve_port

from agents.stage import Replica, Stage

Protocol = Literal["mcp", "a2a"]

SERVICES = {"mcp": "translator", "a2a": "planner"}
"""As the manual's commands and recipes name them."""

TASKS = {"mcp": "translate a word into French", "a2a": "plan a trip"}


@dataclass(frozen=True)
class Provider:
    """Its `launch` gets the port."""

    speaks: Protocol
    launch: Callable[[Stage, int], Launch]
    service: str
    """The name that its instances must have."""

    path: str = ""
    """What `rollcall register` needs after the port, to read the same program."""

    is_renamed: bool = False
    """Whether the program calls itself by another name."""

    def start(self, stage: Stage, log_name: str = "replica") -> Replica:
        """Returns once the instance is active."""
        port = reserve_port()
        process = stage.start(log_name, self.launch(stage, port))
        return Replica(process, port, stage.wait_until_active(process, port))
