"""Fastify and NestJS by their recipes, and with the defaults that the page warns of."""

import contextlib
import http.client
from collections.abc import Callable, Iterator

from harness.processes import Launch, reserve_port
from harness.verdict import Verdict

from agents.stage import Stage, replace_once

from .deploy import continuous_calls, modules, node, program, run_to_success, stop, wait_for_output, with_slow_answers

HOOK_HAS_RUN = "the hook has run"


def fastify(stage: Stage, verdict: Verdict) -> None:
    """The hooks run, and an idle stream does not hold `app.close()` up."""
    additions = f"""
        app.addHook("onClose", async () => console.log("{HOOK_HAS_RUN}"));
        app.get("/events", (request, reply) => reply.hijack().raw.flushHeaders());
        await app.listen"""

    def launch(port: int) -> Launch:
        code = replace_once(with_slow_answers(stage.block("node-fastify", port)), "await app.listen", additions)
        return node(stage, f"{port}.mjs", code)

    _replace_replica(stage, verdict, launch)


def fastify_without_host(stage: Stage, _verdict: Verdict) -> None:
    """127.0.0.2 stands for the address that `ownUrl` gives if the nodes run on other machines."""
    port = reserve_port()
    code = replace_once(stage.block("node-fastify", port), ', host: "127.0.0.1"', "")
    code = replace_once(code, f"await client.ownUrl({port})", f'"http://127.0.0.2:{port}"')
    replica = stage.start("replica", node(stage, "main.mjs", code))
    wait_for_output(replica, f"nobody can call it, because nothing listens at 127.0.0.2:{port}")


def nestjs(stage: Stage, verdict: Verdict) -> None:
    """As `fastify`."""
    _replace_replica(stage, verdict, lambda port: _compile_nestjs(stage, port, stage.block("node-nestjs", port)))


def nestjs_with_hooks(stage: Stage, verdict: Verdict) -> None:
    """NestJS closes the port at once. The SDK says so, deregisters the instance, and lets the hooks finish."""
    port = reserve_port()
    code = replace_once(stage.block("node-nestjs", port), ", { cleanUp: () => app.close() }", "")
    code = replace_once(code, "await app.listen", "app.enableShutdownHooks();\nawait app.listen")
    replica = stage.start("replica", _compile_nestjs(stage, port, code))
    stage.wait_until_active(replica, port)
    stop(stage, verdict, replica, port)
    wait_for_output(replica, "other code has closed its server")
    wait_for_output(replica, HOOK_HAS_RUN)


def _compile_nestjs(stage: Stage, port: int, main: str) -> Launch:
    stage.write(f"{port}/package.json", '{"type": "module"}')
    stage.write(f"{port}/app.module.ts", with_slow_answers(program("app.module.ts.txt")))
    node(stage, f"{port}/main.ts", main)
    options = ["--strict", "--skipLibCheck", "--module", "nodenext", "--experimentalDecorators"]
    run_to_success(stage, f"tsc-{port}", Launch([modules() / ".bin/tsc", *options, f"{port}/main.ts"]))
    return Launch(["node", f"{port}/main.js"])


def _replace_replica(stage: Stage, verdict: Verdict, launch: Callable[[int], Launch]) -> None:
    old_port = reserve_port()
    new_port = reserve_port()
    new_launch = launch(new_port)
    old = stage.start("old", launch(old_port))
    stage.wait_until_active(old, old_port)
    with continuous_calls(stage, verdict), _idle_stream(old_port):
        stage.wait_until_active(stage.start("new", new_launch), new_port)
        stop(stage, verdict, old, old_port)
    verdict.require(old.exit_code == 0, f"the old replica ended with code {old.exit_code}")
    wait_for_output(old, HOOK_HAS_RUN)
    verdict.require("rollcall: instance" not in old.log.read_text(), "the SDK has logged a false alarm")


@contextlib.contextmanager
def _idle_stream(port: int) -> Iterator[None]:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
        connection.request("GET", "/events", headers={"accept": "text/event-stream"})
        with connection.getresponse():
            yield
