"""Scenarios with the unmodified SDK of Protolink. Each function is one scenario, and gets the URLs of the nodes. A failed
assertion fails the test."""

import asyncio
import base64
import hmac
import json
import os
import socket
import subprocess
import sys
import time
from pathlib import Path

import httpx2
from protolink.agents import Agent
from protolink.client import RegistryClient
from protolink.core.agent_card import AgentCapabilities, AgentInterface, AgentSkill
from protolink.models import AgentCard
from protolink.security.auth import APIKeyAuth, BasicAuth, BearerTokenAuth
from protolink.transport import HTTPTransport
from protolink.transport.errors import TransportError, TransportRemoteError

DEADLINE_S = 120

REGISTERED = {"status": "agent registered successfully"}
UNREGISTERED = {"status": "agent unregistered successfully"}
RECORDED = {"status": "agent heartbeat recorded"}
NOT_FOUND = {"status": "agent not found"}


def client(url: str) -> RegistryClient:
    return RegistryClient(HTTPTransport(url=url, timeout=20))


def plain(name: str, tags: list[str] | None = None, description: str = "a test's agent") -> AgentCard:
    return AgentCard(name=name, description=description, url=f"http://{name}", tags=tags or [])


def full(name: str) -> AgentCard:
    return AgentCard(
        name=name,
        description='says "ça va" & <more>',
        url=f"http://{name}:8010/path?a=b",
        version="2.1.0",
        capabilities=AgentCapabilities(streaming=True, has_llm=True, max_concurrency=4, supports_inference=True),
        skills=[
            AgentSkill(
                id="get_weather",
                description="Current weather",
                input_schema={"type": "object", "properties": {"z": {"type": "string"}, "a": {"minimum": 0.1}}},
                output_schema={"type": "object"},
                tags=["weather"],
                examples=[{"city": "Athens"}, 10**30, 0.30000000000000004, None],
            )
        ],
        input_formats=["text/plain", "application/json"],
        output_formats=["application/json"],
        security_schemes={"http": {"type": "http", "scheme": "bearer"}},
        tags=["weather", "forecast"],
        interfaces=[AgentInterface(url="grpc://127.0.0.1:9010", transport="grpc")],
    )


async def names(registry: RegistryClient, **filters) -> list[str]:
    return [card.name for card in await registry.discover(filters or None)]


async def until(what: str, holds) -> None:
    """Waits for a condition. Requests may fail meanwhile, because a node may have been killed."""
    deadline = time.monotonic() + DEADLINE_S
    while True:
        try:
            if await holds():
                return
        except TransportError as error:
            what = f"{what} ({error})"
        assert time.monotonic() < deadline, f"{what}: not in time"
        await asyncio.sleep(0.05)


async def life(*urls: str) -> None:
    """Registers, changes and removes an agent at each node in turn. Every other node shows it at once."""
    nodes = [client(url) for url in urls]
    for place, node in enumerate(nodes):
        other, third = nodes[(place + 1) % len(nodes)], nodes[(place + 2) % len(nodes)]
        card = full(f"agent-{place}")
        assert await node.heartbeat(card.url) == NOT_FOUND
        assert await node.register(card) == REGISTERED
        for reader in nodes:
            found = await reader.discover({"name": card.name})
            assert [json.dumps(c.to_dict()) for c in found] == [json.dumps(card.to_dict())], found
        assert await other.heartbeat(card.url) == RECORDED
        assert await other.heartbeat(card.url) == RECORDED
        assert await names(third, tags=["weather", "forecast"]) == [card.name]
        assert await names(third, tags=["weather", "math"]) == []
        assert await names(third, **{"capabilities.streaming": True, "version": "2.1.0", "role": "worker"}) == [card.name]
        assert await names(third, **{"capabilities.streaming": False}) == []
        assert await names(third, filter_by="x") == [card.name]
        assert await names(third, nonsense="x") == []
        changed = full(f"agent-{place}")
        changed.description = "another"
        assert await third.register(changed) == REGISTERED
        assert [c.description for c in await node.discover()] == ["another"]
        assert await other.unregister(card.url) == UNREGISTERED
        assert await node.unregister(card.url) == UNREGISTERED
        assert await node.unregister("http://unknown") == UNREGISTERED
        assert await names(third) == []
    for name in ["b", "a", "c"]:
        await nodes[0].register(plain(name))
    await nodes[1].register(plain("b"))
    assert await names(nodes[2]) == ["a", "c", "b"]


async def agents(*urls: str) -> None:
    """Runs agents as their authors do. They register while they run, find each other by name, and call each other."""
    running = []
    reserved = [reserve_port() for _ in urls]
    for place, url in enumerate(urls):
        port = reserved[place].getsockname()[1]
        card = AgentCard(name=f"runs-{place}", description="adds", url=f"http://127.0.0.1:{port}", tags=["runs"])
        agent = Agent(card, transport="http", registry="http", registry_url=url, registry_heartbeat_interval=0.2, verbosity=0)
        agent.add_tool(add)
        agent.start(background=True)
        running.append(agent)
    first, last = running[0], running[-1]
    found = await first.discover_agents({"tags": ["runs"]})
    assert sorted(card.name for card in found) == [f"runs-{place}" for place in range(len(urls))], found
    assert [skill.id for skill in found[0].skills] == ["add"]
    assert await first.peer(last.card.name).call_tool("add", a=2, b=3) == 5
    for agent in running:
        await asyncio.to_thread(agent.stop)
    assert await names(client(urls[0])) == []


def add(a: int, b: int) -> int:
    """Add two numbers."""
    return a + b


def reserve_port() -> socket.socket:
    """While the socket is open, the kernel gives its port only to a program that asks for that number."""
    reserved = socket.socket()
    reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reserved.bind(("127.0.0.1", 0))
    return reserved


async def hold(*urls: str) -> None:
    """Registers sixty agents, prints `ready`, and sends heartbeats until the input ends. Failed requests are repeated, as the
    SDK's own loop does. If a node does not know an agent, the scenario fails."""
    cards = [plain(f"held-{n}", tags=["held"]) for n in range(60)]
    clients = [client(urls[n % len(urls)]) for n in range(len(cards))]
    assert await asyncio.gather(*(c.register(card) for c, card in zip(clients, cards))) == [REGISTERED] * len(cards)
    print("ready", flush=True)
    ended = asyncio.Event()
    recorded = [0] * len(cards)

    async def send_heartbeats(n: int) -> None:
        # If the agent's node never responded, the agent waits until it does.
        while not ended.is_set() or recorded[n] == 0:
            try:
                answer = await clients[n].heartbeat(cards[n].url)
                assert answer == RECORDED, f"{cards[n].name}: {answer}"
                recorded[n] += 1
            except (TransportError, httpx2.TransportError):
                pass
            await asyncio.sleep(0.3)

    heartbeats = asyncio.gather(*(send_heartbeats(n) for n in range(len(cards))))
    await asyncio.to_thread(sys.stdin.read)
    ended.set()
    await asyncio.wait_for(heartbeats, DEADLINE_S)
    assert sorted(await names(clients[0], tags=["held"])) == sorted(card.name for card in cards)
    assert await asyncio.gather(*(c.unregister(card.url) for c, card in zip(clients, cards))) == [UNREGISTERED] * len(cards)
    assert await names(clients[0], tags=["held"]) == []


async def expiry(*urls: str) -> None:
    """With a short TTL, a silent agent expires, and one with heartbeats stays. The expired agent can register again. Other
    agents expire in the default tenant at the same time."""
    nodes = [client(f"{url}/ns/expiry") for url in urls]
    silent, alive = plain("silent"), plain("alive")
    started = time.monotonic()
    await nodes[0].register(silent)
    await nodes[1].register(alive)

    async def is_expired() -> bool:
        assert await nodes[2].heartbeat(alive.url) == RECORDED
        return await names(nodes[0]) == ["alive"]

    await until("the silent agent has expired", is_expired)
    assert time.monotonic() - started > 3.5, "it expired too early"
    assert await nodes[1].heartbeat(silent.url) == NOT_FOUND
    assert await nodes[1].register(silent) == REGISTERED
    assert (await names(nodes[2]))[-1] == "silent"


async def tenants(*urls: str) -> None:
    """Two tenants, chosen by a prefix of the path, register agents with the same URL. Each tenant sees only its own."""
    one, two = [client(f"{url}/ns/one") for url in urls], [client(f"{url}/ns/two/") for url in urls]
    await one[0].register(plain("shared", description="of one"))
    await two[1].register(plain("shared", description="of two"))
    await client(urls[2]).register(plain("of-all"))
    assert [card.description for card in await one[2].discover()] == ["of one"]
    assert [card.description for card in await two[2].discover()] == ["of two"]
    assert await names(client(urls[0])) == ["of-all"]
    await one[1].unregister("http://shared")
    assert (await names(one[0]), await names(two[0])) == ([], ["shared"])
    assert await one[0].heartbeat("http://shared") == NOT_FOUND
    assert await two[0].heartbeat("http://shared") == RECORDED


async def malformed(*urls: str) -> None:
    """Sends invalid cards through the SDK. The error is not retryable and names the field. Discovery still works."""
    node = client(urls[0])
    good = plain("good")
    await node.register(good)
    for member, value, fault in [
        ("name", "", "name"),
        ("description", None, "description"),
        ("url", 5, "url"),
        ("capabilities", {"flying": True}, "capabilities.flying"),
        ("skills", [{"id": "s", "price": 1}], "skills[0].price"),
        ("tags", "weather", "tags"),
    ]:
        card = good.to_dict() | {member: value}
        try:
            await node.transport.send(request_spec=RegistryClient.REGISTER_REQUEST, base_url=node.url, data=card)
        except TransportRemoteError as error:
            assert (error.status_code, error.retryable) == (400, False), error
            assert f'"field":"{fault}"' in str(error), error
        else:
            raise AssertionError(f"{member} = {value!r} was accepted")
    without_tags = good.to_dict() | {"url": "http://null-tags", "name": "null-tags", "tags": None}
    await node.transport.send(request_spec=RegistryClient.REGISTER_REQUEST, base_url=node.url, data=without_tags)
    assert await names(client(urls[1]), tags=["x"]) == []
    assert [card.tags for card in await client(urls[1]).discover()] == [[], []]


async def native_api(*urls: str) -> None:
    """Finds instances that the native API has registered, and registers an agent for the native API to find."""
    node = client(urls[0])
    cards = {card.name: card for card in await node.discover()}
    native = cards["native"]
    assert (native.url, native.transport, native.tags) == ("https://native", "http", ["shared"]), native
    assert [(skill.id, skill.description) for skill in native.skills] == [("ocr", "Reads"), ("plain", "")]
    assert native.skills[0].input_schema == {"type": "object"}
    assert native.capabilities.delegation is False
    assert await names(node, tags=["shared"]) == ["native"]
    assert cards["web"].description == "service web"
    await node.register(full("sdk"))


async def soorma(*urls: str) -> None:
    """Finds an agent at every node that Soorma's SDK has registered."""
    for url in urls:
        card = {card.name: card for card in await client(url).discover()}["parts-worker"]
        assert (card.version, card.description, card.url) == ("1.0.0", "d", "soorma:parts-1"), card
        assert [(skill.id, skill.description) for skill in card.skills] == [("check_parts", "c")], card.skills


def jwt(secret: str) -> str:
    """A token of an issuer that shares the secret with the nodes."""

    def part(value: bytes) -> str:
        return base64.urlsafe_b64encode(value).rstrip(b"=").decode()

    claims = {"sub": "issued", "tenant_id": "default", "role": "agent", "exp": int(time.time()) + 3600}
    message = ".".join(part(json.dumps(value).encode()) for value in ({"alg": "HS256", "typ": "JWT"}, claims))
    return f"{message}.{part(hmac.digest(secret.encode(), message.encode(), 'sha256'))}"


async def tokens(*urls: str) -> None:
    """Tries each authenticator of the SDK with each kind of token. The SDK itself refuses some combinations."""
    token, secret = os.environ["CLUSTER_TOKEN"], os.environ["JWT_SECRET"]
    issued = jwt(secret)
    encoded = base64.b64encode(f"any:{token}".encode()).decode()
    cases = [
        ("key", APIKeyAuth({token: []}), token, None),
        ("key-jwt", APIKeyAuth({issued: []}), issued, None),
        ("basic", BasicAuth({"any": token}), f"any:{token}", None),
        ("basic-encoded", BasicAuth({"any": token}), encoded, None),
        ("basic-jwt", BasicAuth({"any": issued}), f"any:{issued}", None),
        ("basic-nameless", BasicAuth({"any": token}), token, "Invalid Basic authentication format"),
        ("bearer", BearerTokenAuth(secret), token, "Token authentication failed"),
        ("bearer-jwt", BearerTokenAuth(secret), issued, None),
    ]
    for name, authenticator, credentials, expected in cases:
        registry = RegistryClient(HTTPTransport(url=urls[0], authenticator=authenticator, credentials=credentials))
        try:
            assert await registry.register(plain(name)) == REGISTERED
            refusal = None
        except Exception as error:  # The SDK raises no more specific class.
            refusal = str(error)
        assert (refusal is None) if expected is None else (refusal or "").startswith(expected), f"{name}: {refusal}"


async def cli(*urls: str) -> None:
    """Runs the command line of the SDK."""
    await client(urls[0]).register(full("listed"))
    await client(urls[1]).register(plain("other"))

    def run(*arguments: str) -> str:
        command = [str(Path(sys.executable).with_name("protolink")), "registry", *arguments]
        done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
        assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
        return done.stdout

    first, second, third = urls
    assert "listed" in run("list", "--url", first)
    found = json.loads(run("list", "--url", second, "--tag", "weather", "--tag", "forecast", "--json"))
    assert [card["name"] for card in (found if isinstance(found, list) else found["agents"])] == ["listed"], found
    assert "get_weather" in run("inspect", "listed", "--url", third, "--json")


async def main(scenarios: list[str], urls: list[str]) -> None:
    """Runs scenarios one after another, and removes the agents that each leaves to the next."""
    for place, scenario in enumerate(scenarios):
        for card in await client(urls[0]).discover() if place else []:
            await client(urls[0]).unregister(card.url)
        await globals()[scenario](*urls)


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1].split(","), sys.argv[2:]))
