"""The programs in `examples/python` and `bench` run."""

import re
import signal
import socket
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import httpx2
import pytest
from support.nodes import Nodes
from support.program import run
from support.until import until

from rollcall_client import Client
from rollcall_client.testing import FakeCluster

EXAMPLES = Path(__file__).parents[3] / "examples/python"


@pytest.fixture
def client(endpoints: list[str]) -> Iterator[Client]:
    with Client(endpoints) as found:
        yield found


@pytest.fixture
def port() -> Iterator[int]:
    """A port at which a program can listen. Linux gives it to no other socket meanwhile."""
    with socket.socket() as reserved:
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        number = reserved.getsockname()[1]
        if sys.platform != "linux":
            # Other systems would refuse the port to the program too.
            reserved.close()
        yield number


def test_tool_finds_the_agent_and_calls_it(endpoints: list[str], client: Client, port: int) -> None:
    for needed in ("fastapi", "uvicorn", "langchain_core"):
        pytest.importorskip(needed)
    with run(EXAMPLES / "agent.py", endpoints, PORT=str(port)) as agent:
        agent.wait_for("word-counter is held")
        with run(EXAMPLES / "tool.py", endpoints) as tool:
            status, output = tool.finish()
        assert (status, output) == (0, "capabilities: ['count-words']\nanswer: the: 3, cat: 1, saw: 1\n")
        agent.signal(signal.SIGTERM)
        agent.wait_for("word-counter is closed")
    assert client.find(name="word-counter", consistency="linearizable") == []


def test_plain_agent_counts_words(endpoints: list[str], client: Client) -> None:
    with run(EXAMPLES / "plain.py", endpoints, PORT="0") as agent:
        agent.wait_for("word-counter is held")
        [url] = [found.url for found in client.find(capabilities="count-words", consistency="linearizable")]
        assert client.pick(capabilities="count-words").url == url
        assert httpx2.post(f"{url}/tasks", json={"text": "the cat saw the dog"}).json() == "the: 2, cat: 1, saw: 1"
        assert httpx2.post(f"{url}/tasks", json=["the cat"]).status_code == 400
        agent.signal(signal.SIGTERM)
        agent.wait_for("word-counter is closed")
    assert client.find(name="word-counter", consistency="linearizable") == []


def test_plain_a2a_agent_is_found_by_what_it_can_do(nodes: Nodes) -> None:
    question = {"query": {"text": "on which weekday is a date?"}, "pageSize": 1}
    message = {"messageId": "1", "role": "ROLE_USER", "parts": [{"text": "2026-12-24"}]}
    call = {"jsonrpc": "2.0", "id": 1, "method": "SendMessage", "params": {"message": message}}
    with (
        Client(nodes.endpoints) as client,
        run(EXAMPLES.parent / "a2a/plain.py", nodes.endpoints, *nodes.endpoints) as agent,
    ):
        agent.wait_for("registered")
        found = until("it is found", lambda: client.request("POST", "/ard/search", json=question)["results"])
        card = client.request("GET", urlsplit(found[0]["url"]).path)
        answer = httpx2.post(card["supportedInterfaces"][0]["url"], json=call).json()
        assert answer["result"]["message"]["parts"] == [{"text": "Thursday"}]
        agent.signal(signal.SIGTERM)
        agent.wait_for("deregistered")


def test_pool_survives_the_death_of_a_worker(endpoints: list[str], client: Client) -> None:
    with run(EXAMPLES / "pool.py", endpoints) as pool:
        status, output = pool.finish()
    assert status == 0, output
    factors = re.findall(r"the largest prime factor of (\d+) is (\d+)", output)
    assert len(factors) == 12
    assert factors[0] == ("1001", "13")


def test_cost_of_many_instances_is_measured(endpoints: list[str]) -> None:
    program = Path(__file__).parents[1] / "bench/keep_alive.py"
    with run(program, endpoints, "--instances", "20", "--ttl", "3", "--intervals", "2") as measured:
        status, output = measured.finish()
    assert status == 0, output
    requests = re.search(r"^([\d.]+) requests for each heartbeat interval of 1 s$", output, re.MULTILINE)
    assert requests is not None, output
    # It would be 20 if each instance sent its own.
    assert 0 < float(requests[1]) < 5, output
    assert re.search(r"^[\d.]+% of a core$", output, re.MULTILINE)


def test_web_application_is_tested_without_a_cluster() -> None:
    """The application of docs/register.md, tested as on docs/testing.md."""
    pytest.importorskip("fastapi")
    testclient = pytest.importorskip("fastapi.testclient")
    page = (Path(__file__).parents[1] / "docs/register.md").read_text()
    program: dict[str, Any] = {}
    exec(page.split("```python\n")[2].split("```")[0], program)
    with FakeCluster() as cluster:
        with testclient.TestClient(program["app"]):
            assert [service.name for service in cluster.services] == ["translator"]
        assert cluster.services == ()
