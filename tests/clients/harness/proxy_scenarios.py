"""Further scenarios for the proxy files. One client runs them for all."""

import contextlib
import http.client
import time

from .client import SERVICE
from .processes import FailedError, until, wait_for
from .proxy import Proxy
from .verdict import Verdict
from .world import World

SHORT_OUTAGE_S = 5
"""HAProxy has taken the node out by then, but the node has not yet ended its streams."""

STREAM_ENDS_S_MAX = 10


def _request(world: World, proxy: Proxy, method: str, path: str) -> http.client.HTTPResponse:
    connection = http.client.HTTPConnection("127.0.0.1", proxy.port, timeout=2 * STREAM_ENDS_S_MAX)
    connection.request(method, path, headers={"authorization": f"Bearer {world.replica_token}"})
    return connection.getresponse()


def native_proxy(world: World, verdict: Verdict) -> None:
    """Behind haproxy.cfg, a stream outlives a short outage of the quorum, and ends soon when its node freezes."""
    nodes = world.cluster.nodes
    proxy = Proxy(
        "haproxy.cfg", world.manual, world.cluster, world.caller_token, world.directory / "native-proxy.log"
    )
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(proxy.process.kill)
        feeds = [node.metric("rollcall_watch_feeds") for node in nodes]
        stream = cleanup.enter_context(_request(world, proxy, "GET", "/api/services/watch?name=watched"))
        own_node = until(
            "a node has the stream",
            lambda: next(
                (node for node, old in zip(nodes, feeds, strict=True) if node.metric("rollcall_watch_feeds") > old),
                None,
            ),
        )
        for node in nodes:
            if node is not own_node:
                node.freeze()
        wait_for(SHORT_OUTAGE_S)
        world.cluster.recover()
        instance_id = world.register("watched", proxy.port)
        if not any(instance_id.encode() in line for line in stream):
            raise FailedError("the stream ended during a short outage")
        own_node.freeze()
        frozen_at = time.monotonic()
        with contextlib.suppress(OSError, http.client.HTTPException):
            stream.read()
        verdict.judge("stream_ends_s", time.monotonic() - frozen_at, STREAM_ENDS_S_MAX)
        world.cluster.recover()


def long_remark(world: World, verdict: Verdict) -> None:
    """Programs put whole errors into a URL. consul.cfg passes on as much of that as a node takes."""
    world.use_replicas()
    proxy = Proxy("consul.cfg", world.manual, world.cluster, world.caller_token, world.directory / "remark-proxy.log")
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(proxy.process.kill)
        path = f"/v1/agent/check/pass/service:{SERVICE}-127.0.0.1-{world.replicas[0].port}?note={'x' * 60_000}"
        response = cleanup.enter_context(_request(world, proxy, "PUT", path))
        verdict.require(response.status == 200, f"the answer is {response.status} {response.read(200)!r}")
