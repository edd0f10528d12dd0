"""A client finds its own writes at any node (rule 9).

Each answer to a write names a revision and its epoch. The client sends both with its next reads, so that a node which
has not applied the write yet waits for it. If the registry was restored since, the node says so at once. Nodes of
older versions name no epoch, and refuse one. They wait for the revision instead, at most `REVISION_WAIT`.
"""

from dataclasses import dataclass, replace

import httpx2

from ..arguments import Params
from .answers import Refusal

REVISION_NOT_REACHED = "revision_not_reached"

REVISION_WAIT = 1.0
"""If no node reaches the revision in this time, the registry was restored from a backup."""


@dataclass(frozen=True)
class OwnWrite:
    """What the next reads must include."""

    revision: int
    epoch: str | None

    @property
    def params(self) -> Params:
        """The parameters of a read."""
        epoch = () if self.epoch is None else (("epoch", self.epoch),)
        return (("min_revision", str(self.revision)), *epoch)


class OwnWrites:
    """Remembers the last write."""

    def __init__(self) -> None:
        self.last: OwnWrite | None = None

    def note(self, answer: httpx2.Response, is_write: bool) -> None:
        """Remembers the write of an answer, if it is one, and notices a restore by any answer."""
        revision, epoch = answer.headers.get("rollcall-revision", ""), answer.headers.get("rollcall-epoch")
        known = self.last
        if known is not None and None not in (epoch, known.epoch) and epoch != known.epoch:
            known = None
        if is_write and revision.isdecimal():
            known = known or OwnWrite(0, epoch)
            known = OwnWrite(max(known.revision, int(revision)), epoch or known.epoch)
        self.last = known

    def forget(self, write: OwnWrite) -> None:
        """The registry no longer has this write."""
        if self.last == write:
            self.last = None

    def after_refusal(self, write: OwnWrite, refusal: Refusal) -> OwnWrite | None:
        """What to send instead to a node that refused a read with this write. The same if it had other reasons."""
        if refusal.code == "revision_compacted":
            self.forget(write)
            return None
        if "epoch" in refusal.faults:
            # A node of an older version.
            return replace(write, epoch=None)
        return write
