"""Programs without the SDK, with the page's handler of SIGTERM, under `rollcall run`."""

import signal
import time

from harness.processes import Launch, Process, reserve_port, until, wait_for
from harness.verdict import Verdict

from agents.stage import Stage

from .deploy import PAUSE_S, continuous_calls, node, program, stop, wait_for_output, with_slow_answers

_PLAIN_SERVER = """
import { createServer } from "node:http";
const server = createServer(async (request, response) => response.end("Hello"));
server.listen(Number(process.argv[2]), "127.0.0.1");
"""


def handler(stage: Stage, verdict: Verdict) -> None:
    """Calls that outlast the pause finish."""
    old_port = reserve_port()
    old = _start(stage, "old", with_slow_answers(_PLAIN_SERVER), old_port)
    with continuous_calls(stage, verdict):
        _start(stage, "new", _PLAIN_SERVER, reserve_port())
        stop(stage, verdict, old, old_port)


def handler_with_session(stage: Stage, verdict: Verdict) -> None:
    """A tool gets the answer to its question after the pause, and the idle session then holds nothing up."""
    port = reserve_port()
    replica = _start(stage, "replica", program("session-server.mjs"), port)
    url = f"http://127.0.0.1:{port}/mcp"
    caller = stage.start("caller", node(stage, "caller.mjs", program("session-caller.mjs"), url))
    wait_for_output(replica, "the call has begun")
    replica.send(signal.SIGTERM)
    wait_for(PAUSE_S + 2)
    stage.write("ask-now", "")
    wait_for_output(caller, "result: accept")
    answered_at = time.monotonic()
    until("the replica has ended", replica.has_ended, deadline_s=30)
    verdict.judge("ends_after_s", time.monotonic() - answered_at, 3)


def _start(stage: Stage, name: str, code: str, port: int) -> Process:
    server = node(stage, f"{name}.mjs", code + stage.block("node-run-handler", port), str(port))
    command = [stage.program, "run", "--name", "web", "--port", str(port), "--", *server.command]
    replica = stage.start(name, Launch(command))
    stage.wait_until_active(replica, port)
    return replica
