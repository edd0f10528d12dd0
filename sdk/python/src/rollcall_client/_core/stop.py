"""The stages by which an instance leaves without failed calls."""

import math
from enum import IntEnum

MARK = "rollcall-stopping"
"""The key of the metadata by which `degraded` raises no alert. A heartbeat can only empty it, and not remove it."""

PAUSE = 6.5
"""DNS answers are valid for 5 s by default, and nginx keeps them for up to a second more."""

CONFIRMATION_TIMEOUT = 0.25
"""How long a stop waits until a node knows its last stage. Docker kills a program 10 s after SIGTERM."""


class Stage(IntEnum):
    """How far a stop has come."""

    SERVING = 0
    PAUSING = 1
    """Callers prefer other instances, but the program still serves."""
    WITHDRAWN = 2

    def status(self, own: str) -> str:
        """Returns the status to report. A stop brings no calls to an instance that has said that it takes none."""
        if self is Stage.SERVING:
            return own
        return "degraded" if self is Stage.PAUSING and own in ("active", "degraded") else "maintenance"


def checked_pause(pause: float) -> float:
    """Refuses a wrong pause now, and not when the program stops."""
    if not 0 <= pause < math.inf:
        raise ValueError(f"pause must be a number of seconds from 0 up, not {pause!r}")
    return pause
