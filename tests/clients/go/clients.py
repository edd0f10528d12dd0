"""HashiCorp's client, go-kit and gRPC."""

import json
import re
from functools import partial
from pathlib import Path

from harness.client import Client, Limit, Site
from harness.grpc_scenarios import SERVER_LIST_LIMIT, filtered_name, server_list, without_proxy
from harness.manual import Manual
from harness.processes import FailedError, Launch, build_once, run_tool
from harness.proxy_scenarios import long_remark, native_proxy
from harness.scenarios import OUTAGE_SCENARIOS, last_instance

from .dns_scenario import DNS_LIMIT, dns_name

HERE = Path(__file__).resolve().parent

CONSUL_API = "github.com/hashicorp/consul/api"
GO_KIT = "github.com/go-kit/kit"

_ADDRESS_LITERAL = re.compile(r'"([^"\n]*\d+\.\d+\.\d+\.\d+:\d+[^"\n]*)"')


class GoClient(Client):
    """Each block becomes a file of the package `main`. Its addresses are filled when the program starts."""

    folder: str
    blocks: tuple[str, ...]
    modules: tuple[str, ...]
    extra_scenarios = OUTAGE_SCENARIOS

    def versions(self) -> dict[str, str]:
        """Reads `go.mod`."""
        pinned = dict(re.findall(r"^\t(\S+) v(\S+)", (HERE / "go.mod").read_text(), re.MULTILINE))
        return {module: pinned[module] for module in self.modules}

    def build(self, manual: Manual) -> None:
        """The code for a cluster without TLS and tokens has fewer lines, so it is a program of its own."""
        self._programs = {is_secure: self._build(manual, is_secure=is_secure) for is_secure in [True, False]}

    def caller(self, site: Site) -> Launch:
        """Starts the program in this role."""
        return self._launch("caller", site, {})

    def replica(self, site: Site) -> Launch:
        """Starts the program in this role."""
        return self._launch("replica", site, {})

    def _launch(self, role: str, site: Site, variables: dict[str, str]) -> Launch:
        code = "".join(site.manual.block(name, is_secure=site.cluster.is_secure) for name in self.blocks)
        filled = {literal: site.fill(literal) for literal in _ADDRESS_LITERAL.findall(code)}
        variables = {**variables, "FILLED_LITERALS": json.dumps(filled), "ROLLCALL_TOKEN": site.token}
        return Launch([self._programs[site.cluster.is_secure], role, site.name, str(site.port)], variables)

    def _build(self, manual: Manual, *, is_secure: bool) -> Path:
        sources = [HERE / "go.mod", HERE / "go.sum"]
        for folder in ["program", "kit", self.folder]:
            sources += (HERE / folder).glob("*.go")
        files = {str(source.relative_to(HERE)): source.read_text() for source in sources}
        for name in self.blocks:
            code = _ADDRESS_LITERAL.sub(r"filled(\g<0>)", manual.block(name, is_secure=is_secure))
            files[f"{self.folder}/{name}.go"] = f"package main\n\n{code}"
        files[f"{self.folder}/filled.go"] = (
            'package main\n\nimport "clients/program"\n\nvar filled = program.Filled\n'
        )

        def compile_program(directory: Path) -> None:
            # Where lines were left out, those around them may be aligned differently.
            if is_secure and (differences := run_tool(["sh", "-c", "gofmt -d . || true"], directory)):
                raise FailedError(f"gofmt would change:\n{differences}")
            run_tool(["go", "vet", "-trimpath", "./program", f"./{self.folder}"], directory)
            run_tool(["go", "build", "-trimpath", "-ldflags=-s", "-o", "client", f"./{self.folder}"], directory)

        return build_once(f"go-{self.folder}", files, compile_program) / "client"


class HashicorpWatch(GoClient):
    """Registers with a TTL check, and follows the service by blocking queries."""

    name = "go-consul"
    folder = "hashicorp"
    blocks = ("go-consul-connect", "go-consul-register", "go-consul-watch", "go-consul-cached")
    modules = (CONSUL_API,)
    proxy_file = "consul.cfg"


class HashicorpCached(HashicorpWatch):
    """Makes a cached lookup for each call. It has no watcher that would disturb the scenarios of the proxy files."""

    name = "go-consul-cached"

    def __init__(self) -> None:
        self.extra_scenarios = {**OUTAGE_SCENARIOS, "long-remark": long_remark, "native-proxy": native_proxy}
        # Not all calls of the outage fail, because retries carry some of them over its end.
        self.limits = {"no-nodes.failed_calls": Limit(10, 300, "If no node runs at all, these lookups fail")}

    def caller(self, site: Site) -> Launch:
        """Chooses the other kind of lookups."""
        return self._launch("caller", site, {"LOOKUPS": "cached"})


class KitConsul(GoClient):
    """go-kit sends no heartbeats to Consul, so the nodes check its replicas."""

    name = "go-kit-consul"
    folder = "kit-consul"
    blocks = ("go-consul-connect", "go-kit-consul")
    modules = (GO_KIT, CONSUL_API)
    proxy_file = "consul.cfg"
    has_heartbeats = False
    node_settings = ("check_allow=127.0.0.0/8",)


class KitEureka(GoClient):
    """Polls through the proxy, because fargo chooses a node by chance and tries no other."""

    name = "go-kit-eureka"
    folder = "kit-eureka"
    blocks = ("go-kit-eureka",)
    modules = (GO_KIT, "github.com/hudl/fargo")
    proxy_file = "consul.cfg"


class Grpc(GoClient):
    """Gets its endpoints by xDS."""

    name = "go-grpc"
    folder = "grpc"
    blocks = ("go-grpc",)
    modules = ("google.golang.org/grpc",)
    proxy_file = "xds.cfg"
    has_replica = False

    def __init__(self) -> None:
        self.extra_scenarios = {
            **OUTAGE_SCENARIOS,
            "filter": filtered_name,
            "without-proxy": partial(without_proxy, "this cluster requires a token"),
            "last-instance": last_instance,
        }
        self.plain_scenarios = {"server-list": server_list, "dns": dns_name}
        self.limits = {"server-list.learns_s": SERVER_LIST_LIMIT, "dns.learns_s": DNS_LIMIT}

    def caller(self, site: Site) -> Launch:
        """Writes the bootstrap file."""
        return self._launch("caller", site, site.write_grpc_bootstrap())

    def server(self, site: Site) -> Launch:
        """Speaks gRPC."""
        return self._launch("server", site, {})


CLIENTS = [HashicorpWatch(), HashicorpCached(), KitConsul(), KitEureka(), Grpc()]
