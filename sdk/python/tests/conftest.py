"""The clusters that the tests use.

A test with the fixture `cluster` runs twice: with `FakeCluster`, and with three real nodes. So both behave alike. The
real ones need `ROLLCALL_BIN`, the path of the program `rollcall`; without it, their tests are skipped.
"""

import os
import secrets
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from support.nodes import Nodes, three_nodes
from support.served import served
from support.stub import Reaction, Received, Start, Stub

from rollcall_client import AsyncClient, Client
from rollcall_client.testing import FakeCluster

FAKE = ["http://fake.example:7900"]


class Cluster:
    """Each test has a tenant of its own."""

    def __init__(self, endpoints: list[str], block: ExitStack) -> None:
        self.endpoints = endpoints
        self.tenant = f"t-{secrets.token_hex(4)}"
        self._block = block

    def client(self, **settings: Any) -> Client:
        """Closes it after the test."""
        return self._block.enter_context(self.unclosed(**settings))

    def unclosed(self, **settings: Any) -> Client:
        settings.setdefault("tenant", self.tenant)
        return Client(self.endpoints, **settings)

    def async_client(self, **settings: Any) -> AsyncClient:
        settings.setdefault("tenant", self.tenant)
        return AsyncClient(self.endpoints, **settings)


def _record_skip(report: pytest.TestReport | pytest.CollectReport) -> None:
    """Adds a line to the list that `scripts/test` prints at its end."""
    if report.skipped and isinstance(report.longrepr, tuple) and "GATE_SKIPS" in os.environ:
        why = " ".join(report.longrepr[2].removeprefix("Skipped: ").split())
        with Path(os.environ["GATE_SKIPS"]).open("a", encoding="utf-8") as skips:
            skips.write(f"tool\tpytest {report.nodeid}\tthe whole test\t{why}\n")


pytest_collectreport = pytest_runtest_logreport = _record_skip


@pytest.fixture(autouse=True)
def _clean_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in os.environ:
        if name.startswith("ROLLCALL_") and name != "ROLLCALL_BIN":
            monkeypatch.delenv(name)
    # Tests put a faulty node first, or expect one client to see another's write at once. The scenarios in
    # `tests/contract` of the repository test how a client chooses its node.
    monkeypatch.setenv("ROLLCALL_FIXED_ENDPOINTS", "true")


@pytest.fixture(scope="session")
def nodes() -> Iterator[Nodes]:
    if "ROLLCALL_BIN" not in os.environ:
        pytest.skip("ROLLCALL_BIN does not name the program `rollcall`")
    with three_nodes() as started:
        yield started


@pytest.fixture
def fake() -> Iterator[FakeCluster]:
    with FakeCluster() as cluster:
        yield cluster


@pytest.fixture(params=["fake", "nodes"])
def cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    found = request.getfixturevalue(request.param)
    with ExitStack() as block:
        yield Cluster(found.endpoints if isinstance(found, Nodes) else FAKE, block)


@pytest.fixture
def faked(fake: FakeCluster) -> Iterator[Cluster]:
    """The side of the clients, for tests that change `fake` itself."""
    with ExitStack() as block:
        yield Cluster(FAKE, block)


@pytest.fixture
def real(nodes: Nodes) -> Iterator[Cluster]:
    with ExitStack() as block:
        yield Cluster(nodes.endpoints, block)


@pytest.fixture
def endpoints(request: pytest.FixtureRequest) -> Iterator[list[str]]:
    """A cluster that other processes can use."""
    if "ROLLCALL_BIN" in os.environ:
        nodes: Nodes = request.getfixturevalue("nodes")
        yield nodes.endpoints
    else:
        with served(FakeCluster(), 2) as found:
            yield found


@pytest.fixture
def stub() -> Iterator[Start]:
    """Starts stub nodes, and ends them after the test."""
    started: list[Stub] = []

    def start(react: Callable[[Received, int], Reaction]) -> Stub:
        started.append(Stub(react))
        return started[-1]

    yield start
    for node in started:
        node.close()
