"""A recipe is opened once, and stays open through deploys, a crash and a time without replicas."""

import signal
import time
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

from harness.processes import until
from harness.verdict import Verdict

from agents.stage import Replica, Stage

from . import replicas
from .callers import Caller, Recipe, Turn
from .replicas import Server, Version

RELEASED = Version("list_users", is_released=True)
CURRENT = Version("list_users")
RENAMED = Version("search_users")

CALLS = 300
FAILURE_S_MAX = 2


class Lifetime:
    """One caller, and the replicas that it should have."""

    def __init__(self, stage: Stage, verdict: Verdict, recipe: Recipe, server: Server, version: Version) -> None:
        self._stage = stage
        self._verdict = verdict
        self._server = server
        self._replicas = replicas.start(stage, server, version, 2)
        self.caller = Caller(stage, recipe)

    def converse(self, when: str) -> None:
        """Ten conversations of three turns must succeed."""
        self._require_success(self.caller.converse(10, turns=3), when)

    def deploy(self, version: Version) -> None:
        """Replaces all replicas, while conversations go on."""
        old = self._replicas
        self._replicas = replicas.start(self._stage, self._server, version, 2)
        for replica in old:
            replica.process.send(signal.SIGTERM)
        turns: list[Turn] = []

        def have_ended() -> bool:
            turns.extend(self.caller.converse(1, turns=3))
            return all(replica.process.has_ended() for replica in old)

        until("the old replicas have ended", have_ended, deadline_s=60)
        self._require_success(turns, f"during the deploy of {version}")
        self._wait_for_directory()
        self.converse(f"after the deploy of {version}")

    def add_replicas(self, count: int) -> None:
        """Returns when the caller knows them."""
        self._replicas += replicas.start(self._stage, self._server, RENAMED, count)
        self._wait_for_directory()

    def judge_shares(self) -> None:
        """No replica may get more than one and a half times its share."""
        turns = self.caller.converse(CALLS)
        self._require_success(turns, "while the shares are counted")
        [(_, most)] = Counter(turn.port for turn in turns).most_common(1)
        self._verdict.judge(f"most_of_{len(self._replicas)}", most, 1.5 * CALLS / len(self._replicas))

    def judge_slow_replica(self) -> None:
        """A replica that needs 3 s must get less than a tenth of concurrent calls."""
        slow = self._replicas[0]
        mark = self._stage.write(f"slow-{slow.port}", "")
        turns = self.caller.converse(CALLS, at_once=4)
        mark.unlink()
        self._require_success(turns, "beside a slow replica")
        self._verdict.judge("to_slow", sum(turn.port == slow.port for turn in turns), CALLS / 10 - 1)

    def kill_during_call(self) -> None:
        """That call must fail at once, and must not run again. All later ones must succeed."""

        def working() -> list[Replica]:
            return [replica for replica in self._replicas if "works on endless" in replica.process.log.read_text()]

        with ThreadPoolExecutor(1) as pool:
            call = pool.submit(self.caller.converse, 1, prefix="endless")
            [victim] = until("a replica works on the call", working, deadline_s=30)
            killed_at = time.monotonic()
            victim.process.kill()
            [turn] = call.result()
            self._verdict.judge("failure_s", time.monotonic() - killed_at, FAILURE_S_MAX, turn.text)
        self._verdict.require(turn.port is None, f"the call has succeeded: {turn.text}")
        self.converse("after the kill")
        self._verdict.require(working() == [victim], "the call was repeated")
        self._replicas.remove(victim)

    def lose_all_replicas(self) -> None:
        """Calls must fail at once, both while the directory still has the dead replicas and when it is empty."""
        for replica in self._replicas:
            replica.process.kill()
        self._replicas = []
        turns = self.caller.converse(3)
        self._wait_for_directory()
        turns += self.caller.converse(3)
        self._verdict.require(not any(turn.port for turn in turns), "a call has succeeded without a replica")
        self._verdict.judge("empty_s", max(turn.duration_s for turn in turns), FAILURE_S_MAX)
        self.add_replicas(2)
        self.converse("after a time without replicas")

    def _wait_for_directory(self) -> None:
        self.caller.wait_until_it_knows([replica.port for replica in self._replicas])

    def _require_success(self, turns: Sequence[Turn], when: str) -> None:
        failures = [turn.text for turn in turns if turn.port is None]
        self._verdict.require(not failures, f"{len(failures)} of {len(turns)} turns failed {when}: {failures[:1]}")


def stays_open(recipe: Recipe, server: Server, stage: Stage, verdict: Verdict, *, has_sessions: bool = False) -> None:
    """The first replicas are the last release's. A session has one replica, so its calls have no shares."""
    lifetime = Lifetime(stage, verdict, recipe, server, RELEASED)
    lifetime.converse("at the start")
    lifetime.deploy(RENAMED)
    if not has_sessions:
        lifetime.judge_shares()
        lifetime.judge_slow_replica()
        lifetime.add_replicas(1)
        lifetime.judge_shares()
    lifetime.kill_during_call()
    lifetime.lose_all_replicas()
    renewals = lifetime.caller.process.log.read_text().count("renewed it")
    # There is one for each deploy, one for the kill, and one after the time without replicas.
    verdict.judge("renewals", renewals, 4 if has_sessions else 0)
    verdict.require(renewals > 0 or not has_sessions, "the directory has logged no renewal")
