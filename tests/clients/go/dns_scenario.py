"""Why the page advises against gRPC's resolver for DNS."""

from dataclasses import replace

from harness.client import SERVICE, Limit, Site
from harness.grpc_scenarios import NEVER_LEARNS_S, judge_that_it_never_learns
from harness.processes import Launch, reserve_port, until
from harness.verdict import Verdict
from harness.world import World

DNS_LIMIT = Limit(NEVER_LEARNS_S, NEVER_LEARNS_S, "a new replica got no call in 45 s")


def dns_name(world: World, verdict: Verdict) -> None:
    """A caller of `dns:///` does not ask again while its connections last."""
    dns_port = reserve_port(for_udp=True)
    node = world.cluster.nodes[0]
    node.terminate()
    with node.configuration.open("a") as configuration:
        configuration.write(f'dns_listen = "127.0.0.1:{dns_port}"\n')
    world.cluster.recover()
    # All addresses of a DNS name share one port.
    port = reserve_port()

    def start_server(host: str) -> str:
        def launch_at(site: Site) -> Launch:
            launch = world.client.server(replace(site, port=port))
            return replace(launch, variables={**launch.variables, "LISTEN_HOST": host})

        server = world.start_program("server", launch_at, world.replica_token)
        world.register(f"{SERVICE}-by-dns", port, url=f"http://{host}:{port}")
        return server.name

    def launch_caller(site: Site) -> Launch:
        launch = world.client.caller(site)
        target = f"dns://127.0.0.1:{dns_port}/{SERVICE}-by-dns.service.rollcall.internal.:{port}"
        return replace(launch, variables={**launch.variables, "DNS_TARGET": target})

    start_server("127.0.0.1")
    with world.second_caller(launch_caller) as load:
        until("the calls succeed", lambda: load.streak(0))
        new_server = start_server("127.0.0.2")
        judge_that_it_never_learns(load, new_server, verdict)
    # This shows that the new server was there to be found.
    with world.second_caller(launch_caller) as load:
        until("a new caller uses both servers", lambda: new_server in {sent.replica for sent in load.streak(0)})
