"""Further scenarios for gRPC: filters in a name, and why the page asks for a proxy. Each starts a second caller."""

import json
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from .client import SERVICE, Limit, Site
from .load import PAUSE_S, STREAK, Load
from .processes import Launch, until, wait_for
from .scenarios import LEARNS_S_MAX
from .verdict import Verdict
from .world import World

NEVER_LEARNS_S = LEARNS_S_MAX + 1
"""A scenario waits this long for a call that the page says will not come."""

SERVER_LIST_LIMIT = Limit(NEVER_LEARNS_S, NEVER_LEARNS_S, "had not used a new replica after 45 s")


def judge_that_it_never_learns(load: Load, server_name: str, verdict: Verdict) -> None:
    """Notes `learns_s` for a server that has just been registered."""
    start = time.monotonic()
    wait_for(NEVER_LEARNS_S)
    calls = load.since(start)
    calls_s = [sent.sent_at - start for sent in calls if sent.replica == server_name]
    verdict.judge("learns_s", min(calls_s, default=NEVER_LEARNS_S), LEARNS_S_MAX)
    verdict.judge_calls(calls)


def _with_xds_servers(world: World, xds_servers: list[dict[str, object]]) -> Callable[[Site], Launch]:
    def launch_at(site: Site) -> Launch:
        launch = world.client.caller(site)
        path = Path(launch.variables["GRPC_XDS_BOOTSTRAP"])
        bootstrap = json.loads(path.read_text())
        bootstrap["xds_servers"] = [bootstrap["xds_servers"][0] | server for server in xds_servers]
        path.write_text(json.dumps(bootstrap))
        return launch

    return launch_at


def filtered_name(world: World, verdict: Verdict) -> None:
    """With the variable LOOKUPS=filtered, a caller uses the page's name for instances with the tag `eu`."""
    world.use_replicas()
    server = world.start_server()
    instance_id = world.register(SERVICE, server.port, tags=["eu"])

    def launch_at(site: Site) -> Launch:
        launch = world.client.caller(site)
        return replace(launch, variables={**launch.variables, "LOOKUPS": "filtered"})

    with world.second_caller(launch_at) as load:
        reached = {sent.replica for sent in until("the calls succeed", lambda: load.streak(0))}
    verdict.require(reached == {server.name}, f"the calls reached {reached}")
    world.deregister(instance_id)


def without_proxy(reason: str, world: World, verdict: Verdict) -> None:
    """A caller that talks to a secure node by itself fails, with this reason in its error."""
    world.use_replicas()
    credentials = [{"type": "tls", "config": {"ca_certificate_file": str(world.cluster.ca_file)}}]
    launch_at = _with_xds_servers(
        world, [{"server_uri": world.cluster.nodes[0].address, "channel_creds": credentials}]
    )
    with world.second_caller(launch_at) as load:
        until(f"a call fails with `{reason}`", lambda: any(reason in (sent.error or "") for sent in load.since(0)))
        wait_for(STREAK * PAUSE_S)
        verdict.require(all(sent.error for sent in load.since(0)), "a call succeeded")


def server_list(world: World, verdict: Verdict) -> None:
    """A caller that lists all nodes in `xds_servers` does not leave the first one when that dies."""
    world.use_replicas()
    server = world.start_server()
    launch_at = _with_xds_servers(world, [{"server_uri": node.address} for node in world.cluster.nodes])
    with world.second_caller(launch_at) as load:
        until("the calls succeed", lambda: load.streak(0))
        world.cluster.nodes[0].kill()
        instance_id = world.register(SERVICE, server.port)
        judge_that_it_never_learns(load, server.name, verdict)
    world.deregister(instance_id)
    world.cluster.recover()
