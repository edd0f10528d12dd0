"""The transport for httpx2 and httpx, and the adapter for requests."""

import asyncio
import os
import socket
import ssl
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import httpx
import httpx2
import pytest
import requests
from conftest import Cluster
from support.stub import Reaction, Start, closed_endpoint
from support.tls import https_server
from support.until import until

from rollcall_client import Directory, NobodyFitsError

Connect = Callable[..., Callable[..., Any]]

FAILED = (httpx2.TransportError, httpx.TransportError, requests.RequestException)
UNREACHED = (httpx2.ConnectError, httpx.ConnectError, requests.ConnectionError)
WEB = "http://web/"


def ok(*_: object) -> Reaction:
    return 200, {}


def head(status: int, header: str) -> bytes:
    return f"HTTP/1.1 {status} x\r\nconnection: close\r\n{header}\r\n\r\n".encode()


def directory_of(cluster: Cluster, *urls: str) -> Directory:
    """`least_loaded` picks them in this order."""
    client = cluster.client()
    for n, url in enumerate(urls):
        client.register_once("web", url, id=str(n), metadata={"load": n / 10}, ttl=600)
    return client.directory(name="web")


@pytest.fixture(params=["httpx2", "async httpx2", "httpx", "async httpx", "requests"])
def connect(request: pytest.FixtureRequest) -> Iterator[Connect]:
    """Returns a client's function `post`, which also takes a `method`."""

    def opened(directory: Directory, strategy: Any = "least_loaded", pem: str | None = None, **options: Any) -> Any:
        if request.param == "requests":
            session = block.enter_context(requests.Session())
            session.adapters["http://"] = session.adapters["https://"] = directory.adapter(strategy, **options)
            return lambda url, method="POST", **more: session.request(
                method, url, verify=pem or True, cert=pem, **more
            )
        if pem:
            options["verify"] = ssl.create_default_context(cafile=pem)
            options["verify"].load_cert_chain(pem)
        settings: Any = {
            "transport": directory.transport(strategy, **options),
            "follow_redirects": True,
            "timeout": 60,
        }
        library: Any = httpx2 if "httpx2" in request.param else httpx
        if "async" not in request.param:
            client = block.enter_context(library.Client(**settings))
            return lambda url, method="POST", **more: client.request(method, url, **more)

        async def post(url: str, method: str = "POST", **more: Any) -> Any:
            async with library.AsyncClient(**settings) as http:
                return await http.request(method, url, **more)

        return lambda url, **more: asyncio.run(post(url, **more))

    with ExitStack() as block:
        yield opened


@pytest.mark.parametrize("fault", ["hang", "disconnect", "data: 1\n\n", head(200, "content-length: 9"), (503, {})])
def test_request_that_arrived_is_not_repeated(faked: Cluster, stub: Start, connect: Connect, fault: Reaction) -> None:
    bad, good = stub(lambda *_: fault), stub(ok)
    post = connect(directory_of(faked, bad.endpoint, good.endpoint))
    if isinstance(fault, tuple):
        assert post(WEB).status_code == 503
    else:
        with pytest.raises(FAILED):
            post(WEB, timeout=(60, 0.2))
    bad.wait_for("POST")
    assert [post(WEB).headers["Rollcall-Instance"] for _ in range(3)] == ["1"] * 3
    assert (len(bad.seen), len(good.seen)) == (1, 3)


def test_avoided_instance_returns(
    faked: Cluster, stub: Start, connect: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    busy = [stub(lambda *_: (503, {})).endpoint for _ in range(2)]
    post = connect(directory_of(faked, *busy))
    assert [post(WEB).headers["Rollcall-Instance"] for _ in range(3)] == ["0", "1", "0"]
    monkeypatch.setattr("rollcall_client._core.avoidance.FORGOTTEN_AFTER", 0)
    assert post(WEB).headers["Rollcall-Instance"] == "0"


def test_urls_are_combined(faked: Cluster, stub: Start, connect: Connect) -> None:
    server, dead = stub(ok), closed_endpoint()
    directory = directory_of(faked, f"{dead}/old?key=theirs", "grpc://127.0.0.1:1", f"{server.endpoint}/v1?key=k")
    post = connect(directory)
    assert post(WEB, json=[1]).url == WEB
    assert (server.seen[0].body, f"http://{server.seen[0].headers['host']}") == ([1], server.endpoint)
    faked.client().deregister("0")
    until("it is gone", lambda: not directory.get("0"))
    for url, target in {
        WEB: "/v1?key=k",
        f"{WEB}a%2Fb/?q=%26&q=2": "/v1/a%2Fb/?key=k&q=%26&q=2",
        f"{WEB}v1/a": "/v1/a?key=k",
        f"{WEB}v10": "/v1/v10?key=k",
        f"{WEB}.well-known/a": "/.well-known/a?key=k",
        f"{dead}/old/a?key=theirs": "/v1/a?key=k",
    }.items():
        post(url)
        assert server.lines[-1] == f"POST {target}"


def test_credentials_stay_with_their_host(faked: Cluster, stub: Start, connect: Connect) -> None:
    other = stub(ok)
    server = stub(
        lambda request, n: head(307, f"location: {other.endpoint if n else 'http://' + request.headers['host']}/next")
    )
    post = connect(directory_of(faked, f"{server.endpoint}/v1"))
    post(WEB, headers={"Authorization": "ours"})
    post(other.endpoint, headers={"Authorization": "theirs"})
    with pytest.raises(UNREACHED, match="stands for 'web', not for 'login'"):
        post("http://login/")
    assert server.lines == ["POST /v1", "POST /next"]
    assert [each.headers.get("authorization") for each in server.seen + other.seen] == [
        "ours",
        "ours",
        None,
        "theirs",
    ]


def test_proxy_of_the_environment_is_not_used(
    faked: Cluster, stub: Start, connect: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("http_proxy", closed_endpoint())
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    assert connect(directory_of(faked, stub(ok).endpoint))(WEB).status_code == 200


def test_tls_is_verified_for_the_instance(faked: Cluster, stub: Start, connect: Connect, tmp_path: Path) -> None:
    with https_server(pem := tmp_path / "pem") as port:
        directory = directory_of(faked, stub(ok).endpoint, f"https://127.0.0.1:{port}", f"https://localhost:{port}")
        assert connect(directory, pem=str(pem))("https://web/").headers["Rollcall-Instance"] == "2"
        with pytest.raises(UNREACHED, match="CERTIFICATE_VERIFY_FAILED"):
            connect(directory)("https://web/")


def test_empty_directory_raises_the_error_of_the_library(faked: Cluster, connect: Connect) -> None:
    with pytest.raises(UNREACHED, match="cannot call web: no instance matches"):
        connect(directory_of(faked))(WEB)


def test_pinned_requests_go_nowhere_else(faked: Cluster, stub: Start, connect: Connect) -> None:
    directory = directory_of(
        faked, closed_endpoint(), stub(lambda _request, n: (503 if n else 200, {})).endpoint, stub(ok).endpoint
    )
    post = connect(directory, pin=True)
    assert {post(WEB).headers["Rollcall-Instance"] for _ in range(3)} == {"1"}
    with pytest.raises(UNREACHED):
        connect(directory, pin="0")(WEB)


def test_sessions_are_bounded(faked: Cluster, stub: Start, connect: Connect, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("rollcall_client._core.recent.ENTRIES_MAX", 2)
    server = stub(lambda request, n: head(200, f"mcp-session-id: {request.headers.get('mcp-session-id', n)}"))
    directory = directory_of(faked, f"{server.endpoint}/a", f"{server.endpoint}/b")
    post = connect(directory, "round_robin")
    first = post(WEB).headers["Rollcall-Instance"]
    for _ in range(4):
        post(WEB)
        assert post(WEB, headers={"Mcp-Session-Id": "0"}).headers["Rollcall-Instance"] == first
    assert list(directory._memory.mcp.sessions._entries) == ["7", "0"]


@pytest.mark.parametrize("library", ["httpx2", "requests"])
@pytest.mark.parametrize("error", [ConnectionRefusedError(), httpx2.ConnectError("")])
def test_body_is_read_once(faked: Cluster, stub: Start, library: str, error: Exception) -> None:
    first, second = stub(lambda _request, n: "hang" if n else ok()), stub(ok)
    directory = directory_of(faked, closed_endpoint(), first.endpoint, second.endpoint)
    begun = list[bool]()

    class Body:
        def __len__(self) -> int:
            return 3

        def __iter__(self) -> Iterator[bytes]:
            begun.append(True)
            yield b"[1]"
            if len(begun) > 1:
                raise error

    with requests.Session() as session, httpx2.Client(transport=directory.transport("least_loaded")) as http:
        session.mount(WEB, directory.adapter("least_loaded"))

        def post() -> object:
            if library == "requests":
                return session.post(WEB, data=Body())
            return http.post(WEB, content=Body(), headers={"Content-Length": "3"})

        post()
        with pytest.raises((OSError, httpx2.ConnectError)):
            post()
    assert (first.seen[0].body, len(begun), second.seen) == ([1], 2, [])


def test_response_is_streamed(faked: Cluster, stub: Start) -> None:
    directory = directory_of(faked, stub(lambda *_: "data: 1\n\n").endpoint, stub(ok).endpoint)
    with httpx2.Client(transport=directory.transport("least_loaded")) as http, http.stream("GET", WEB) as response:
        assert next(response.iter_lines()) == "data: 1"
    with requests.Session() as session:
        session.mount(WEB, directory.adapter("least_loaded"))
        with session.get(WEB, stream=True) as streamed:
            assert next(streamed.iter_lines(1)) == b"data: 1"


@pytest.mark.parametrize("fault", ["hang", ": ping\n\n"])
def test_cancelled_request_counts_as_a_hang(faked: Cluster, stub: Start, fault: str) -> None:
    directory = directory_of(faked, stub(lambda *_: fault).endpoint, stub(ok).endpoint)

    async def program() -> None:
        async with httpx2.AsyncClient(transport=directory.transport("least_loaded")) as http:
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(http.post(WEB), 0.3)

    asyncio.run(program())
    assert directory.call(lambda web: web.id, strategy="least_loaded") == "1"


def test_threads_and_a_forked_child_use_one_transport(faked: Cluster, stub: Start) -> None:
    transport = directory_of(faked, closed_endpoint(), stub(ok).endpoint, stub(ok).endpoint).transport(pin=True)
    with httpx2.Client(transport=transport, timeout=60) as http:
        with ThreadPoolExecutor(8) as threads:
            assert len(set(threads.map(lambda _: http.get(WEB).headers["Rollcall-Instance"], range(32)))) == 1
        pool = transport._pools.get()
        if (child := os.fork()) == 0:
            try:
                os._exit(0 if http.get(WEB).is_success and transport._pools.get() is not pool else 1)
            finally:
                os._exit(2)
        assert os.waitpid(child, 0)[1] == 0


@pytest.mark.parametrize(
    ("name", "value"), [("strategy", "rank"), ("attempts", 0), ("host", WEB), ("verfy", 1), ("pin", "pin")]
)
def test_wrong_argument_is_named(faked: Cluster, name: str, value: Any) -> None:
    with pytest.raises((ValueError, TypeError, NobodyFitsError), match=name):
        directory_of(faked).transport(**{name: value})


def test_only_its_names_stand_for_a_directory(faked: Cluster, stub: Start) -> None:
    client, proxy, instance = faked.client(), stub(ok), closed_endpoint()
    result = client.register_once("Shop.orders", instance, capabilities="refund", ttl=600)

    def target(directory: Directory, name: str, host: str | None = None) -> str:
        with httpx2.Client(transport=directory.transport(host=host, proxy=proxy.endpoint)) as http:
            http.post(f"http://{name}/")
        return f"http://{proxy.seen[-1].headers['host']}"

    named = client.directory(name=result.name)
    others = client.directory(result), client.directory(task="refund"), client.directory(capabilities="refund")
    for directory in (named, *others):
        with pytest.raises(httpx2.ConnectError, match="not for 'login'"):
            target(directory, "login")
        assert target(directory, "shop.orders") == target(directory, "x", host="x") == instance
        assert target(directory, "login", host="x") == "http://login"
    assert {target(directory, "agent") for directory in others} == {instance}
    with pytest.raises(httpx2.ConnectError, match="not for 'agent'"):
        target(named, "agent")


def test_url_of_an_instance_goes_there_first(faked: Cluster, stub: Start, connect: Connect) -> None:
    reactions: list[Reaction] = [ok(), head(307, "location: /next"), ok(), (503, {})]
    leader = stub(lambda _request, n: reactions[n])
    other = stub(lambda _request, n: ok() if n else head(307, f"location: {leader.endpoint}/job"))
    directory = directory_of(faked, other.endpoint, f"{leader.endpoint}?key=k")
    post = connect(directory)
    assert post(WEB).headers["Rollcall-Instance"] == "1"
    faked.client().deregister("1")
    until("it is gone", lambda: not directory.get("1"))
    assert [post(leader.endpoint).status_code for _ in range(3)] == [200, 503, 200]
    assert (leader.lines, len(other.seen)) == (["POST /job", "POST /", "POST /next", "POST /"], 2)


@pytest.mark.parametrize("filters", [{}, {"status": "active"}])
@pytest.mark.parametrize("status", ["degraded", "maintenance"])
def test_url_of_a_stopping_instance_leads_elsewhere(faked: Cluster, stub: Start, status: Any, filters: Any) -> None:
    client, own = faked.client(), stub(ok).endpoint
    client.register_once("web", stub(ok).endpoint, id="other")
    old, directory = client.register("web", own, id="old"), client.directory(**filters)
    with (
        httpx2.Client(transport=directory.transport()) as http,
        httpx2.Client(transport=directory.transport(pin="old")) as pinned,
    ):
        old.report(status=status, metadata={"rollcall-stopping": "true"} if status == "degraded" else {})
        until("calls move on", lambda: http.post(own).headers["Rollcall-Instance"] == "other")
        assert pinned.post(own).headers["Rollcall-Instance"] == "old"
        client.register_once("web", own, id="new")
        old.report(status="error")
        until("the successor is known", lambda: directory.get("new"))
        assert {http.post(own).headers["Rollcall-Instance"] for _ in range(4)} == {"new"}


@pytest.mark.parametrize("traits", [{"weight": 0}, {"status": "degraded"}])
def test_url_of_an_instance_that_serves_stays(faked: Cluster, stub: Start, connect: Connect, traits: Any) -> None:
    own = faked.client().register_once("web", stub(ok).endpoint, id="own", **traits)
    assert connect(directory_of(faked, stub(ok).endpoint))(own.url).headers["Rollcall-Instance"] == "own"


def test_redirect_reaches_a_drained_leader_unchanged(faked: Cluster, stub: Start, connect: Connect) -> None:
    leader = stub(ok)
    faked.client().register_once("web", leader.endpoint, status="maintenance")
    directory = directory_of(faked, stub(lambda *_: head(307, f"location: {leader.endpoint}/job")).endpoint)
    connect(directory)(WEB)
    with requests.Session() as session:
        session.mount(WEB, directory.adapter())
        session.post(WEB)
    assert leader.lines == ["POST /job"] * 2


def test_idle_broken_instances_leave_calls_to_a_busy_one(faked: Cluster, stub: Start, connect: Connect) -> None:
    broken = [stub(lambda *_: (503, {})).endpoint for _ in range(2)]
    post = connect(directory_of(faked, *broken, stub(ok).endpoint))
    assert any(post(WEB).status_code == 200 for _ in range(40))


def test_directory_by_task_says_why_it_is_empty(faked: Cluster) -> None:
    client = faked.client()
    client.register_once("office", "http://a", id="a", capabilities=["refund", "print"])
    directory = client.directory(task="refund")
    client.register_once("office", "http://a", id="a", capabilities=["print", "erase"])
    until("it is left out", lambda: not directory.services)
    with pytest.raises(NobodyFitsError, match="1 of the same name cannot stand in"):
        directory.pick()


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_connecting_is_bounded_while_another_instance_is_left(
    faked: Cluster, stub: Start, connect: Connect, monkeypatch: pytest.MonkeyPatch, scheme: str
) -> None:
    monkeypatch.setattr("rollcall_client._core.attempts.CONNECT_TIMEOUT", 0.1)
    with socket.create_server(("127.0.0.1", 0), backlog=0) as silent, socket.socket() as filler:
        # The kernel ignores connections while the queue is full. With room in it, the handshake of TLS hangs.
        if scheme == "http":
            filler.connect(silent.getsockname())
        post = connect(directory_of(faked, f"{scheme}://127.0.0.1:{silent.getsockname()[1]}", stub(ok).endpoint))
        assert post(WEB, timeout=30).elapsed.total_seconds() < 30


def test_bound_spares_the_upload_and_the_last_instance(
    faked: Cluster, stub: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    timeouts = list[tuple[str, float | None]]()

    def record(name: str) -> None:
        def recorded(connection: socket.socket, argument: object) -> object:
            if connection.gettimeout():
                timeouts.append((name, connection.gettimeout()))
            return original(connection, argument)

        original = getattr(socket.socket, name)
        monkeypatch.setattr(socket.socket, name, recorded)

    directory = directory_of(faked, stub(ok).endpoint, stub(ok).endpoint)
    record("connect")
    record("sendall")
    for adapter, limit in (
        (directory.adapter(), 2),
        (directory.adapter(attempts=1), 60),
        (directory.adapter(pin="0"), 60),
    ):
        with requests.Session() as session:
            session.mount(WEB, adapter)
            session.post(WEB, timeout=60)
        assert timeouts[-2:] == [("connect", limit), ("sendall", 60)]


def test_old_url_leads_to_an_instance_that_moved(faked: Cluster, stub: Start, connect: Connect) -> None:
    directory = directory_of(faked, old := closed_endpoint())
    post = connect(directory)
    moved = faked.client().register_once("web", stub(ok).endpoint, id="0")
    until("it has moved", lambda: directory.pick().url == moved.url)
    assert post(old).status_code == 200


@pytest.mark.parametrize("found", range(4))
def test_nearest_card_counts(faked: Cluster, stub: Start, connect: Connect, found: int) -> None:
    server, card = stub(lambda _request, n: (404 if n < found else 200, {})), ".well-known/agent-card.json"
    response = connect(directory_of(faked, closed_endpoint(), f"{server.endpoint}/tr/rpc/"))(WEB + card, method="GET")
    assert response.status_code == (200 if found < 3 else 404)
    assert server.lines == [f"GET {path}{card}" for path in ("/tr/rpc/", "/tr/", "/")][: found + 1]


def test_unavailable_instance_is_not_pinned(faked: Cluster, stub: Start, connect: Connect) -> None:
    post = connect(directory_of(faked, stub(lambda *_: (503, {})).endpoint, stub(ok).endpoint), pin=True)
    assert [post(WEB).status_code for _ in range(3)] == [503, 200, 200]


def test_equal_session_ids_stay_apart(faked: Cluster, stub: Start, connect: Connect) -> None:
    servers = [stub(lambda *_: head(200, "mcp-session-id: 1")) for _ in range(2)]
    directory = directory_of(faked, *(server.endpoint for server in servers))
    post = connect(directory, "round_robin")
    for first in (post(WEB).headers, post(WEB).headers):
        for send in (post, connect(directory)):
            assert send(WEB, headers={"Mcp-Session-Id": first["Mcp-Session-Id"]}).headers == first
    for server in servers:
        assert [each.headers.get("mcp-session-id") for each in server.seen] == [None, "1", "1"]
