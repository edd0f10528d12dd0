"""What the harness needs to know about a client library.

Each `tests/clients/<language>/clients.py` has a list `CLIENTS` of `Client`s, beside an `__init__.py`. It imports from
`harness`. A client has up to three kinds of programs. Each listens at 127.0.0.1, on the port that its `Site` names.

- A **caller** answers `GET /call`. It makes one call to the service `web`, without a retry, through the library's
  discovery and load balancing, and returns the body with 200. Any other status is a failed call, and its body the
  reason. A caller starts before or after the replicas.
- A **replica** answers `GET /` with `Site.name`, registers as `web` by the library, and stops at SIGTERM as the page
  says. The registered address must be 127.0.0.1 with its port, by which the harness finds it in the registry.
- A **server** answers like a replica, but does not register. `rollcall run` or the harness does that. The default is
  a small HTTP server, so only gRPC needs its own.

No program may probe a cloud's metadata address, or print its token.
"""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from .cluster import Cluster
from .manual import Manual
from .processes import Launch
from .proxy import PROXY_PORTS

if TYPE_CHECKING:
    from .verdict import Verdict
    from .world import World

SERVICE = "web"


@dataclass(frozen=True)
class Site:
    """Where one program runs."""

    name: str
    port: int
    token: str
    """A replica's may register only `web`. A caller's is a reader's, unless the client has a `caller_service`."""
    directory: Path
    """Empty, and for this program alone: write its settings here. The program's log lies elsewhere."""
    cluster: Cluster
    proxy_port: int | None
    manual: Manual

    def replacements(self) -> dict[str, str]:
        """Returns the placeholders that blocks may have, and their values here."""
        replacements = {"TOKEN": self.token, "/etc/rollcall/client-ca.pem": str(self.cluster.ca_file)}
        for number, node in enumerate(self.cluster.nodes, start=1):
            replacements[f"10.0.0.{number}:7900"] = node.address
            replacements[f"n{number}:7900"] = node.address
        if self.proxy_port:
            replacements |= {str(shipped): str(self.proxy_port) for shipped in PROXY_PORTS.values()}
        return replacements

    def fill(self, text: str, also: Mapping[str, str] = {}) -> str:
        """Replaces the placeholders, and `also` further addresses or paths, where they are whole words."""
        replacements = {**self.replacements(), **also}
        placeholders = "|".join(map(re.escape, sorted(replacements, key=len, reverse=True)))
        return re.sub(rf"(?<!\w)({placeholders})(?!\w)", lambda found: replacements[found[0]], text)

    def block(self, name: str, also: Mapping[str, str] = {}) -> str:
        """Returns a block of the manual, ready for this program."""
        return self.fill(self.manual.block(name, is_secure=self.cluster.is_secure), also)

    def write_grpc_bootstrap(self) -> dict[str, str]:
        """Writes the manual's bootstrap file for xDS, and returns the variable by which gRPC finds it."""
        bootstrap = self.directory / "bootstrap.json"
        bootstrap.write_text(self.block("grpc-bootstrap"))
        return {"GRPC_XDS_BOOTSTRAP": str(bootstrap)}


@dataclass(frozen=True)
class Limit:
    """A promise that a library makes impossible. The figure must then be in this range, so a mended one fails too."""

    at_least: float
    at_most: float
    statement: str
    """The words with which the page states the limit and its figure."""


class Client:
    """One library, in one way of using it. All methods but `build` may run in several threads at once."""

    name: str
    """As on the command line, and in the manual's table."""

    proxy_file: str | None = None
    """The file of cluster/proxy that runs beside the programs, if they do not list the nodes themselves."""

    has_replica = True
    """Otherwise all replicas are servers under `rollcall run`."""

    has_heartbeats = True
    """Otherwise the nodes check its replicas, whose leases last for days."""

    needs_fresh_caller = False
    """If a limit of the client grows with the failures that a caller has seen, each scenario starts a new one."""

    is_heavy = False
    """Whether each of its programs needs a core for many seconds to start. Only a few such clients run at once."""

    caller_service: str | None = None
    """The name under which the caller registers, if it does. It then has an agent's token for that name."""

    node_settings: tuple[str, ...] = ()
    """`KEY=VALUE` for all nodes, if the page asks for any."""

    limits: Mapping[str, Limit] = {}
    """By `SCENARIO.FIGURE` as a run prints them, such as `frozen-node.learns_s`."""

    extra_scenarios: Mapping[str, Callable[[World, Verdict], None]] = {}
    """They run after the common ones, in the secure cluster. `scenarios.last_instance` is there for gRPC."""

    plain_scenarios: Mapping[str, Callable[[World, Verdict], None]] = {}
    """They run after `plain`, in its cluster without TLS and tokens."""

    def versions(self) -> dict[str, str]:
        """Returns the libraries that the page must name, in its order, with the versions that the build pins."""
        raise NotImplementedError

    def build(self, manual: Manual) -> None:
        """Builds by `processes.build_once` and `run_tool`. One client builds at a time, before any runs."""
        raise NotImplementedError

    def caller(self, site: Site) -> Launch:
        """Writes the caller's settings, and says how to start it."""
        raise NotImplementedError

    def replica(self, site: Site) -> Launch:
        """Writes a replica's settings, and says how to start it."""
        raise NotImplementedError

    def server(self, site: Site) -> Launch:
        """Says how to start a server that does not register, and finishes its calls at SIGTERM."""
        return Launch(["python3", "-I", "-S", Path(__file__).with_name("web_server.py"), site.name, str(site.port)])
