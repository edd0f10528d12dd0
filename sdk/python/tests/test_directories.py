"""Instances in memory."""

import asyncio
import socket
import urllib.error
import urllib.request
from collections import Counter
from contextlib import suppress
from typing import Any

import httpx2
import pytest
import requests
from conftest import Cluster
from support.stub import Start, closed_endpoint
from support.until import until

from rollcall_client import DeadlineError, InvalidRequestError, NobodyFitsError, Service, UnavailableError
from rollcall_client.testing import FakeCluster

URL = "http://10.0.0.7:8080"


def test_directory_is_complete_and_follows_changes(cluster: Cluster) -> None:
    client = cluster.client()
    client.register_once("web", URL, id="web-1")
    with client.directory(name="web") as directory:
        assert [service.id for service in directory.services] == ["web-1"]
        client.register_once("web", URL, id="web-0")
        until("it follows", lambda: [service.id for service in directory.services] == ["web-0", "web-1"])
        client.deregister("web-1")
        until("it follows", lambda: directory.get("web-1") is None)
        assert directory.pick().id == "web-0"
        assert directory.error is None


def test_pick_prefers_active_instances(cluster: Cluster) -> None:
    client = cluster.client()
    with client.register("web", URL, id="a") as a, client.register("web", URL, id="b") as b:
        b.report(status="degraded")
        with client.directory() as directory, client.directory(status=["active", "degraded"]) as all_of_them:
            assert {directory.pick().id for _ in range(4)} == {"a"}
            assert {all_of_them.pick().id for _ in range(4)} == {"a", "b"}
            a.report(status="maintenance")
            until("only one is left", lambda: {directory.pick().id for _ in range(4)} == {"b"})
            b.report(status="error")
            until("it knows", lambda: directory.services[1].status == "error")
            with pytest.raises(NobodyFitsError, match="none of the 2 matching instances"):
                directory.pick()


def test_strategies_of_pick(faked: Cluster) -> None:
    client = faked.client()
    for id, weight in (("a", 0), ("b", 1), ("c", 3)):
        client.register_once("web", URL, id=id, weight=weight)
    with client.directory() as directory:
        in_turn = [directory.pick("round_robin").id for _ in range(6)]
        assert in_turn == in_turn[:2] * 3
        assert set(in_turn) == {"b", "c"}
        drawn = Counter(directory.pick("weighted").id for _ in range(4000))
        # 1,000 are expected, and one standard deviation is 27.
        assert set(drawn) == {"b", "c"}
        assert 800 < drawn["b"] < 1200


def test_directories_and_nodes_agree_on_usable_addresses(cluster: Cluster) -> None:
    unusable = "0.0.0.0:80 0 [::] [::ffff:0.0.0.0] 127.0.0.1:0 224.0.0.1 255.255.255.255 a..example -a ${HOST}"
    usable = "127.1 [::1]:80 shop_web_1 Box.example. bücher.example user@a"
    cases = {f"http://{host}": host in usable.split() for host in f"{unusable} {usable}".split()}
    client = cluster.client()
    client.register_once("web", URL, status="degraded", ttl=600)
    for url, is_usable in (cases | {"grpc://127.0.0.300:1": False, "grpc://a": True}).items():
        odd = client.register_once("web", url, id="odd", tags="odd")
        with client.directory() as directory:
            assert {directory.pick().url, client.pick().url} == {odd.url if is_usable else URL}, url
        assert client.pick(tags="odd").id == "odd", "there is no other"


def test_least_loaded_instances_are_picked_in_turn(faked: Cluster) -> None:
    client = faked.client()

    def picked(**loads: object) -> str:
        for id, load in loads.items():
            client.register_once("web", URL, id=id, metadata={} if load is None else {"load": load})
        with client.directory() as directory:
            return "".join(sorted({directory.pick("least_loaded").id for _ in range(4)}))

    assert picked(a=None, b=None, c=0.9) == "ab"
    assert picked(c="0.2") == "c"
    assert picked(a=0.2, b="nonsense", c=-1) == "a"
    client.register_once("web", URL, id="a", metadata={"load": 0.1}, weight=0)
    assert picked(b=7) == "c"


def test_pick_skips_failed_instances_while_there_are_others(faked: Cluster) -> None:
    client = faked.client()
    for id in ("a", "b"):
        client.register_once("web", URL, id=id)
    with client.directory() as directory:
        a, b = directory.services
        directory.report_failure(a)
        assert {directory.pick().id for _ in range(4)} == {"b"}
        directory.report_failure(b)
        assert {directory.pick().id for _ in range(4)} == {"a"}, "its failure is older"
        directory.report_success(b)
        assert {directory.pick().id for _ in range(4)} == {"b"}
        client.register_once("web", "http://b", id="a")
        until("the new registration counts", lambda: {directory.pick().id for _ in range(4)} == {"a", "b"})


def test_directory_keeps_its_data_during_an_outage(fake: FakeCluster, faked: Cluster) -> None:
    client = faked.client()
    client.register_once("web", URL)
    with client.directory() as directory:
        with fake.outage():
            until("it knows", lambda: isinstance(directory.error, UnavailableError))
            assert directory.pick().name == "web"
        until("it follows again", lambda: directory.error is None)


def test_directory_does_not_open_without_a_node(fake: FakeCluster, faked: Cluster) -> None:
    with fake.outage(), pytest.raises(UnavailableError, match="the FakeCluster is down"):
        faked.client(timeout=2).directory()
    with pytest.raises(InvalidRequestError):
        faked.client().directory(status="nonsense")


def get_by_httpx2(url: str) -> str:
    return httpx2.get(url, trust_env=False).text


def get_by_urllib(url: str) -> str:
    with urllib.request.urlopen(url) as answer:
        return str(answer.read().decode())


def get_by_socket(url: str) -> str:
    host, port = url.removeprefix("http://").split(":")
    socket.create_connection((host, int(port))).close()
    return "ok"


def get_by_asyncio(url: str) -> str:
    asyncio.run(asyncio.open_connection(*url.removeprefix("http://").split(":")))
    return "ok"


@pytest.mark.parametrize("get", [get_by_httpx2, get_by_urllib, get_by_socket])
def test_call_tries_another_instance_if_it_did_not_reach_the_first(faked: Cluster, get: object) -> None:
    client = faked.client()
    client.register_once("web", closed_endpoint(), id="a")
    client.register_once("web", closed_endpoint(), id="b")
    with socket.create_server(("127.0.0.1", 0)) as listener, client.directory() as directory:
        with pytest.raises((httpx2.ConnectError, urllib.error.URLError, ConnectionRefusedError)):
            directory.call(lambda web: get(web.url))  # type: ignore[operator]
        client.register_once("web", f"http://127.0.0.1:{listener.getsockname()[1]}", id="c")
        until("it is known", lambda: directory.get("c"))
        asked: list[str] = []

        def reach(web: Service) -> str:
            asked.append(web.id)
            return get(web.url) if web.id != "c" else "reached"  # type: ignore[operator]

        assert directory.call(reach) == "reached"
        asked.clear()
        assert directory.call(reach) == "reached"
        assert asked == ["c"], "the others have failed"


@pytest.mark.parametrize("get", [get_by_urllib, get_by_socket, get_by_asyncio])
def test_call_tries_another_instance_if_there_is_no_connection_in_time(
    faked: Cluster, monkeypatch: pytest.MonkeyPatch, get: object
) -> None:
    def connect(_socket: socket.socket, _address: object) -> None:
        raise TimeoutError("timed out")

    client, asked = faked.client(), set[str]()
    for id in ("a", "b"):
        client.register_once("web", "http://127.0.0.1:9", id=id)

    def call(web: Service) -> None:
        asked.add(web.id)
        get(web.url)  # type: ignore[operator]

    monkeypatch.setattr(socket.socket, "connect", connect)
    with client.directory() as directory, pytest.raises(OSError, match="timed out"):
        directory.call(call)
    assert asked == {"a", "b"}


def test_call_is_not_repeated_if_it_may_have_arrived(faked: Cluster) -> None:
    client, asked = faked.client(), list[str]()
    for id in ("a", "b"):
        client.register_once("web", URL, id=id)

    def fail(error: Exception) -> object:
        def call(web: Service) -> None:
            asked.append(web.id)
            try:
                raise ConnectionRefusedError
            except ConnectionRefusedError:
                # The refused connection belongs to something else.
                raise error  # noqa: B904

        return call

    with client.directory() as directory:
        for error in (httpx2.ReadTimeout("late"), ConnectionResetError("reset"), ZeroDivisionError("bug")):
            asked.clear()
            with pytest.raises(type(error)):
                directory.call(fail(error))  # type: ignore[arg-type]
            assert len(asked) == 1
        asked.clear()
        with pytest.raises(httpx2.ReadTimeout):
            directory.call(fail(httpx2.ReadTimeout("late")), retry_on=httpx2.ReadTimeout)  # type: ignore[arg-type]
        assert sorted(asked) == ["a", "b"]
        with pytest.raises(ValueError, match="attempts"):
            directory.call(str, attempts=0)


def test_async_directory(cluster: Cluster) -> None:
    async def program() -> str:
        async with cluster.async_client() as client:
            await client.register_once("web", URL, id="b")
            await client.register_once("web", closed_endpoint(), id="a")

            async def name(web: Service) -> str:
                if web.id == "a":
                    await asyncio.open_connection(*web.url.removeprefix("http://").split(":"))
                return web.id

            async with client.directory() as directory:
                for _ in range(3):
                    assert await directory.call(name) == "b"
            directory = await client.directory()
            await directory.close()
            return directory.pick().name

    assert asyncio.run(program()) == "web"


def test_opening_a_directory_has_a_deadline(faked: Cluster) -> None:
    assert issubclass(DeadlineError, TimeoutError)


class ClientOSError(OSError):
    """As that of aiohttp."""


class ClientConnectorError(ClientOSError):
    pass


class UserError(Exception):
    """As that of openai-agents."""


@pytest.mark.parametrize(
    ("outcome", "is_repeated", "is_avoided"),
    [
        (ExceptionGroup("", [ExceptionGroup("", [httpx2.ConnectError("")])]), True, True),
        (UserError("Failed to connect to MCP server 'x': Could not reach the server."), True, True),
        (ExceptionGroup("", [httpx2.ConnectError(""), httpx2.ReadError("")]), False, True),
        (ExceptionGroup("", [httpx2.ConnectError(""), KeyError()]), False, True),
        (RuntimeError(httpx2.ConnectError(""), httpx2.ReadTimeout("")), False, True),
        (ClientConnectorError(), True, True),
        (ClientOSError(), False, True),
        (TimeoutError(), False, True),
        (httpx2.Response(503), False, True),
        (httpx2.HTTPStatusError("", request=httpx2.Request("GET", URL), response=httpx2.Response(503)), False, True),
        (httpx2.Response(500), False, False),
        (httpx2.PoolTimeout(""), False, False),
        (KeyError(), False, False),
    ],
)
def test_call_learns_from_its_outcome(faked: Cluster, outcome: object, is_repeated: bool, is_avoided: bool) -> None:
    client, asked = faked.client(), list[str]()
    client.register_once("web", "http://a", id="a")
    client.register_once("web", "http://b", id="b", status="degraded")

    def call(web: Service) -> object:
        asked.append(web.id)
        if web.id == "a" and isinstance(outcome, Exception):
            raise outcome
        return outcome

    directory = client.directory()
    with suppress(Exception):
        directory.call(call)
    assert asked == (["a", "b"] if is_repeated else ["a"])
    directory.report_success(directory.services[1])
    assert directory.call(lambda web: web.id, strategy="weighted") == ("b" if is_avoided else "a")


@pytest.mark.parametrize("post", [requests.post, lambda url: httpx2.post(url, follow_redirects=True)])
def test_call_is_not_repeated_if_only_its_redirect_is_refused(faked: Cluster, stub: Start, post: Any) -> None:
    client = faked.client()
    server = stub(lambda *_: f"HTTP/1.1 303 x\r\nlocation: {closed_endpoint()}\r\n\r\n".encode())
    for id in "ab":
        client.register_once("web", server.endpoint, id=id)
    with pytest.raises((httpx2.ConnectError, requests.ConnectionError)):
        client.directory().call(lambda web: post(web.url))
    assert server.lines == ["POST /"]


def test_only_calls_avoid_under_every_strategy(faked: Cluster) -> None:
    client = faked.client()
    failed = client.register_once("web", "http://a", id="a")
    client.register_once("web", "http://b", id="b", weight=0)
    client.register_once("web", "http://c", id="c", status="degraded")
    directory = client.directory()
    directory.report_failure(failed)
    assert {directory.pick("round_robin").id for _ in range(2)} == {"a"}
    assert directory.pick("weighted").id == directory.pick("least_loaded").id == directory.pick(exclude="b").id == "a"
    assert directory.pick().id == directory.call(lambda web: web.id, strategy="weighted") == "b"


@pytest.mark.parametrize(("function", "calls"), [("connect", 2), ("call_tool", 1), ("cleanup", 1)])
def test_call_repeats_only_the_handshake_of_openai_agents(faked: Cluster, function: str, calls: int) -> None:
    client, asked = faked.client(), list[Service]()
    for id in "ab":
        client.register_once("web", f"http://{id}", id=id)
    error = UserError("Failed to connect to MCP server 'x': Could not reach the server.")
    module: dict[str, Any] = {"__name__": "agents.mcp.server", "asked": asked, "error": error}
    exec(f"def {function}(server): asked.append(server); raise error", module)
    with pytest.raises(UserError):
        client.directory().call(module[function])
    assert len(asked) == calls
