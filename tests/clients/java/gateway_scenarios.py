"""Gateway puts each listed name into a URI, a path pattern and a regular expression. One bad name ends all routes."""

import string
import time
from urllib.parse import quote
from xml.etree import ElementTree

from harness.load import call
from harness.processes import reserve_port, until
from harness.scenarios import LEARNS_S_MAX
from harness.verdict import Verdict
from harness.world import World

HARDEST_NAMES = [
    *(f"a{sign}b" for sign in string.punctuation),
    *(f"{sign}first" for sign in " *+?-._"),
    *(f"last{sign}" for sign in " \\-._"),
    *[" ", ".", "..", "-", "**", "{*rest}", "${name}", "#{1/0}", "%zz", "%2F", "a..b", "1.2", "v1.0", "42"],
    *["c++", "c+++", "+++", "/", "//", "a//b", ":", "@", "a@b@c", "a:b:c", "$1", "'", "wide\u3000space"],
    *["Straße", "İstanbul", "🤖", "no\u00a0break", "line\u2028break", "x" * 256, "é " * 85],
]
"""The native API accepts 1 to 256 bytes without control characters."""

REACHED_NAMES = ["Reach me {now}", "到达 2.0", "[beta] 100%"]

NO_HOST_NAMES = ["snake_case", "ocr-1.0"]
"""A URI can have these, so the lists keep them. But Java takes none of them for a host."""


def any_name(registry: str, world: World, verdict: Verdict) -> None:
    """A gateway starts beside all these names, and routes to what registers later, under its listed name."""
    world.use_replicas()
    start = time.monotonic()
    closed_port = reserve_port()
    for name in HARDEST_NAMES:
        world.register(name, closed_port)
    gateway = world.start_program("late-gateway", world.client.caller, world.caller_token)
    gateway.process.wait_until_listening(gateway.port)
    until("the new gateway has its routes", lambda: call(gateway.port).replica, LEARNS_S_MAX)

    server = world.start_server()
    for name in NO_HOST_NAMES:
        world.register(name, server.port)
    times_s = []
    for name in ["later", *REACHED_NAMES]:
        earlier_names = _listed_names(registry, world)
        world.register(name, server.port)
        registered_at = time.monotonic()
        (listed_name,) = _listed_names(registry, world) - earlier_names
        for port in [gateway.port, world.caller.port]:
            _wait_for_route(port, listed_name, server.name)
        times_s.append(time.monotonic() - registered_at)
    verdict.judge("learns_s", max(times_s), LEARNS_S_MAX)
    answers = [call(gateway.port, f"/{quote(name)}/") for name in NO_HOST_NAMES]
    verdict.judge("unreached", sum(answer.replica is None for answer in answers), 0, str(answers))
    verdict.judge_calls(world.load.since(start))
    gateway.process.kill()


def _wait_for_route(port: int, listed_name: str, server_name: str) -> None:
    path = f"/{quote(listed_name)}/"
    until(f"the gateway at port {port} routes {path}", lambda: call(port, path).replica == server_name, LEARNS_S_MAX)


def _listed_names(registry: str, world: World) -> set[str]:
    """Returns the names as the gateway's paths have them."""
    if registry == "consul":
        return set(world.cluster.ask("GET", "/v1/catalog/services"))
    applications = ElementTree.fromstring(world.cluster.nodes[0].request("GET", "/eureka/apps"))
    return {application.findtext("name", "").lower() for application in applications.findall("application")}
