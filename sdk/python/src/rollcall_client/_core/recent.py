"""A table that cannot grow without bound."""

from collections import OrderedDict

from . import fork

ENTRIES_MAX = 10_000
"""More sessions than a process has connections for, in a few megabytes."""


class Recent[T]:
    """Forgets the entry that was not used for the longest time. Any thread may use it."""

    def __init__(self) -> None:
        self._entries: OrderedDict[str, T] = OrderedDict()

    def get(self, key: str) -> T | None:
        """Returns an entry, which counts as a use."""
        with fork.lock:
            if key in self._entries:
                self._entries.move_to_end(key)
            return self._entries.get(key)

    def put(self, key: str, value: T) -> None:
        """Adds or replaces an entry."""
        with fork.lock:
            self._entries[key] = value
            self._entries.move_to_end(key)
            if len(self._entries) > ENTRIES_MAX:
                self._entries.popitem(last=False)

    def forget(self, key: str) -> None:
        """Removes an entry, if it exists."""
        with fork.lock:
            self._entries.pop(key, None)
