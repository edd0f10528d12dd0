// Registrations with tools or a card, their refusals, and their addresses.

import assert from "node:assert/strict";
import { Socket } from "node:dgram";
import { test } from "node:test";
import { connect, node, reservePort, serve, until } from "./support.js";

const url = "http://127.0.0.1:9/mcp";
const TOOL = { name: "translate", description: "Translates a word into French", inputSchema: { type: "object" } };
const CARD = {
  name: "Trip planner",
  description: "Plans trips",
  version: "2.0.0",
  supportedInterfaces: [{ url, protocolBinding: "JSONRPC", protocolVersion: "1.0" }],
  capabilities: { streaming: true },
  skills: [{ id: "plan-trip", name: "Plan a trip", tags: ["travel"] }],
};

function refuse(response, status, code, detail = "no") {
  response.writeHead(status).end(JSON.stringify({ status, code, detail, request_id: "1" }));
}

test("with a node", async (t) => {
  const endpoint = await node(t);
  const get = async ({ tenant }, path) =>
    (await fetch(`http://${endpoint}${path}`, { headers: { "x-tenant-id": tenant } })).json();

  await t.test("many tools of 750 bytes make an MCP server, also after a lost lease", async (t) => {
    const client = connect(t, endpoint);
    const inputSchema = { type: "object", description: "x".repeat(750) };
    const others = Array.from({ length: 79 }, (_, index) => ({ name: `tool-${index}`, inputSchema }));
    const tools = { tools: [TOOL, ...others, ...others.map((tool) => ({ ...tool, name: `${tool.name}b` }))] };
    const serverInfo = { name: "translator", title: "Translator", version: "1.2.0", icons: [] };
    const me = await client.register({
      name: "translator",
      url,
      tools,
      serverInfo,
      instructions: "Ask",
      ttl_ms: 3_000,
    });
    const assertListed = async () => {
      const [{ type, capabilities }] = await client.search("translate a word");
      assert.deepEqual([type, capabilities.filter((each) => each.input_schema).length], ["tool", 159]);
      const [{ server }] = (await get(client, "/v0.1/servers")).servers;
      const listed = [server.title, server.version, server.description, server.remotes];
      assert.deepEqual(listed, ["Translator", "1.2.0", "Ask", [{ type: "streamable-http", url }]]);
    };
    await assertListed();
    await client.deregister(me.id);
    await until("it is registered again", async () => (await client.find()).length > 0);
    await assertListed();
    assert.doesNotMatch(client.warnings.join(), /ERROR/);
  });

  await t.test("the program's own fields come first", async (t) => {
    const metadata = { "mcp.transport": "sse", description: "Mine" };
    const serverInfo = { name: "web", version: "1.0.0", description: "Theirs" };
    const own = { name: "web", url, type: "service", version: "2.0.0", metadata };
    const instance = await connect(t, endpoint).registerOnce({ ...own, tools: [TOOL], serverInfo });
    assert.deepEqual([instance.type, instance.version, instance.metadata], ["service", "2.0.0", metadata]);
  });

  await t.test("the node serves a card as the agent does", async (t) => {
    const client = connect(t, endpoint);
    const { supportedInterfaces: _, ...common } = CARD;
    const older = { ...common, url, protocolVersion: "0.3.0" };
    for (const [card, given] of [CARD, older].flatMap((card) => [
      [card, card],
      [card, JSON.stringify(card)],
    ])) {
      const me = await client.register({ name: "planner", url, card: given });
      const [{ name, type, version }] = await client.search("plan a trip");
      assert.deepEqual([name, type, version], ["planner", "agent", "2.0.0"]);
      assert.deepEqual(await get(client, `/a2a/agents/${me.id}/.well-known/agent-card.json`), card);
      await me.close();
    }
  });

  await t.test("a superseded instance is an error every minute, until it is closed", async (t) => {
    const client = connect(t, endpoint);
    const me = await client.register({ id: "same", name: "web", url, ttl_ms: 3_000 });
    t.mock.timers.enable({ apis: ["setInterval"] });
    await client.registerOnce({ id: "same", name: "other", url });
    await until("it is superseded", () => me.state === "superseded");
    t.mock.timers.tick(60_000);
    await me.close();
    t.mock.timers.tick(60_000);
    assert.equal(client.warnings.filter((line) => /^ERROR: .*superseded/.test(line)).length, 2);
  });

  await t.test("an unspecified host is replaced by the machine's own", async (t) => {
    const client = connect(t, endpoint);
    for (const [given, registered] of [
      ["http://0.0.0.0:81", "http://127.0.0.1:81"],
      ["https://[::]:82/a?b=0.0.0.0", "https://127.0.0.1:82/a?b=0.0.0.0"],
      ["grpc://[0:0::0]:83", "grpc://127.0.0.1:83"],
    ]) {
      await client.register({ name: given, url: given });
      assert.equal((await client.find({ name: given }))[0].url, registered);
    }
    assert.equal(client.warnings.filter((line) => line.includes("127.0.0.1 is registered instead")).length, 3);
  });

  await t.test("ownUrl has an address although UDP sockets tell none, as in Deno", async (t) => {
    t.mock.method(Socket.prototype, "address", () => ({ address: "0.0.0.0" }));
    for (const each of [endpoint, `127.0.0.1:${await reservePort()}`]) {
      assert.equal(await connect(t, each).ownUrl(81), "http://127.0.0.1:81");
    }
  });
});

test("wrong tools or a wrong card fail in the call, also while no node answers", async (t) => {
  const client = connect(t, `127.0.0.1:${await reservePort()}`);
  for (const wrong of [
    { tools: Promise.resolve([TOOL]) },
    { tools: ["translate"] },
    { tools: null },
    { card: Promise.resolve(CARD) },
    { card: "http://127.0.0.1:9/.well-known/agent-card.json" },
    { card: CARD, tools: [] },
    { serverInfo: { name: "web" } },
  ]) {
    await assert.rejects(client.register({ name: "web", url, ...wrong }), TypeError);
  }
});

test("a refusal in the background is an error, which returns every minute", async (t) => {
  let refusals = 0;
  const server = await serve(t, (_request, response) => {
    refusals++;
    refuse(response, 413, "body_too_large");
  });
  const { port } = server.address();
  server.end();
  const client = connect(t, server.url);
  await client.register({ name: "web", url, tools: [TOOL] });
  server.listen(port, "127.0.0.1");
  const errors = () => client.warnings.filter((line) => /^ERROR: .*body_too_large.*no caller finds it/.test(line));
  await until("the node has refused it several times", () => refusals >= 3 && errors().length > 0);
  assert.equal(errors().length, 1);
  const realNow = performance.now.bind(performance);
  t.mock.method(performance, "now", () => realNow() + 60_000);
  await until("the error is repeated", () => errors().length === 2);
});
