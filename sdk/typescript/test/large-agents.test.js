// A directory gets and keeps the tools of its replicas once, and no longer than these run.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { connect, instance, node, serve, snapshot, streamingNode, until } from "./support.js";

setFlagsFromString("--expose-gc");
const collectGarbage = runInNewContext("gc");

function tools(name) {
  return [{ capability_name: name, description: "words ".repeat(300) }];
}

function change(revision, update_type, service, base) {
  const members = ["tags", "capabilities", "metadata"];
  const data = { update_type, service: { ...service, revision }, base: base && { ...base, members } };
  return `event: change\nid: 0-${revision}\ndata: ${JSON.stringify(data)}\n\n`;
}

test("no table holds the tools of a replica that has left", async (t) => {
  const handler = ({ url }, response) => {
    const card = JSON.stringify({ url: "http://localhost:1/a2a", skills: [] });
    response.setHeader("mcp-session-id", "1").end(url === "/sse" ? "event: endpoint\ndata: /messages\n\n" : card);
  };
  const [former, next] = [await serve(t, handler), await serve(t, handler)];
  const stub = await streamingNode(t, () => snapshot([instance("a", { url: former.url, capabilities: tools("a") })]));
  const directory = await connect(t, stub.url).directory({});
  const answerer = async (url, init) => {
    const response = await directory.fetch(url, init);
    await response.text();
    return response.headers.get("rollcall-instance");
  };
  await answerer("/sse", { headers: { accept: "text/event-stream" } });
  await answerer("/.well-known/agent-card.json");
  const formerTools = new WeakRef(directory.instances[0].capabilities);
  stub.push(change(8, "registered", instance("b", { url: next.url })) + change(9, "left", instance("a")));
  await until("the replica has left", () => directory.instances[0].id === "b");
  former.closeAllConnections();
  assert.equal(await answerer(former.url), "b");
  assert.equal(await answerer("/messages"), "a");
  await until("the tools are freed", () => {
    collectGarbage();
    return !formerTools.deref();
  });
});

test("short events are completed", async (t) => {
  const first = instance("a", { tags: ["gpu"], capabilities: tools("read"), metadata: { load: 0, zone: "x" } });
  const stub = await streamingNode(t, () => snapshot([first]));
  const client = connect(t, stub.url);
  const directory = await client.directory({});
  stub.push(change(8, "updated", instance("a", { metadata: { load: null } }), { id: "a", revision: 7 }));
  stub.push(change(9, "registered", instance("b"), { id: "a", revision: 8 }));
  stub.push(change(10, "deregistered", instance("a"), { id: "a", revision: 8 }));
  stub.push(change(11, "updated", instance("b", { metadata: { queue: 1 } }), { id: "b", revision: 9 }));
  await until("the last change has arrived", () => directory.instances.at(-1).revision === 11);
  const metadata = { load: null, zone: "x", queue: 1 };
  assert.deepEqual(directory.instances, [{ ...first, id: "b", revision: 11, metadata }]);
  for await (const _event of client.watch()) break;
  assert.deepEqual(
    stub.requests.map(({ headers }) => headers["rollcall-events"]),
    ["short", undefined],
  );
});

test("a directory starts again if it lacks a base", async (t) => {
  const stub = await streamingNode(t, (count) => snapshot([instance(`web-${count}`)], 7 + count));
  const directory = await connect(t, stub.url).directory({});
  for (const [count, id] of ["web-0", "unknown"].entries()) {
    stub.push(change(8 + count, "registered", instance("short"), { id, revision: 6 }));
    await until("a new snapshot has arrived", () => directory.instances[0].id === `web-${count + 1}`);
    assert.equal(directory.instances.length, 1);
  }
  assert.ok(stub.requests.every(({ headers }) => !headers["last-event-id"]));
});

test("with a node", async (t) => {
  const endpoint = await node(t);
  const register = (client, id, tool = "read") =>
    client.register({ id, name: "web", url: "http://a", capabilities: tools(tool), ttl_ms: 600_000 });

  await t.test("replicas share equal tools", async (t) => {
    const client = connect(t, endpoint);
    const first = await register(client, "a");
    await register(client, "b", "write");
    await register(client, "c");
    const directory = await client.directory({ name: "web" });
    first.report({ status: "degraded", metadata: { load: 0.5 } });
    await register(client, "d");
    const sorted = () => directory.instances.sort((one, other) => one.id.localeCompare(other.id));
    await until("all changes have arrived", () => sorted().length === 4 && sorted()[0].metadata.load);
    assert.equal(new Set(sorted().map(({ capabilities }) => capabilities)).size, 2);
    const content = ({ lease: _lease, heartbeat: _heartbeat, ...rest }) => rest;
    assert.deepEqual(sorted().map(content), (await client.find({ name: "web" })).map(content));
  });

  await t.test("a report can end the admission of a replica", async (t) => {
    const client = connect(t, endpoint);
    const replica = await register(client, "a");
    const directory = await client.directory(await client.pick({ name: "web" }));
    replica.report({ status: "degraded", metadata: { "mcp.transport": "sse" } });
    await until("it has left", () => directory.instances.length === 0);
  });
});
