"""Ordinary servers under `rollcall run`, by the commands of the guide."""

import functools
import shlex
from collections.abc import Callable, Sequence
from pathlib import Path

from harness.processes import Launch

from agents import packages
from agents.stage import Stage

from .provider import SERVICES, Protocol, Provider

SERVERS = Path(__file__).resolve().parent / "servers"

go_server = functools.partial(packages.go_program, SERVERS / "go")


def under_run(
    speaks: Protocol,
    server: Callable[[Stage, int], Launch],
    *,
    path: str = "",
    own_name: str | None = None,
    options: Sequence[str] = (),
) -> Provider:
    """With `own_name`, the command has no `--name`. The `options` can have the placeholder `{port}`."""

    def launch(stage: Stage, port: int) -> Launch:
        words = shlex.split(stage.block(f"run-{speaks}", port), comments=True)
        arguments = words[1 : words.index("--")]
        if own_name:
            _remove_option(arguments, "--name")
        if "--url" in options:
            _remove_option(arguments, "--port")
        if path:
            arguments.insert(arguments.index(f"--{speaks}") + 1, path)
        arguments += [option.format(port=port) for option in options]
        program = server(stage, port)
        return Launch([stage.program, *arguments, "--", *program.command], program.variables)

    default_path = "/mcp" if speaks == "mcp" else ""
    return Provider(speaks, launch, own_name or SERVICES[speaks], path or default_path, is_renamed=not own_name)


def _remove_option(arguments: list[str], option: str) -> None:
    position = arguments.index(option)
    del arguments[position : position + 2]


def server(
    file: str, *arguments: str, change: Callable[[str], str] = str, block: str | None = None
) -> Callable[[Stage, int], Launch]:
    """A program of the folder `servers`, whose first argument is the port. A block goes to its top."""

    def launch(stage: Stage, port: int) -> Launch:
        save = stage.python if file.endswith(".py") else stage.node
        top = stage.block(block, port) if block else ""
        return save(file, top + change((SERVERS / file).read_text()), str(port), *arguments)

    return launch


SUPERVISED = {
    "run-mcp": under_run("mcp", server("by_mcp.py")),
    "run-mcp-unnamed": under_run("mcp", server("by_mcp.py"), own_name="Pocket-Dictionary"),
    "run-80-tools": under_run("mcp", server("many_tools.py")),
    "run-fastmcp": under_run("mcp", server("by_fastmcp.py", "http", "/mcp")),
    "run-fastmcp-path": under_run("mcp", server("by_fastmcp.py", "http", "/v2/tools"), path="/v2/tools"),
    "run-fastmcp-sse": under_run("mcp", server("by_fastmcp.py", "sse", "/sse"), path="/sse"),
    "run-js-mcp-1": under_run("mcp", server("mcp-1.mjs")),
    "run-js-mcp-2": under_run("mcp", server("mcp-2.mjs"), own_name="com.example/dictionary"),
    "run-go-mcp": under_run("mcp", lambda _, port: Launch([go_server(), str(port)])),
    "run-a2a-sdk": under_run("a2a", server("by_a2a_sdk.py", "127.0.0.1", "127.0.0.1")),
    "run-a2a-unnamed": under_run("a2a", server("by_a2a_sdk.py", "127.0.0.1", "127.0.0.1"), own_name="Travel Agent"),
    # Nothing listens at the address of `localhost`, so a call succeeds only if the node has mended the card.
    "run-a2a-localhost": under_run(
        "a2a", server("by_a2a_sdk.py", "127.0.0.2", "localhost"), options=["--url", "http://127.0.0.2:{port}"]
    ),
    "run-a2a-any-host": under_run("a2a", server("by_a2a_sdk.py", "127.0.0.1", "0.0.0.0")),
    "run-js-a2a": under_run("a2a", server("a2a.mjs")),
    "run-js-a2a-path": under_run("a2a", server("a2a.mjs", "/travel"), path="/travel"),
}
