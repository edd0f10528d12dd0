"""Runs a recipe of the page, with a scripted model, and gives it orders."""

import json
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from harness.processes import FailedError, Launch, Process, reserve_port, until

from agents import packages
from agents.stage import Stage

HERE = Path(__file__).resolve().parent

_NO_TELEMETRY = {
    "OPENAI_AGENTS_DISABLE_TRACING": "1",
    "LANGSMITH_TRACING": "false",
    "LANGCHAIN_TRACING_V2": "false",
    "MASTRA_TELEMETRY_DISABLED": "1",
    "MASTRA_OFFLINE": "1",
}


def modules() -> Path:
    """Returns the pinned frameworks with the checkout's SDK."""
    return packages.node_modules(HERE)


def start_program(stage: Stage, code: str, *arguments: str) -> Process:
    """Starts a program that has the frameworks, and can connect only to loopback."""
    for source in (HERE / "programs").iterdir():
        stage.write(f"caller/{source.name}", source.read_text())
    _, *program = stage.node("caller/main.mjs", code, *arguments, modules=modules()).command
    guard = stage.directory / "caller/loopback-only.mjs"
    return stage.start("caller", Launch(["node", "--import", guard, *program], _NO_TELEMETRY))


@dataclass(frozen=True)
class Recipe:
    """A block of the page."""

    block: str
    script: str
    """The file in `programs` with the model, and with the way to hold a conversation."""

    variable: str
    """What the block calls its client or agent."""


@dataclass(frozen=True)
class Turn:
    """The outcome of one turn, which is one tool call or message."""

    word: str
    port: int | None
    """That of the replica that answered, unless the turn failed."""

    text: str
    duration_s: float


class Caller:
    """A recipe that is opened once."""

    def __init__(self, stage: Stage, recipe: Recipe) -> None:
        self._port = reserve_port()
        code = f"""
            import {{ client, obey }} from "./control.mjs";
            import {{ beginConversation, model }} from "./{recipe.script}";
            {stage.block(recipe.block, self._port)}
            obey(() => beginConversation({recipe.variable}));
        """
        self.process = start_program(stage, code, str(self._port))
        self.process.wait_until_listening(self._port)

    def converse(self, count: int, *, turns: int = 1, at_once: int = 1, prefix: str = "word") -> list[Turn]:
        """Holds so many conversations. Each turn is about another word with this prefix."""
        order = {"count": count, "turns": turns, "at_once": at_once, "prefix": prefix}
        return [Turn(**outcome) for outcome in self._ask("POST", json.dumps(order))]

    def wait_until_it_knows(self, ports: list[int]) -> None:
        """Waits until the directory has exactly the replicas at these ports."""
        until(f"the directory has {ports}", lambda: sorted(self._ask("GET")) == sorted(ports), deadline_s=30)

    def _ask(self, method: str, body: str | None = None) -> Any:
        connection = HTTPConnection("127.0.0.1", self._port, timeout=180)
        try:
            connection.request(method, "/", body)
            return json.load(connection.getresponse())
        except OSError as error:
            raise FailedError(f"the caller does not answer ({error}); see {self.process.log}") from None
        finally:
            connection.close()
