"""A process that keeps one recipe open, and the conversations that it holds."""

import itertools
import json
import re
import socket
from dataclasses import dataclass
from pathlib import Path

from harness.processes import FailedError, is_listening, reserve_port, until

from agents import packages
from agents.stage import Stage

HOME = Path(__file__).parent

NO_TELEMETRY = {
    "OPENAI_AGENTS_DISABLE_TRACING": "1",
    "OTEL_SDK_DISABLED": "true",
    "LANGSMITH_TRACING": "false",
    "LANGSMITH_TRACING_V2": "false",
    "LANGCHAIN_TRACING_V2": "false",
}


def frameworks() -> Path:
    """Returns the interpreter that has all frameworks but LangChain."""
    return packages.python_with(HOME / "pins/requirements.txt")


def langchain() -> Path:
    """Returns the interpreter that has LangChain."""
    return packages.python_with(HOME / "pins/requirements-langchain.txt")


@dataclass(frozen=True)
class Recipe:
    """A block of the page, and the program in `by-framework` that takes turns with it."""

    block: str
    program: str
    is_langchain: bool = False
    """LangChain has its own environment, and opens a session for each call."""


@dataclass(frozen=True)
class Outcome:
    """What became of one turn. The port is that of the replica that answered, or None if the turn failed."""

    text: str
    port: int | None
    turn: int | None


class Caller:
    """Has opened the recipe, and run its last line."""

    def __init__(self, stage: Stage, recipe: Recipe) -> None:
        self._port = reserve_port()
        self._numbers = itertools.count()
        stage.write("recipe.txt", stage.block(recipe.block, self._port))
        stage.write("serving.py", (HOME / "by-framework/serving.py").read_text())
        code = (HOME / "by-framework" / recipe.program).read_text()
        interpreter = langchain() if recipe.is_langchain else frameworks()
        launch = stage.python("caller.py", code, str(self._port), interpreter=interpreter)
        self.process = stage.start("caller", launch, NO_TELEMETRY)
        until("the recipe is open", lambda: self.process.has_ended() or is_listening(self._port), deadline_s=180)

    def converse(self, count: int, turns: int = 1, at_once: int = 1, prefix: str = "word") -> list[Outcome]:
        """Holds so many conversations, and returns all their turns in order."""
        conversations = [[f"{prefix}{next(self._numbers)}" for _ in range(turns)] for _ in range(count)]
        order = json.dumps({"conversations": conversations, "at_once": at_once})
        try:
            with socket.create_connection(("127.0.0.1", self._port), timeout=600) as connection:
                connection.sendall(order.encode() + b"\n")
                with connection.makefile() as lines:
                    texts = json.loads(lines.readline())
        except (OSError, ValueError) as error:
            raise FailedError(f"the recipe is no longer open ({error}); see {self.process.log}") from None
        return [_outcome(word, texts[word]) for words in conversations for word in words]


def _outcome(word: str, text: str) -> Outcome:
    answer = re.search(rf"{word} at (\d+) in turn (\d+)", text)
    return Outcome(text, int(answer[1]), int(answer[2])) if answer else Outcome(text, None, None)
