"""A replica gets SIGTERM while both official clients use it."""

import signal
import time

from harness.processes import FailedError, Process, until, wait_for
from harness.verdict import Verdict

from agents.stage import Replica, Stage

from .calls import CALLERS, COMPLETED, LEGACY, require_results, results_of, start_callers
from .provider import Provider
from .recipes import ASK_NOW, BEGUN

PAUSE_S = 6.5


def long_call_finishes(provider: Provider, mode: str, stage: Stage, verdict: Verdict, *options: str) -> None:
    """The call or the task takes a minute."""
    replica = provider.start(stage)
    callers = _stop_during_calls(stage, replica, provider, mode, "slow", *options)
    require_results(verdict, callers, "finished" if provider.speaks == "mcp" else COMPLETED)
    _require_clean_end(stage, replica, verdict)


def remedy_works(words: str, provider: Provider, stage: Stage, verdict: Verdict) -> None:
    """For a remedy that the guide gives in these words. The port may close before the call ends."""
    verdict.require(stage.manual.says(words), f"the guide does not say: {words}")
    long_call_finishes(provider, LEGACY, stage, verdict, "list-first")


def long_call_is_cut(provider: Provider, stage: Stage, verdict: Verdict) -> None:
    """The trap that the guide names. If a library no longer has it, the guide needs a change."""
    replica = provider.start(stage)
    callers = _stop_during_calls(stage, replica, provider, LEGACY, "slow")
    until("the replica has ended long before its calls", replica.process.has_ended, deadline_s=30)
    # The clients of MCP wait for their timeout if a stream ends without a result.
    if provider.speaks == "a2a":
        results = results_of(callers)
        verdict.require(COMPLETED not in results.values(), f"the callers got {results}")


def question_is_answered(provider: Provider, mode: str, stage: Stage, verdict: Verdict) -> None:
    """The tool asks its client after the pause, and the answer needs a new request."""
    replica = provider.start(stage)
    callers = _stop_during_calls(stage, replica, provider, mode, "ask" if mode == LEGACY else "ask_by_result")
    wait_for(PAUSE_S + 3)
    stage.write(ASK_NOW, "")
    require_results(verdict, callers, "finished")
    _require_clean_end(stage, replica, verdict)


def busy_session_ends(provider: Provider, stage: Stage, verdict: Verdict) -> None:
    """A client calls in a loop, and each call asks it back after 5 s. Each call that begins must finish."""
    replica = provider.start(stage)
    code = (CALLERS / "keep-busy.mjs").read_text()
    caller = stage.start("caller", stage.node("caller.mjs", code, replica.instance["url"]))
    _wait_for_output(replica.process, BEGUN, 1, [caller])
    wait_for(1)
    replica.process.send(signal.SIGTERM)
    _require_clean_end(stage, replica, verdict)
    output = caller.log.read_text()
    begun = replica.process.log.read_text().count(BEGUN)
    verdict.require(output.count("answer: finished") == begun, f"{begun} calls began, and the caller got: {output}")
    verdict.require("Session not found" in output, f"the caller did not learn that its session has ended: {output}")


def idle_stream_holds_nothing_up(provider: Provider, mode: str, stage: Stage, verdict: Verdict) -> None:
    """The stream is a session's GET, or in MCP 2026-07-28 a subscription."""
    replica = provider.start(stage)
    callers = start_callers(stage, "mcp", replica.instance["url"], mode)
    for caller in callers:
        _wait_for_output(caller, "the client is idle", 1, callers)
    wait_for(1)
    pause_end = time.monotonic() + PAUSE_S
    replica.process.send(signal.SIGTERM)
    until("the replica has ended", replica.process.has_ended, deadline_s=30)
    after_pause_s = time.monotonic() - pause_end
    verdict.judge("after_pause_s", after_pause_s, 2)
    verdict.require(after_pause_s >= 0, "the replica skipped its pause")
    verdict.require("Traceback" not in replica.process.log.read_text(), "the replica's log has a traceback")
    _require_clean_end(stage, replica, verdict)


def _stop_during_calls(stage: Stage, replica: Replica, provider: Provider, *mcp_arguments: str) -> list[Process]:
    if provider.speaks == "mcp":
        callers = start_callers(stage, "mcp", replica.instance["url"], *mcp_arguments)
    else:
        callers = start_callers(stage, "a2a", f"http://127.0.0.1:{replica.port}")
    _wait_for_output(replica.process, BEGUN, len(callers), callers)
    wait_for(1)
    replica.process.send(signal.SIGTERM)
    return callers


def _wait_for_output(process: Process, words: str, times: int, callers: list[Process]) -> None:
    def has_output() -> bool:
        if ended := [caller.log for caller in callers if caller.has_ended()]:
            raise FailedError(f"a caller ended before the stop; see {ended[0]}")
        return process.log.read_text().count(words) >= times

    until(f"{process.log.stem} says `{words}`", has_output)


def _require_clean_end(stage: Stage, replica: Replica, verdict: Verdict) -> None:
    until("the replica has ended", replica.process.has_ended, deadline_s=30)
    verdict.require(not stage.instances(), "the instance is still registered")
