"""What a recipe goes through while it stays open."""

import signal
import time
import urllib.error
import urllib.request
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

from harness.processes import reserve_port, until
from harness.verdict import Verdict

from agents.stage import Replica, Stage

from .caller import NO_TELEMETRY, Caller, Outcome, Recipe, frameworks
from .replicas import MCP_SERVERS, Server

CALLS = 300


def stays_open(recipe: Recipe, server: Server, stage: Stage, verdict: Verdict) -> None:
    """A deploy, uneven load, a crash, and a time without any replica."""
    old = server.start(stage, 2, is_new=False)
    caller = Caller(stage, recipe)
    # All calls of one session belong to one replica, so there is nothing to spread.
    has_one_session = server.has_sessions and not recipe.is_langchain
    _hold_conversations(caller, server, verdict, "before_deploy")

    replicas = server.start(stage, 2, is_new=True)
    _deploy(caller, old, verdict)
    _hold_conversations(caller, server, verdict, "after_deploy")
    if has_one_session:
        verdict.require("was renewed at" in caller.process.log.read_text(), "the log names no renewal")
    else:
        call_s = _share(caller, replicas, verdict)
        _spare_slow_replica(caller, replicas[0], call_s, stage, verdict)
        replicas += server.start(stage, 1, is_new=True)
        _share(caller, replicas, verdict)

    _kill_during_call(caller, replicas, verdict)
    _hold_conversations(caller, server, verdict, "after_kill")

    for replica in replicas:
        replica.process.kill()
    _fail_at_once(caller, verdict, "all_dead_s")
    until("the instances have expired", lambda: not stage.instances(), deadline_s=60)
    _fail_at_once(caller, verdict, "empty_s")
    server.start(stage, 1, is_new=True)
    _hold_conversations(caller, server, verdict, "after_empty")


def _require_answers(outcomes: list[Outcome], verdict: Verdict, label: str) -> None:
    failures = [outcome.text for outcome in outcomes if outcome.port is None]
    verdict.require(not failures, f"{label}: {len(failures)} of {len(outcomes)} calls failed: {str(failures)[:600]}")


def _hold_conversations(caller: Caller, server: Server, verdict: Verdict, label: str) -> None:
    outcomes = caller.converse(10, turns=3)
    _require_answers(outcomes, verdict, label)
    turns = [outcome.turn for outcome in outcomes]
    verdict.require(
        not server.counts_turns or turns == [1, 2, 3] * 10, f"{label}: the replicas saw the turns {turns}"
    )


def _deploy(caller: Caller, old: list[Replica], verdict: Verdict) -> None:
    """Calls go on while the old replicas stop."""
    for replica in old:
        replica.process.send(signal.SIGTERM)
    outcomes: list[Outcome] = []

    def have_ended() -> bool:
        outcomes.extend(caller.converse(1))
        return all(replica.process.has_ended() for replica in old)

    until("the old replicas have ended", have_ended, deadline_s=60)
    _require_answers(outcomes, verdict, "in_deploy")


def _share(caller: Caller, replicas: list[Replica], verdict: Verdict) -> float:
    """Returns how long a call takes."""
    began = time.monotonic()
    outcomes = caller.converse(CALLS)
    _require_answers(outcomes, verdict, "shares")
    calls = Counter(outcome.port for outcome in outcomes)
    verdict.judge(f"most_of_{len(replicas)}", max(calls.values()), 1.5 * CALLS / len(replicas), str(calls))
    return (time.monotonic() - began) / CALLS


def _spare_slow_replica(caller: Caller, slow: Replica, call_s: float, stage: Stage, verdict: Verdict) -> None:
    """On a busy machine, where each call takes a second, 3 s would not be slow. The recipes time out after 60 s."""
    delay_s = min(max(3, 40 * call_s), 45)
    verdict.figures.append(f"slow_s={delay_s:.0f}")
    switch = stage.write(f"slow-{slow.port}", str(delay_s))
    outcomes = caller.converse(100, at_once=4)
    switch.unlink()
    _require_answers(outcomes, verdict, "concurrent")
    verdict.judge("slow_of_100", sum(outcome.port == slow.port for outcome in outcomes), 9)


def _kill_during_call(caller: Caller, replicas: list[Replica], verdict: Verdict) -> None:
    def running_it() -> list[Replica]:
        return [replica for replica in replicas if "began hang" in replica.process.log.read_text()]

    with ThreadPoolExecutor(1) as pool:
        call = pool.submit(caller.converse, 1, prefix="hang")
        try:
            victim = until("a replica has begun the call", running_it)[0]
            victim.process.kill()
            killed_at = time.monotonic()
            [outcome] = call.result(timeout=30)
        except BaseException:
            # The pool would wait for the call.
            caller.process.kill()
            raise
    verdict.judge("killed_call_s", time.monotonic() - killed_at, 2)
    verdict.require(outcome.port is None, "the call of a killed replica has succeeded")
    verdict.require(running_it() == [victim], "the call was repeated")


def _fail_at_once(caller: Caller, verdict: Verdict, figure: str) -> None:
    began = time.monotonic()
    [outcome] = caller.converse(1)
    verdict.judge(figure, time.monotonic() - began, 2)
    verdict.require(outcome.port is None, "a call without any replica has succeeded")


def starts_first(stage: Stage, verdict: Verdict) -> None:
    """The application starts while no node runs, and before its provider. It needs the cluster for itself."""
    port = reserve_port()
    for node in stage.cluster.nodes:
        node.kill()
    try:
        launch = stage.python("shop.py", stage.block("python-serve-and-call", port), interpreter=frameworks())
        shop = stage.start("shop", launch, NO_TELEMETRY)
        shop.wait_until_listening(port)
        verdict.require(_greeting(port) == "status 500", "without a node, a call does not fail")
        until("the error says what is missing", lambda: "not filled yet" in shop.log.read_text())
    finally:
        stage.cluster.recover()
    stage.wait_until_active(shop, port)
    verdict.require(_greeting(port) == "status 500", "without a provider, a call does not fail")
    MCP_SERVERS["stateless"].start(stage, 1, is_new=True)
    until("the application answers", lambda: "hello at" in _greeting(port))


def _greeting(port: int) -> str:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with opener.open(f"http://127.0.0.1:{port}/greeting", timeout=30) as response:
            return str(response.read().decode())
    except urllib.error.HTTPError as error:
        return f"status {error.code}"
