"""Spring Cloud's applications and gateways, by Eureka and by Consul, and gRPC."""

from functools import partial

from go.clients import Grpc as GoGrpc
from harness.client import SERVICE, Client, Limit, Site
from harness.grpc_scenarios import filtered_name, without_proxy
from harness.manual import Manual
from harness.processes import Launch, run_tool
from harness.scenarios import last_instance

from . import gateway_scenarios, spring_scenarios
from .alert_scenario import orderly_start_and_stop
from .build import grpc_caller, spring_application, spring_gateway

REGISTRIES = ["eureka", "consul"]
GENERATIONS = ["5.1", "4.3"]

NO_NODE_LIMIT = Limit(100, 200, "If no node answers, all calls fail once the list is 3 s old")
ACTUATOR_LIMIT = Limit(1, 1, "`GET /actuator/serviceregistry` answers 500")
NO_SECOND_REGISTRATION_LIMIT = Limit(1, 1, "5.1 never registers a second time")
NO_HOST_NAME_LIMIT = Limit(2, 2, "cannot call a service whose listed name is no valid host name")


class Spring(Client):
    """What applications and gateways share. Their arguments hold only names and addresses, and forbid retries."""

    is_heavy = True
    _command: list[str]

    def __init__(self, kind: str, registry: str, generation: str) -> None:
        self.name = f"{kind}-{registry}-{generation}"
        self.registry = registry
        self.generation = generation
        if registry == "consul":
            self.proxy_file = "consul.cfg"

    def versions(self) -> dict[str, str]:
        """Reads the pom, whose two lists of versions pin all libraries."""
        program = spring_application(self.registry, self.generation)
        return {"Spring Cloud": program.pinned_version("cloud"), "Spring Boot": program.pinned_version("boot")}

    def launch(self, site: Site, service: str, more_blocks: tuple[str, ...] = (), *arguments: str) -> Launch:
        """Starts the program with the registry's block of settings, to which `more_blocks` add."""
        paths = {"/etc/rollcall/trust.p12": str(site.directory / "trust.p12")}
        if self.registry == "eureka" and site.cluster.is_secure:
            run_tool(["sh", "-c", site.block("java-trust-store", paths)], site.directory)
        settings = site.directory / "application.yaml"
        blocks = [site.block(name, paths) for name in (f"spring-{self.registry}", *more_blocks)]
        settings.write_text("---\n".join(blocks))
        common_arguments = [
            f"--spring.config.location=file:{settings}",
            f"--spring.application.name={service}",
            f"--replica-name={site.name}",
            f"--called-service={SERVICE}",
            "--server.address=127.0.0.1",
            f"--server.port={site.port}",
            "--eureka.instance.ip-address=127.0.0.1",
            "--spring.cloud.consul.discovery.ip-address=127.0.0.1",
            "--spring.cloud.loadbalancer.retry.enabled=false",
        ]
        return Launch([*self._command, *common_arguments, *arguments])


class SpringApplication(Spring):
    """Its caller registers too, so both roles have the same settings."""

    caller_service = "caller"
    # The webhook for alerts listens on loopback.
    node_settings = ("alert_allow=127.0.0.1/32",)

    def __init__(self, registry: str, generation: str) -> None:
        super().__init__("spring", registry, generation)
        replicas = [self.replica]
        scenarios = {"no-node": spring_scenarios.no_node, "deregistered": spring_scenarios.deregistered}
        limits = {}
        if registry == "eureka":
            replicas.append(self._replica_with_health_check)
        if registry == "consul":
            scenarios["actuator"] = partial(spring_scenarios.actuator, self._replica_with_management_port)
            limits = {"no-node.failed_calls": NO_NODE_LIMIT, "actuator.failed_requests": ACTUATOR_LIMIT}
        if (registry, generation) == ("consul", "5.1"):
            limits["deregistered.missing"] = NO_SECOND_REGISTRATION_LIMIT
        self.extra_scenarios = {**scenarios, "alerts": partial(orderly_start_and_stop, replicas)}
        self.limits = limits

    def build(self, manual: Manual) -> None:
        """Compiles the manual's pause into the program."""
        pause_at_stop = manual.block(f"spring-{self.registry}-stop", is_secure=True)
        self._command = spring_application(self.registry, self.generation, pause_at_stop).command()

    def caller(self, site: Site) -> Launch:
        """Starts the application under the caller's name."""
        return self.launch(site, self.caller_service)

    def replica(self, site: Site) -> Launch:
        """Starts the application under the service's name."""
        return self.launch(site, SERVICE)

    def _replica_with_health_check(self, site: Site) -> Launch:
        return self.launch(site, SERVICE, ("spring-eureka-health",))

    def _replica_with_management_port(self, management_port: int, site: Site) -> Launch:
        arguments = [
            "--management.server.address=127.0.0.1",
            f"--management.server.port={management_port}",
            "--management.endpoints.web.exposure.include=health,serviceregistry",
        ]
        return self.launch(site, SERVICE, (), *arguments)


class SpringGateway(Spring):
    """Calls through the routes of the discovery locator."""

    has_replica = False

    def __init__(self, registry: str, generation: str) -> None:
        super().__init__("gateway", registry, generation)
        self.extra_scenarios = {"names": partial(gateway_scenarios.any_name, registry)}
        self.limits = {"names.unreached": NO_HOST_NAME_LIMIT}

    def build(self, manual: Manual) -> None:
        """One of the four gateways needs a class from the manual."""
        stale_lookups = None
        if (self.registry, self.generation) == ("consul", "4.3"):
            stale_lookups = manual.block("spring-gateway-consul-4.3", is_secure=True)
        self._command = spring_gateway(self.registry, self.generation, stale_lookups).command()

    def caller(self, site: Site) -> Launch:
        """Adds the gateway's block to the settings."""
        return self.launch(site, "gateway", (f"spring-gateway-{self.registry}",))


class Grpc(Client):
    """Gets its endpoints by xDS. It calls the servers written in Go, which start much sooner than a JVM."""

    name = "java-grpc"
    proxy_file = "xds.cfg"
    has_replica = False

    def __init__(self) -> None:
        self.extra_scenarios = {
            "filter": filtered_name,
            "without-proxy": partial(without_proxy, "SSLHandshakeException"),
            "last-instance": last_instance,
        }
        self._servers = GoGrpc()

    def versions(self) -> dict[str, str]:
        """Reads the pom."""
        return {"io.grpc:grpc-xds": grpc_caller().pinned_version("grpc")}

    def build(self, manual: Manual) -> None:
        """Builds the servers too."""
        self._command = grpc_caller(manual.block("java-grpc", is_secure=True)).command()
        self._servers.build(manual)

    def caller(self, site: Site) -> Launch:
        """Writes the bootstrap file."""
        return Launch([*self._command, str(site.port)], site.write_grpc_bootstrap())

    def server(self, site: Site) -> Launch:
        """Speaks gRPC."""
        return self._servers.server(site)


CLIENTS: list[Client] = [
    *(SpringApplication(registry, generation) for registry in REGISTRIES for generation in GENERATIONS),
    *(SpringGateway(registry, generation) for registry in REGISTRIES for generation in GENERATIONS),
    Grpc(),
]
