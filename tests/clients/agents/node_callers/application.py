"""An application that both serves and calls starts while no node runs, and before its provider."""

import contextlib
from http.client import HTTPConnection

from harness.cluster import Cluster
from harness.processes import reserve_port, until
from harness.verdict import Verdict

from agents.stage import Stage

from . import replicas
from .callers import start_program
from .lifetime import CURRENT
from .replicas import Server


def starts_first(server: Server, stage: Stage, verdict: Verdict) -> None:
    """Has a cluster of its own, because the other scenarios need their nodes."""
    with contextlib.closing(Cluster(stage.program, stage.directory / "cluster", is_secure=True)) as cluster:
        cluster.start()
        own = Stage(cluster, stage.manual, stage.program, stage.tenant, stage.directory / "programs")
        with contextlib.closing(own):
            _start_in_reverse_order(server, own, verdict)


def _start_in_reverse_order(server: Server, stage: Stage, verdict: Verdict) -> None:
    stage.cluster.close()
    port = reserve_port()
    application = start_program(stage, stage.block("node-serves-and-calls", port))
    application.wait_until_listening(port)
    verdict.require("hello@" not in _translate(port), "it answers without a node")

    stage.cluster.recover()
    stage.wait_until_active(application, port)
    until("it says that it has no provider", lambda: "no instance can do" in _translate(port), deadline_s=30)

    [first] = replicas.start(stage, server, CURRENT, 1)
    until("it calls its provider", lambda: f"hello@{first.port}" in _translate(port), deadline_s=10)
    [second] = replicas.start(stage, server, CURRENT, 1)
    first.process.terminate()
    answer = _translate(port)
    verdict.require(f"hello@{second.port}" in answer, f"after a deploy it answers {answer}")
    application.terminate()
    verdict.require(not stage.instance_at(port), "it is still registered after its stop")


def _translate(port: int) -> str:
    with contextlib.closing(HTTPConnection("127.0.0.1", port, timeout=10)) as connection:
        connection.request("GET", "/french/hello")
        return connection.getresponse().read().decode()
