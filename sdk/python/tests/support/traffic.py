"""Continuous POSTs to the service `web`, by each way in which callers find it. The manual configures nginx."""

import os
import threading
import time
from collections.abc import Callable, Generator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import httpx2

from rollcall_client import Client

from .manual import example
from .nodes import Nodes, reserved_port
from .program import node_command, run_command
from .until import DEADLINE, until

Call = Callable[[], httpx2.Response]

RELAY = """
import { createServer } from "node:http";
import { Client } from "rollcall-client";

const client = new Client();
const directories = {
  "/name": await client.directory({ name: "web" }),
  "/task": await client.directory({ task: "count words" }),
};
createServer(async ({ url }, response) => {
  try {
    const answer = await directories[url].fetch("/", { method: "POST", body: "{}" });
    response.writeHead(answer.status).end(await answer.text());
  } catch (error) {
    response.writeHead(500, encodeURI(error)).end();
  }
}).listen(process.env.PORT, "127.0.0.1", () => console.log("listening"));
"""
"""Makes one call by a directory of the TypeScript SDK for each request that it gets."""


class Traffic:
    def __init__(self, calls: dict[str, Call]) -> None:
        self.answers: dict[str, list[str]] = {way: [] for way in calls}
        self.failures: list[tuple[float, str]] = []
        self._is_over = threading.Event()
        self._threads = [threading.Thread(target=self._repeat, args=item) for item in calls.items()]
        for thread in self._threads:
            thread.start()

    def _repeat(self, way: str, call: Call) -> None:
        while not self._is_over.wait(0.03):
            try:
                self.answers[way].append(call().raise_for_status().json())
            except Exception as error:
                self.failures.append((time.monotonic(), f"{way}: {error!r}"))

    def wait_for(self, answer: str) -> None:
        """Waits until each way has got this answer anew."""
        known = {way: len(answers) for way, answers in self.answers.items()}
        until(
            f"all callers get {answer}",
            lambda: self.failures or all(answer in self.answers[way][count:] for way, count in known.items()),
        )

    def close(self) -> None:
        self._is_over.set()
        for thread in self._threads:
            thread.join()


@contextmanager
def traffic(nodes: Nodes, port: int, home: Path) -> Generator[Traffic]:
    """All instances listen at this port, because nginx learns none by DNS."""
    with ExitStack() as block:
        client = block.enter_context(Client(nodes.endpoints))
        by_name, by_task = (
            block.enter_context(httpx2.Client(transport=directory.transport(), timeout=DEADLINE))
            for directory in (client.directory(name="web"), client.directory(task="count words"))
        )
        # At a reload, nginx closes the idle connections of its own clients.
        plain = block.enter_context(httpx2.Client(headers={"Connection": "close"}, timeout=DEADLINE, trust_env=False))
        by_template, by_dns = _by_template(block, nodes, home / "template"), _by_dns(block, nodes, port, home / "dns")
        relay = block.enter_context(reserved_port())
        block.enter_context(run_command(node_command(RELAY), nodes.endpoints, {"PORT": str(relay)})).wait_for(
            "listening"
        )
        calls: dict[str, Call] = {
            "name": lambda: by_name.post("http://web/", json={}),
            "task": lambda: by_task.post("http://agent/", json={}),
            "pick": lambda: plain.post(client.pick(name="web", strategy="round_robin").url, json={}),
            "TypeScript by name": lambda: plain.post(f"http://127.0.0.1:{relay}/name"),
            "TypeScript by task": lambda: plain.post(f"http://127.0.0.1:{relay}/task"),
            "template": lambda: plain.post(by_template, json={}),
            "dns": lambda: plain.post(by_dns, json={}),
        }
        running = Traffic(calls)
        block.callback(running.close)
        yield running


def _by_template(block: ExitStack, nodes: Nodes, home: Path) -> str:
    home.mkdir()
    (home / "web.j2").write_text(example("docs/guides/templates.md", "upstream web", {"upstream web": "upstream up"}))
    reload = f"[ ! -s {home}/pid ] || kill -HUP $(cat {home}/pid)"
    command = [os.environ["ROLLCALL_BIN"], "template", "--exec", reload, f"{home}/web.j2:{home}/web.conf"]
    block.enter_context(run_command(command, nodes.endpoints, {})).wait_for("wrote")
    listen = f"127.0.0.1:{block.enter_context(reserved_port())}"
    _nginx(block, home, f"include web.conf; server {{ listen {listen}; location / {{ proxy_pass http://up; }} }}")
    return f"http://{listen}"


def _by_dns(block: ExitStack, nodes: Nodes, port: int, home: Path) -> str:
    home.mkdir()
    listen = f"127.0.0.1:{block.enter_context(reserved_port())}"
    changes = {f"10.0.0.{number}:8600": node.dns for number, node in enumerate(nodes.nodes, 1)}
    changes |= {"listen 80": f"listen {listen}", "8080": str(port)}
    _nginx(block, home, example("docs/protocols/DNS.md", "set $web", changes))
    return f"http://{listen}"


def _nginx(block: ExitStack, home: Path, servers: str) -> None:
    paths = " ".join(f"{kind}_temp_path temp;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    settings = f"daemon off; pid pid; error_log log; events {{}} http {{ access_log off; {paths} {servers} }}"
    (home / "nginx.conf").write_text(settings)
    block.enter_context(run_command(["nginx", "-p", str(home), "-c", "nginx.conf", "-e", "log"], [], {}))
    until("nginx listens", (home / "pid").exists)
