"""A client finds its own writes at any node (rule 9).

Each answer to a write names a revision and its epoch. The client sends both with its next reads, so that a node which
has not applied the write yet waits for it. If the registry was restored since, the node says so at once.
"""

from dataclasses import dataclass

import httpx2

from ..arguments import Params

REVISION_NOT_REACHED = "revision_not_reached"

REVISION_WAIT = 1.0
"""If no node reaches the revision in this time, the registry was restored from a backup."""


@dataclass(frozen=True)
class OwnWrite:
    """What the next reads must include."""

    revision: int
    epoch: str

    @property
    def params(self) -> Params:
        """The parameters of a read."""
        return (("min_revision", str(self.revision)), ("epoch", self.epoch))


class OwnWrites:
    """Remembers the last write."""

    def __init__(self) -> None:
        self.last: OwnWrite | None = None

    def note(self, answer: httpx2.Response, is_write: bool) -> None:
        """Remembers the write of an answer, if it is one, and notices a restore by any answer."""
        revision, epoch = answer.headers.get("rollcall-revision", ""), answer.headers.get("rollcall-epoch")
        if epoch is None:
            return
        if self.last is not None and self.last.epoch != epoch:
            self.last = None
        if is_write and revision.isdecimal():
            self.last = OwnWrite(max(self.last.revision if self.last else 0, int(revision)), epoch)

    def forget(self, write: OwnWrite) -> None:
        """The registry no longer has this write."""
        if self.last == write:
            self.last = None
