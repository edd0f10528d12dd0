"""What to send, whichever endpoint gets it."""

import math
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from urllib.parse import parse_qsl

from .._version import __version__
from ..arguments import Params
from .granting_cluster import GrantingCluster
from .turns import Lane

ABOUT_ONE_NODE = re.compile(
    r"(/ns/[^/]+)?/(api/cluster/(status|connections|digest|backup)|metrics|livez|readyz|healthz?)(\?|$)"
)
"""At another node, these paths would answer another question."""

FOR_GIVEN_NODE = re.compile(r"/(api/cluster/digest|metrics|livez|readyz|healthz?)(\?|$)")
"""The answers to these do not say which node they are about."""

HEDGED = re.compile(r"(/ns/[^/]+)?/api/")
"""The routes of other protocols have long polls that the client does not recognise."""

USER_AGENT = f"rollcall-client-python/{__version__}"


@dataclass(frozen=True)
class Request:
    """What to send. It does not depend on the node."""

    method: str
    path: str
    """Percent-encoded."""
    params: Params = ()
    body: bytes | None = None
    headers: Mapping[str, str] = field(default_factory=dict[str, str])
    can_repeat: bool = False
    """Whether the client may send it again after a node may have received it."""
    only_renews: bool = False
    """Whether it renews leases and changes nothing else."""
    after_own_writes: bool = False
    """Whether the answer must include what this client wrote last."""
    is_stream: bool = False
    lane: Lane = "calls"
    cluster: GrantingCluster | None = None
    """The only cluster that may answer. If it is not known yet, the first that accepts the request. None for any."""
    node_timeout: float = math.inf
    """How long a node may wait, if that is less than the client does."""
    members: tuple[str, ...] | None = None
    """A node answers with a JSON object that has these. None if it may answer anything."""
    resumes_in: str | None = None
    """The cluster that its resume point is from."""

    @property
    def is_read(self) -> bool:
        """Whether it changes nothing."""
        return self.method in ("GET", "HEAD")

    @property
    def is_lookup(self) -> bool:
        """Whether it reads the registry, which every node can show."""
        return self.is_read and not ABOUT_ONE_NODE.match(self.path)

    @property
    def is_hedged(self) -> bool:
        """Whether it goes to the next endpoint long before the last one has used its share."""
        return self.is_lookup and not self.is_stream and HEDGED.match(self.path) is not None and not self._is_poll

    @property
    def is_for_given_node(self) -> bool:
        """Whether the program asks about a node that it has named."""
        return self is not PROBE and FOR_GIVEN_NODE.match(self.path) is not None

    @property
    def wait(self) -> float:
        """How long a long poll asks the node to hold it, in seconds."""
        wait_ms = self._query.get("wait_ms", "")
        return int(wait_ms) / 1000 if wait_ms.isdecimal() else 0.0

    @property
    def awaits_revision(self) -> bool:
        """Whether a node that is behind lets it wait."""
        names = ("min_revision", "after_revision", "cursor")
        return "Last-Event-ID" in self.headers or any(name in names for name, _ in self.params)

    @property
    def _is_poll(self) -> bool:
        return "after_revision" in self._query or "wait_ms" in self._query

    @property
    def _query(self) -> dict[str, str]:
        return dict((*parse_qsl(self.path.partition("?")[2]), *self.params))


PROBE = Request("GET", "/readyz", can_repeat=True, members=("ready",))
