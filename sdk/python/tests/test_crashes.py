"""A program that fails says so before it deregisters, and one that stops does not."""

import asyncio
import sys
from contextlib import suppress

import pytest
from conftest import Cluster
from support.program import run_command
from support.until import until

from rollcall_client import Client

URL = "http://127.0.0.1:1"
MARK = "rollcall-crashed"


def ends(client: Client) -> list[tuple[str, str | None]]:
    changes = client.request("GET", "/api/changes")["changes"]
    gone = [change["service"] for change in changes if change["update_type"] == "deregistered"]
    return [(instance["status"], instance["metadata"].get(MARK)) for instance in gone]


@pytest.mark.parametrize(
    ("error", "reason"),
    [
        (ValueError("s3cret"), "ValueError"),
        (ExceptionGroup("s3cret", [KeyError()]), "KeyError"),
        (SystemExit(3), "exit code 3"),
        (SystemExit("s3cret"), "exit code 1"),
        *((SystemExit(code), None) for code in (None, 0, 143)),
        *((kind(), None) for kind in (KeyboardInterrupt, asyncio.CancelledError, GeneratorExit)),
    ],
)
def test_history_shows_what_left_the_block(real: Cluster, error: BaseException, reason: str | None) -> None:
    client = real.client()
    with pytest.raises(type(error)), client.register("web", URL):
        raise error
    assert ends(client) == [("error" if reason else "active", reason)]


def test_crash_is_reported_by_every_kind_of_block(cluster: Cluster) -> None:
    async def fail() -> None:
        async with cluster.async_client() as client, client.register("web", URL):
            await client.register("web", URL)
            await client.register("web", URL)
            raise KeyError

    observer = cluster.client()
    observer.register("observer", URL)
    with observer.watch() as changes:
        next(changes)
        with suppress(KeyError):
            asyncio.run(fail())
        with suppress(KeyError), cluster.unclosed() as client:
            client.register("web", URL)
            raise KeyError
        gone = (change.service for change in changes if change.kind == "deregistered")
        assert [next(gone).metadata.get(MARK) for _ in range(4)] == ["KeyError"] * 4


@pytest.mark.parametrize(
    ("code", "reason"),
    [
        ("1 / 0", "ZeroDivisionError"),
        ("me.stop(0); 1 / 0", None),
        ("try: raise KeyboardInterrupt\nfinally: 1 / 0", None),
        ("import code; code.InteractiveInterpreter().runsource('1 / 0')", None),
    ],
)
def test_uncaught_exception_is_a_crash_unless_a_stop_began(real: Cluster, code: str, reason: str | None) -> None:
    script = f"from rollcall_client import Client\nme = Client().register('web', '{URL}')\n{code}"
    with run_command([sys.executable, "-c", script], real.endpoints, {"ROLLCALL_TENANT": real.tenant}) as program:
        program.finish()
    assert [mark for _, mark in ends(real.client())] == [reason]


@pytest.mark.parametrize("metadata", [{}, {MARK: "KeyError"}])
def test_restart_inherits_no_crash(cluster: Cluster, metadata: dict[str, str]) -> None:
    client = cluster.client()
    client.register_once("web", URL, id="web-1")
    client.request("POST", "/api/services/web-1/heartbeat", json={"status": "error", "metadata": metadata})
    client.register("web", URL, id="web-1")
    until("it is active", lambda: client.get("web-1").status == "active")
    assert not client.get("web-1").metadata.get(MARK)
