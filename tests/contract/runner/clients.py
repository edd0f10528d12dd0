"""The clients under test: a driver for each SDK, and the commands that keep running."""

import asyncio
import json
import sys
import time
from abc import ABC, abstractmethod
from pathlib import Path
from typing import Any

from .machine import Processes, expect

Json = dict[str, Any]
URL = "http://127.0.0.1:9"
"""For the instances that nothing calls."""

LOOKUP_WAIT = 0.3
"""After so many seconds, a lookup may go to another endpoint too (rule 6)."""

WITHOUT_CACHE_FILE = {"typescript"}

WITHOUT_URLS = {"rust"}
"""These SDKs give the program an instance, and do not see its requests."""

FAIL_BY_JSON_RPC = {"python"}
"""In these languages, an exception of the transport ends the MCP client."""


def drivers(rust: Path, node: Path | None) -> dict[str, list[str]]:
    """The command that starts each SDK's driver."""
    home = Path(__file__).parent.parent / "drivers"
    typescript = {"typescript": [str(node), str(home / "driver.mjs")]} if node else {}
    return {"python": [sys.executable, str(home / "driver.py")], "rust": [str(rust)], **typescript}


class Client(ABC):
    """Takes the orders of the driver's protocol, or those that `can` allows."""

    def __init__(self, name: str, command: list[str], processes: Processes) -> None:
        self.name, self._command, self._processes = name, command, processes
        self._process: asyncio.subprocess.Process | None = None
        self.fails_by_json_rpc = name in FAIL_BY_JSON_RPC
        self.agent_urls: list[str] = []
        self.tasks: list[tuple[str, Json]] = []
        self.session = ""
        self.startup_port: int | None = None
        self.had_slow_lookup = False
        """On a busy machine, any lookup may be slow, and its client is then right to use another endpoint."""

    def can(self, order: str) -> bool:
        """Whether this client takes part in steps with that order."""
        return True

    def id(self, name: str) -> str:
        """Each client has its own instance of a name, so that all can go through a scenario at once."""
        return f"{name}-{self.name}"

    @abstractmethod
    async def call(self, order: str, **arguments: Any) -> Json:
        """Returns the answer, which may be an error."""

    async def kill(self) -> None:
        """Ends its process without a warning."""
        assert self._process
        self._process.kill()
        await self._process.wait()
        self._process = None

    async def do(self, order: str, **arguments: Any) -> Json:
        """Returns the answer to an order that must succeed."""
        answer = await self.call(order, **arguments)
        assert "error" not in answer, f"{order} failed: {answer}"
        return answer


class Driver(Client):
    """An SDK, in a program that reads orders and writes answers."""

    def can(self, order: str) -> bool:
        """See `WITHOUT_URLS`."""
        return order != "send" or self.name not in WITHOUT_URLS

    async def call(self, order: str, **arguments: Any) -> Json:
        """Starts the program at the first order."""
        variables = arguments.pop("variables", {})
        self._process = self._process or await self._processes.start(self.name, self._command, variables)
        assert self._process.stdin
        assert self._process.stdout
        began = time.monotonic()
        self._process.stdin.write(json.dumps({"do": order, **arguments}).encode() + b"\n")
        line = await self._process.stdout.readline()
        assert line, "the driver has ended"
        self.had_slow_lookup |= order == "find" and time.monotonic() - began >= LOOKUP_WAIT
        return dict(json.loads(line))


COMMANDS = {
    "register": {"keep"},
    "sync": {"keep", "register"},
    "watch": {"watch", "view", "changes"},
    "template": {"watch", "view"},
}
"""The orders that each command can carry out."""


class Command(Client):
    """A command of `rollcall`, with its default settings."""

    def can(self, order: str) -> bool:
        """See `COMMANDS`."""
        return order == "connect" or order in COMMANDS[self.name]

    def id(self, name: str) -> str:
        """`sync` begins each id with its source."""
        return f"files:machine:{name}" if self.name == "sync" else super().id(name)

    async def call(self, order: str, **arguments: Any) -> Json:
        """Starts the command, or reads what it wrote."""
        assert not self._process or self._process.returncode is None, "the command has ended"
        file = self._processes.directory / f"{self.name}.out"
        match self.name, order:
            case _, "connect":
                settings = {name: arguments[name] for name in ("token", "tenant", "ca") if arguments[name]}
                settings["endpoints"] = ",".join(arguments["endpoints"])
                self._variables = {f"ROLLCALL_{name.upper()}": value for name, value in settings.items()}
                self._variables |= arguments["variables"]
                self._flags = ["--fixed-endpoints"] if arguments["fixed"] else []
            case "register", "keep":
                await self._start(f"--keep-alive --id {arguments['id']} --name {arguments['name']} --url {URL}")
            case "sync", _:
                name = arguments["name"]
                (file.parent / "services").mkdir(exist_ok=True)
                file.write_text(json.dumps({"id": name, "name": name, "url": URL}))
                file.rename(file.parent / "services" / f"{name}.json")
                await self._start("files services --source machine --host-address 127.0.0.1")
            case "template", "watch":
                template = "{% for s in services('NAME') %}{{ s.id }} {% endfor %}"
                file.with_suffix(".j2").write_text(template.replace("NAME", arguments["name"]))
                await self._start("template.j2:template.out")
            case "template", "view":
                return {"views": [file.read_text().split()]}
            case "watch", "watch":
                await self._start(f"--name {arguments['name']} -o json >watch.out")
            case "watch", _:
                return _watched(file.read_text())
        return {}

    async def _start(self, arguments: str) -> None:
        command = ["sh", "-c", f'exec "$@" {arguments}', "sh", *self._command, *self._flags, self.name]
        self._process = self._process or await self._processes.start(self.name, command, self._variables)


def _watched(output: str) -> Json:
    expect('"synced"' in output, "the watch has not begun")
    view, snapshot, changes = set[str](), set[str](), []
    for event in map(json.loads, output.split("\n")[:-1]):
        match event:
            case {"type": "init"}:
                snapshot = set()
            case {"type": "snapshot", "service": {"id": id}}:
                snapshot.add(id)
            case {"type": "synced"}:
                view = snapshot
            case {"update_type": kind, "service": {"id": id}}:
                changes.append(f"{kind} {id}")
                (view.discard if kind in ("deregistered", "expired", "left") else view.add)(id)
    return {"views": [list(view)], "changes": changes}
