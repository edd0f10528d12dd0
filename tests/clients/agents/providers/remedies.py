"""Python's libraries cut their streams under `rollcall run`. Here are slow servers, with each remedy of the guide."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from agents.stage import replace_once

from .provider import Provider
from .recipes import RECIPES, Recipe
from .supervised import server, under_run


@dataclass(frozen=True)
class SlowServer:
    """A program of the folder `servers` with its arguments, and the slow additions of its library's recipe."""

    recipe: Recipe
    program: list[str]

    def changed(self, change: Callable[[str], str], *options: str, block: str | None = None) -> Provider:
        """The `options` are those of `rollcall run`."""
        launch = server(*self.program, change=lambda code: change(self.recipe.slow().additions(code)), block=block)
        return under_run(self.recipe.speaks, launch, options=options)

    @property
    def with_sdk(self) -> Provider:
        """The remedy that the guide prefers."""
        return self.changed(str, block="run-python-streams")


_MCP = SlowServer(RECIPES["python-mcp"], ["by_mcp.py"])
_FASTMCP = SlowServer(RECIPES["python-fastmcp"], ["by_fastmcp.py", "http", "/mcp"])
_A2A = SlowServer(RECIPES["python-a2a"], ["by_a2a_sdk.py", "127.0.0.1", "127.0.0.1"])

PYTHON_SERVERS = {"run-mcp": _MCP, "run-fastmcp": _FASTMCP, "run-a2a-sdk": _A2A}

_LONG_PAUSE = "--stop-pause 70s"
_NO_DRAIN = "AppStatus.disable_automatic_graceful_drain()"
_NO_STREAM = "json_response=True"
_NO_TIMEOUT = 'uvicorn_config={"timeout_graceful_shutdown": None}'


def _without_drain(code: str) -> str:
    return f"from sse_starlette.sse import AppStatus\n{_NO_DRAIN}\n{code}"


def _with_arguments(arguments: str) -> Callable[[str], str]:
    """Passes them to `server.run`."""
    return partial(replace_once, old=" host=", new=f" {arguments}, host=")


OTHER_REMEDIES = {
    "run-long-pause": (_LONG_PAUSE, _A2A.changed(str, *_LONG_PAUSE.split())),
    "run-a2a-sdk-no-drain": (_NO_DRAIN, _A2A.changed(_without_drain)),
    "run-mcp-json": (_NO_STREAM, _MCP.changed(_with_arguments(_NO_STREAM))),
    "run-fastmcp-json": (_NO_TIMEOUT, _FASTMCP.changed(_with_arguments(f"{_NO_STREAM}, {_NO_TIMEOUT}"))),
}
"""Each has the guide's words for it."""
