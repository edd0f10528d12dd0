"""HAProxy with a file of cluster/proxy, in which only the addresses change."""

import re
from pathlib import Path

from .cluster import Cluster
from .manual import Manual
from .processes import Launch, Process, reserve_port

PROXY_PORTS = {"consul.cfg": 8500, "haproxy.cfg": 7980, "xds.cfg": 7990}
"""Where each file listens as it is shipped."""

_NODE_PORTS = [7900, 7910, 7920]


class Proxy:
    """Runs as docs/operate/proxies.md says: a secure cluster needs only ROLLCALL_CA and ROLLCALL_TOKEN."""

    def __init__(self, file_name: str, manual: Manual, cluster: Cluster, token: str, log: Path) -> None:
        self.port = reserve_port()
        ports = {shipped: node.port for shipped, node in zip(_NODE_PORTS, cluster.nodes, strict=True)}
        ports[PROXY_PORTS[file_name]] = self.port

        def own_address(shipped: re.Match[str]) -> str:
            # Any other server, such as the old Consul, gets a port at which nothing listens.
            return f"127.0.0.1:{ports.get(int(shipped[1])) or reserve_port()}"

        configuration = log.with_suffix(".cfg")
        configuration.write_text(re.sub(r"127\.0\.0\.1:(\d+)", own_address, manual.proxy_file(file_name)))
        launch = Launch(["haproxy", "-db", "-n", "500", "-f", configuration], cluster.variables(token))
        self.process = Process(launch, log)
        self.process.wait_until_listening(self.port)
