"""One call registers the tools of an MCP server or the card of an A2A agent."""

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest
from conftest import Cluster
from support.agents import running
from support.until import until

from rollcall_client import Service
from rollcall_client.testing import FakeCluster

URL = "http://10.0.0.7:8080/mcp"
TOOL = {"name": "translate", "description": "Translates a word", "inputSchema": {"type": "object"}}
CARD = {
    "name": "planner",
    "version": "1.2.0",
    "supportedInterfaces": [{"url": URL, "protocolBinding": "JSONRPC", "protocolVersion": "1.0"}],
    "skills": [{"id": "plan", "name": "Plan", "description": "Plans a trip"}],
}


class ToolOfFastMcp:
    """FastMCP is too large for these tests. `./scripts/clients` runs the real one."""

    def to_mcp_tool(self) -> dict[str, Any]:
        return {**TOOL, "_meta": {"tags": {"words", "french"}}}


def description(instance: Service) -> dict[str, Any]:
    return {name: instance.raw.get(name) for name in ("name", "type", "version", "tags", "capabilities", "metadata")}


@pytest.mark.parametrize("recipe", ["python-mcp", "python-a2a"])
def test_entry_of_a_recipe_equals_one_by_address(recipe: str, real: Cluster, tmp_path: Path) -> None:
    about = '"translator", title="Words", version="1.2.3", instructions="Ask for a word", lifespan'
    changes = {'"translator", lifespan': about} if recipe == "python-mcp" else {}
    with running(recipe, changes, tmp_path, real.endpoints, real.tenant) as agent:
        other = real.client(tenant=f"{real.tenant}-other")
        address: dict[str, Any] = {recipe.removeprefix("python-"): agent.instance.url}
        by_address = other.register_by_address(**address)
        assert description(agent.instance) == description(by_address)
        if recipe == "python-mcp":
            (listed,) = agent.client.request("GET", "/v0.1/servers")["servers"]
            assert (listed["server"]["title"], listed["server"]["version"]) == ("Words", "1.2.3")
        else:
            card = "/a2a/agents/{}/.well-known/agent-card.json"
            own_card = agent.client.request("GET", card.format(agent.instance.id))
            assert own_card == other.request("GET", card.format(by_address.id))
            assert own_card["capabilities"]["streaming"]
        other.deregister(by_address.id)


def test_tools_may_have_any_form(cluster: Cluster) -> None:
    client = cluster.client()
    for tools in ([TOOL], (json.dumps(TOOL),), json.dumps([TOOL]), {"tools": [TOOL]}, iter([ToolOfFastMcp()])):
        with client.register("translator", URL, tools=tools) as me:
            assert me.service is not None
            assert (me.service.type, list(me.service.capabilities)) == ("tool", ["translate"])
            assert me.service.metadata["mcp.transport"] == "streamable-http"
            assert [found.id for found in client.search("translate a word")] == [me.id]


def test_card_may_have_any_form(cluster: Cluster) -> None:
    async def register(card: object) -> Service | None:
        async with cluster.async_client() as client, client.register("planner", URL, card=card) as me:
            return me.service

    for card in (CARD, json.dumps(CARD, indent=2), json.dumps(CARD).encode()):
        instance = asyncio.run(register(card))
        assert instance is not None
        assert (instance.type, instance.version, list(instance.capabilities)) == ("agent", "1.2.0", ["plan"])


@pytest.mark.parametrize("count", [80, 256])
def test_many_tools_fit(count: int, cluster: Cluster) -> None:
    tools = [{**TOOL, "name": f"tool-{n}", "description": "word " * 140} for n in range(count)]
    assert len(cluster.client().register_once("many", URL, tools=tools).capabilities) == count


def test_own_fields_come_first_and_change_replaces_the_tools(cluster: Cluster) -> None:
    client = cluster.client()
    info, metadata = {"version": "1.0.0"}, {"mcp.transport": "sse"}
    me = client.register("t", URL, tools=[TOOL], server_info=info, type="api", version="2.0.0", metadata=metadata)
    me.change(tools=[{**TOOL, "name": "spell"}])
    changed = client.get(me.id)
    assert (changed.type, changed.version, changed.metadata["mcp.transport"]) == ("api", "2.0.0", "sse")
    assert list(changed.capabilities) == ["spell"]
    with pytest.raises(TypeError, match="either 'tools' or a 'card'"):
        me.change(card=CARD)
    me.change(tools=None)
    assert not client.get(me.id).capabilities


def test_tools_come_back_after_a_lost_lease(faked: Cluster, fake: FakeCluster) -> None:
    me = faked.client().register("translator", URL, tools=[TOOL], ttl=1)
    fake.expire(me.id)
    (again,) = until("it registers again", lambda: fake.services)
    assert list(again.capabilities) == ["translate"]


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"tools": TOOL}, "needs a list as 'tools'"),
        ({"tools": print}, "needs a list as 'tools'"),
        ({"tools": "translate"}, "is no JSON"),
        ({"tools": [print]}, r"as 'tools\[0\]'"),
        ({"tools": [TOOL, {}]}, r"needs a name in 'tools\[1\]'"),
        ({"tools": [{**TOOL, "handler": print}]}, "JSON cannot express"),
        ({"tools": [{**TOOL, "description": "\ud800"}]}, "surrogates"),
        ({"tools": [TOOL], "server_info": "translator"}, "needs an MCP server"),
        ({"server_info": {"name": "translator"}}, "needs 'tools'"),
        ({"tools": [TOOL], "card": CARD}, "either 'tools' or a 'card'"),
        ({"card": "http://10.0.0.7/card.json"}, "is no JSON"),
        ({"card": [CARD]}, "as 'card'"),
        ({"card": CARD, "id": "a", "signature": "abc"}, "cannot be signed"),
    ],
)
def test_wrong_input_fails_at_once(fields: dict[str, Any], message: str, faked: Cluster) -> None:
    with pytest.raises((TypeError, ValueError), match=message):
        faked.client().register("translator", URL, wait=False, **fields)


def test_client_with_a_signing_key_says_that_it_cannot_sign_tools(faked: Cluster, tmp_path: Path) -> None:
    ed25519 = pytest.importorskip("cryptography.hazmat.primitives.asymmetric.ed25519")
    forms = pytest.importorskip("cryptography.hazmat.primitives.serialization")
    key = ed25519.Ed25519PrivateKey.generate()
    key_file = tmp_path / "key.pem"
    key_file.write_bytes(key.private_bytes(forms.Encoding.PEM, forms.PrivateFormat.PKCS8, forms.NoEncryption()))
    with pytest.raises(ValueError, match="cannot be signed"):
        faked.client(signing_key=key_file).register("translator", URL, tools=[TOOL], wait=False)
