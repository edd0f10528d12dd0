"""The npm packages `consul` and `eureka-js-client`, and gRPC."""

import json
from functools import partial
from pathlib import Path

from harness.client import Client, Site
from harness.grpc_scenarios import SERVER_LIST_LIMIT, filtered_name, server_list, without_proxy
from harness.manual import Manual
from harness.processes import Launch, build_once, run_tool
from harness.scenarios import OUTAGE_SCENARIOS, last_instance

from .backoff_scenario import BACKOFF_LIMIT, many_streams
from .delta_scenario import restart_in_place

HERE = Path(__file__).resolve().parent


class NodeClient(Client):
    """Each program gets a copy of the client's block, with its own addresses."""

    program = "registry.mjs"
    block: str
    packages: tuple[str, ...]
    extra_scenarios = OUTAGE_SCENARIOS

    def versions(self) -> dict[str, str]:
        """Reads `package.json`. `npm ci` refuses a lock file that differs."""
        pinned = json.loads((HERE / "package.json").read_text())["dependencies"]
        return {package: pinned[package] for package in self.packages}

    def build(self, manual: Manual) -> None:
        """All clients share one installation."""
        files = {source.name: source.read_text() for source in [*HERE.glob("*.json"), *HERE.glob("*.mjs")]}
        install = ["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund"]
        self._home = build_once("node", files, lambda directory: run_tool(install, directory))

    def caller(self, site: Site) -> Launch:
        """Starts the program in this role."""
        return self._launch("caller", site, {})

    def replica(self, site: Site) -> Launch:
        """Starts the program in this role."""
        return self._launch("replica", site, {})

    def _launch(self, role: str, site: Site, variables: dict[str, str]) -> Launch:
        module = site.directory / "block.mjs"
        module.write_text(site.block(self.block))
        (site.directory / "node_modules").symlink_to(self._home / "node_modules")
        command = ["node", str(self._home / self.program), role, site.name, str(site.port), module.as_uri()]
        return Launch(command, {**variables, "ROLLCALL_TOKEN": site.token})


class Consul(NodeClient):
    """Registers with a TTL check, and follows the service by blocking queries."""

    name = "node-consul"
    block = "node-consul"
    packages = ("consul",)
    proxy_file = "consul.cfg"


class Eureka(NodeClient):
    """Lists the nodes itself, and fetches the whole registry."""

    name = "node-eureka"
    block = "node-eureka"
    packages = ("eureka-js-client",)


class EurekaDelta(Eureka):
    """Fetches only changes, and never checks the result."""

    name = "node-eureka-delta"

    def __init__(self) -> None:
        self.extra_scenarios = {**OUTAGE_SCENARIOS, "restart-in-place": restart_in_place}

    def caller(self, site: Site) -> Launch:
        """Chooses the other kind of lookups."""
        return self._launch("caller", site, {"LOOKUPS": "delta"})


class Grpc(NodeClient):
    """Gets its endpoints by xDS."""

    name = "node-grpc"
    program = "grpc.mjs"
    block = "node-grpc"
    packages = ("@grpc/grpc-js", "@grpc/grpc-js-xds")
    proxy_file = "xds.cfg"
    has_replica = False
    needs_fresh_caller = True

    def __init__(self) -> None:
        self.extra_scenarios = {
            **OUTAGE_SCENARIOS,
            "many-streams": many_streams,
            "filter": filtered_name,
            "without-proxy": partial(without_proxy, "Cannot read properties of null"),
            "last-instance": last_instance,
        }
        self.plain_scenarios = {"server-list": server_list}
        self.limits = {"many-streams.learns_s": BACKOFF_LIMIT, "server-list.learns_s": SERVER_LIST_LIMIT}

    def caller(self, site: Site) -> Launch:
        """Writes the bootstrap file."""
        return self._launch("caller", site, site.write_grpc_bootstrap())

    def server(self, site: Site) -> Launch:
        """Speaks gRPC."""
        return self._launch("server", site, {})


CLIENTS = [Consul(), Eureka(), EurekaDelta(), Grpc()]
