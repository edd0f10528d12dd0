"""The examples on the pages run as they stand, like those of a user who pastes them.

They find the agents of `./scripts/run`, which are registered here in a tenant of the test. Only the ports differ, and
there are fewer sensors.
"""

import io
import os
import re
import signal
import socket
import threading
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import redirect_stdout, suppress
from pathlib import Path

import pytest
from support.program import run
from support.until import until

from rollcall_client import Client
from rollcall_client.testing import FakeCluster

HOME = Path(__file__).parents[1]
PAGES = [HOME / "README.md", *sorted((HOME / "docs").glob("*.md"))]
EXAMPLES = HOME.parents[1] / "examples/python"


def blocks() -> Iterator[tuple[str, str]]:
    for page in PAGES:
        found = re.findall(r"```python\n(.*?)```", page.read_text(), flags=re.DOTALL)
        assert found, f"{page.name} has no example"
        for number, code in enumerate(found, 1):
            yield f"{page.stem}-{number}", code


CODE = dict(blocks())

PRINTED = {
    "README-1": "http://127.0.0.1:",
    "call-1": "the: 2, cat: 1, saw: 1\n",
    "find-1": "translator-1 http://127.0.0.1:1 active {'env': 'demo'}\n",
    "health-1": "",
    "outages-1": "the directory is current\n",
    "pick-1": "http://127.0.0.1:",
    "pick-2": "failed, so the next one is translator-",
    "register-1": " is held\n",
    "register-2": "",
    "register-8": "",
    "report-1": "'load': 0.7",
    "search-1": "translator-1 ('translate',) ",
    "several-1": "20 sensors are registered\n",
    "several-2": "printer-",
    "watch-1": "present translator-2\n",
}
"""What each example prints in the end, for the examples that need nodes."""

ENDLESS = ("README-1", "health-1", "register-1", "several-1", "watch-1")
"""The user ends these by Ctrl-C."""

NEED_NO_NODE = ("settings-1", "settings-2", "testing-1")

RECIPES = (*(name for name in CODE if name.startswith("agents-")), *(f"register-{n}" for n in range(3, 8)))
"""They need frameworks and their servers: see `test_killed_replicas`, `test_stops` and `test_streams_at_a_stop`."""


@pytest.fixture
def demo(endpoints: list[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[Client]:
    """The cluster of `./scripts/run`, which the examples find by themselves."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("ROLLCALL_ENDPOINTS", ",".join(endpoints))
    monkeypatch.setenv("ROLLCALL_TENANT", "pages")
    with Client() as client:
        for n in (1, 2):
            client.register(
                "translator",
                f"http://127.0.0.1:{n}",
                id=f"translator-{n}",
                type="agent",
                version="1.4.2",
                metadata={"env": "demo"},
                capabilities=["translate"],
            )
        yield client


def execute(code: str, is_over: Callable[[str], bool] | None = None) -> str:
    """Runs a program, and returns what it prints. Interrupts it as soon as `is_over` holds for the output so far."""
    output, ended, before = io.StringIO(), threading.Event(), signal.getsignal(signal.SIGTERM)
    in_time: list[bool] = []

    def interrupt() -> None:
        with suppress(AssertionError):
            until("the program is over", lambda: ended.is_set() or (is_over and is_over(output.getvalue())))
            in_time.append(True)
        if not ended.is_set():
            os.kill(os.getpid(), signal.SIGINT)

    user = threading.Thread(target=interrupt)
    if is_over is not None:
        user.start()
    try:
        with redirect_stdout(output):
            exec(compile(code, "main.py", "exec"), {"__name__": "__main__"})
    except KeyboardInterrupt:
        assert in_time, f"the program was not over in time: {output.getvalue()}"
    finally:
        ended.set()
        signal.signal(signal.SIGTERM, before)
        if is_over is not None:
            user.join()
    return output.getvalue()


@pytest.mark.parametrize("name", [name for name in CODE if name not in NEED_NO_NODE + RECIPES])
def test_example_on_a_page_runs_as_it_stands(name: str, demo: Client) -> None:
    if name == "register-2":
        pytest.importorskip("fastapi")
    if name == "find-1" and "ROLLCALL_BIN" not in os.environ:
        pytest.skip("a FakeCluster has no ranges of versions and no selectors")
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = str(free.getsockname()[1])
    code, expected = CODE[name].replace("8080", port).replace("range(500)", "range(20)"), PRINTED[name]

    def is_over(output: str) -> bool:
        if name == "health-1":
            return bool(demo.find(name="translator", limit=3)[2:]) and is_healthy(port)
        return expected in output and (name != "watch-1" or saved_point() != "")

    if name == "call-1":
        settings = {"PORT": "0", "ROLLCALL_TENANT": "pages"}
        with run(EXAMPLES / "plain.py", os.environ["ROLLCALL_ENDPOINTS"].split(","), **settings) as agent:
            agent.wait_for("word-counter is held")
            output = execute(code)
            agent.signal(signal.SIGTERM)
            agent.wait_for("word-counter is closed")
    else:
        output = execute(code, is_over if name in ENDLESS else None)
    assert expected in output
    if name == "several-2":
        demo.deregister(output.strip())
    # Programs deregister their instances when they end.
    assert {service.id for service in demo.find()} == {"translator-1", "translator-2"}


def is_healthy(port: str) -> bool:
    with suppress(OSError), urllib.request.urlopen(f"http://127.0.0.1:{port}/health", timeout=5) as answer:
        return bool(answer.status == 200)
    return False


def saved_point() -> str:
    saved = Path("resume-point")
    return saved.read_text() if saved.exists() else ""


def test_watch_continues_at_the_saved_point(demo: Client) -> None:
    execute(CODE["watch-1"], lambda _output: saved_point() != "")
    with demo.register("translator", "http://127.0.0.1:3", id="translator-3", capabilities=["translate"]):
        before = saved_point()
        output = execute(CODE["watch-1"], lambda _output: saved_point() not in ("", before))
    assert output == "registered translator-3\n"


@pytest.mark.parametrize("name", NEED_NO_NODE)
def test_example_runs_without_nodes(name: str) -> None:
    tests = [f"{function}()" for function in re.findall(r"^def (test_\w+)", CODE[name], flags=re.MULTILINE)]
    with FakeCluster():
        execute("\n".join([CODE[name], *tests]))
