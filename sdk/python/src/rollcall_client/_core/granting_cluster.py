"""Lets only the cluster that granted a lease renew or end it (rule 11).

Each cluster numbers its leases itself. If operators restore the registry or move the tenant, the endpoints lead to
another cluster, where the same lease can belong to another instance. So each request about a lease names the cluster
that granted it, and nodes of other clusters refuse the request.
"""

HEADER = "rollcall-cluster"
"""In an answer, the cluster of the node. In a request, the only one that may answer."""


class GrantingCluster:
    """The cluster that granted a lease, once it is known."""

    def __init__(self) -> None:
        self.name: str | None = None

    def learn(self, name: str | None) -> None:
        """Takes the name from the answer to an accepted request. The first one counts."""
        self.name = self.name or name
