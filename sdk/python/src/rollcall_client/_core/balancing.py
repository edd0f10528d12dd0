"""The default choice for calls, which spreads the work and not only the requests. See rule 14."""

import random
from collections import Counter
from collections.abc import Sequence
from weakref import WeakKeyDictionary

from ..service import Service
from . import fork
from .recent import Recent


class Balancer:
    """Belongs to one directory. Any thread may use it."""

    def __init__(self) -> None:
        # A call that the program has dropped leaves by itself. A forked child has none of its parent's calls.
        self._unanswered = fork.PerProcess[WeakKeyDictionary[object, str]](WeakKeyDictionary)
        self._has_erred: Recent[bool] = Recent()
        """The instances whose last answer was an error."""
        self._round_size = 0
        self._turns_left = 0
        self._round_start = 0

    def begin(self, call: object, service: Service) -> None:
        """Counts a call as unanswered."""
        with fork.lock:
            self._unanswered.get()[call] = service.id

    def end(self, call: object) -> None:
        """Counts it no longer. Does nothing the second time."""
        with fork.lock:
            self._unanswered.get().pop(call, None)

    def note_answer(self, service: Service, is_error: bool) -> None:
        """An instance that fails at once has the fewest unanswered calls, and must not get those of the others."""
        if is_error:
            self._has_erred.put(service.id, True)
        else:
            self._has_erred.forget(service.id)

    def choose(self, services: Sequence[Service]) -> Service:
        """Returns one of the instances. There must be at least one."""
        with fork.lock:
            if self._turns_left == 0 or self._round_size != len(services):
                self._round_size = self._turns_left = len(services)
                self._round_start = random.randrange(len(services))
            self._turns_left -= 1
            in_turn = services[self._round_start - self._turns_left]
            unanswered = Counter(self._unanswered.get().values())
        if unanswered[in_turn.id] == 0:
            return in_turn
        services = [service for service in services if service is in_turn or not self._has_erred.get(service.id)]
        fewest = min(unanswered[service.id] for service in services)
        if unanswered[in_turn.id] == fewest:
            return in_turn
        return random.choice([service for service in services if unanswered[service.id] == fewest])
