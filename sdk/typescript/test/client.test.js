import assert from "node:assert/strict";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { RefusedError, RollcallError, UnavailableError } from "../dist/index.js";
import { connect, node, reservePort, serve, until } from "./support.js";

const url = "http://127.0.0.1:9";
const ids = (instances) => instances.map(({ id }) => id);

test("a generated id has the service's name if that fits", async (t) => {
  const client = connect(t, await node(t, undefined, ["--name-bytes-max", "36"]));
  const long = "n".repeat(30);
  assert.match((await client.register({ name: "web", url })).id, /^web-[0-9a-f]{12}$/);
  assert.match((await client.registerOnce({ name: "web", url })).id, /^web-[0-9a-f]{12}$/);
  for (const more of [{}, { tools: [] }]) {
    const kept = await client.register({ name: long, url, ...more });
    assert.equal(kept.id.length, 36);
    assert.ok(ids(await client.find({ name: long })).includes(kept.id));
  }
});

test("with a node", async (t) => {
  const endpoint = await node(t);

  await t.test("any text can be an id or the value of a filter", async (t) => {
    const client = connect(t, endpoint);
    const texts = ["Acme, Inc.", " blank ", "a\\,b", "..", "50% of a/b?c#d", "翻訳 🙂"];
    const kept = await Promise.all(texts.map((text) => client.register({ id: text, name: text, tags: [text], url })));
    for (const text of texts) assert.deepEqual(ids(await client.find({ name: text, tags: [text] })), [text]);
    await Promise.all(kept.map((each) => each.close()));
    assert.deepEqual([await client.find(), client.warnings], [[], []]);
  });

  await t.test("find returns all pages", async (t) => {
    const client = connect(t, endpoint);
    for (let begun = 0; begun < 1_050; begun += 50) {
      await Promise.all(Array.from({ length: 50 }, () => client.registerOnce({ name: "web", url, ttl_ms: 600_000 })));
    }
    assert.equal(new Set(ids(await client.find({ name: "web" }))).size, 1_050);
    assert.equal((await client.find({}, { limit: 1_001 })).length, 1_001);
  });

  await t.test("a search finds the tools of an MCP server", async (t) => {
    const client = connect(t, endpoint);
    const tool = { name: "translate", description: "Translates a word into French", inputSchema: { type: "object" } };
    const me = await client.register({ name: "translator", url, version: "1.2.0", capabilities: [tool] });
    const [best] = await client.search("translate a word, please", { version: ">=1.0, <2.0" });
    assert.deepEqual([best.id, best.matched_skills, best.ttl_ms], [me.id, ["translate"], 10_000]);
    await assert.rejects(client.directory({ task: "refund an invoice" }), { code: "nobody_fits" });
  });

  await t.test("bad input fails in the call that gave it", async (t) => {
    const client = connect(t, endpoint);
    await assert.rejects(client.register({ name: "web", url: "nowhere" }), { code: "invalid_request", message: /url/ });
    await assert.rejects(client.find({ nmae: "web" }), (error) => error instanceof RefusedError && /nmae/.test(error));
    await assert.rejects(client.directory({ nmae: "web" }), { status: 400 });
    await assert.rejects(client.find("web"), TypeError);
    await assert.rejects(client.find({ name: [] }), TypeError);
    await assert.rejects(client.ownUrl(undefined), TypeError);
    await assert.rejects(client.deregister(""), TypeError);
    await assert.rejects(client.directory({ name: undefined }), TypeError);
    assert.throws(() => client.stopOnSignal(Object.assign(() => {}, { listen() {} })), TypeError);
    const me = await client.register({ name: "web", url });
    assert.throws(() => me.report({ status: "busy" }), TypeError);
    assert.throws(() => me.report({ metadata: { count: 1n } }), TypeError);
  });

  await t.test("refused metadata costs neither the status nor later reports", async (t) => {
    const client = connect(t, endpoint);
    const me = await client.register({ name: "web", url });
    me.report({ status: "degraded", metadata: { large: "x".repeat(200_000) } });
    await until("the status arrives", async () => (await client.find())[0].status === "degraded");
    assert.match(client.warnings.join(), /refuses the reported metadata/);
    me.report({ metadata: { load: 0.5 } });
    await until("the load arrives", async () => (await client.find())[0].metadata.load === 0.5);
  });

  await t.test("frequent reports of the load make few changes", async (t) => {
    const client = connect(t, endpoint);
    const me = await client.register({ name: "web", url });
    const [before] = await client.find();
    for (let load = 1; load <= 100; load++) {
      me.report({ metadata: { load } });
      await client.find();
    }
    const after = await until("the last load arrives", async () => (await client.find({ selector: "load=100" }))[0]);
    assert.ok(after.revision - before.revision < 30);
  });

  await t.test("a watch ends by close, by its signal, and with its client", async (t) => {
    const [client, controller] = [connect(t, endpoint), new AbortController()];
    const watches = [client.watch(), client.watch({}, controller), client.watch()];
    const [closed, aborted, last] = watches.map((watch) => watch[Symbol.asyncIterator]());
    for (const events of [closed, aborted, last]) {
      assert.deepEqual((await events.next()).value, { type: "snapshot", instances: [] });
    }
    const ends = [closed.next(), aborted.next(), last.next()];
    watches[0].close();
    assert.equal((await ends[0]).done, true);
    controller.abort(new Error("enough"));
    await assert.rejects(ends[1], /enough/);
    await client.close();
    assert.equal((await ends[2]).done, true);
    await assert.rejects(client.find(), (error) => error instanceof RollcallError && /closed/.test(error));
  });
});

test("a signal cancels each call that waits for a node", async (t) => {
  let arrivals = 0;
  const client = connect(t, (await serve(t, () => arrivals++)).url);
  const calls = [
    (options) => client.find({}, options),
    (options) => client.search("count words", {}, options),
    (options) => client.pick({}, options),
    (options) => client.directory({ name: "web" }, options),
    (options) => client.register({ name: "web", url }, options),
    (options) => client.deregister("web", options),
  ];
  for (const call of calls) {
    const [controller, before] = [new AbortController(), arrivals];
    const cancelled = assert.rejects(call({ signal: controller.signal }), /enough/);
    await until("the request arrives", () => arrivals > before);
    controller.abort(new Error("enough"));
    await cancelled;
  }
});

test("a burst of lookups needs few connections, and holds up no heartbeat", async (t) => {
  const held = [];
  let [isOpen, heartbeats] = [false, 0];
  const lease = { id: 1, ttl_ms: 600_000, heartbeat_interval_ms: 200_000 };
  const server = await serve(t, ({ url, method }, response) => {
    heartbeats += url.endsWith("/heartbeat");
    if (method === "POST" || isOpen)
      response.end(JSON.stringify({ lease, service: { metadata: {} }, services: [], deregistered: true }));
    else held.push(response);
  });
  const [client, { signal }] = [connect(t, server.url), new AbortController()];
  const onWarning = t.mock.fn();
  process.on("warning", onWarning);
  const lookups = Array.from({ length: 200 }, () => client.find({}, { signal }));
  (await client.register({ name: "web", url })).report({ status: "degraded" });
  await until("the heartbeat arrives", () => heartbeats > 0 && held.length >= 20);
  assert.equal(held.length, 20);
  isOpen = true;
  for (const response of held) response.end('{"services": []}');
  assert.equal((await Promise.all(lookups)).length, 200);
  assert.equal(onWarning.mock.callCount(), 0);
  await client.close();
});

test("waiting requests delay neither the read of an own write nor a deregistration", async (t) => {
  const lease = { id: 1, ttl_ms: 600_000, heartbeat_interval_ms: 200_000 };
  const server = await serve(t, async (request, response) => {
    const answer = (revision, body) => response.setHeader("rollcall-revision", revision).end(JSON.stringify(body));
    if (request.url.includes("min_revision=7")) answer(7, { services: ["own"] });
    else if (request.url.includes("name=me")) answer(6, { services: [] });
    else if (request.method === "DELETE") answer(8, { deregistered: true });
    else if ((await text(request)).includes('"me"')) answer(7, { lease, service: { metadata: {} } });
  });
  const client = connect(t, server.url);
  const me = await client.register({ name: "me", url });
  const first = client.find({ name: "me" });
  // The node answers none of these.
  void Promise.allSettled(
    Array.from({ length: 40 }, () => [client.find(), client.registerOnce({ name: "x", url })]).flat(),
  );
  assert.deepEqual(await first, ["own"]);
  await me.close();
  assert.deepEqual(client.warnings, []);
});

test("a refusal is logged also if the first attempt found no node", async (t) => {
  const problem = JSON.stringify({ status: 401, code: "token_invalid", detail: "no", request_id: "1" });
  const server = await serve(t, (_request, response) => response.writeHead(401).end(problem));
  const { port } = server.address();
  server.end();
  const client = connect(t, server.url);
  await client.register({ name: "web", url });
  server.listen(port, "127.0.0.1");
  await until("the refusal is logged", () => client.warnings.length > 1);
  assert.match(client.warnings[1], /token_invalid/);
});

test("the age of a silent watch counts from its last event", async (t) => {
  let streams = 0;
  const server = await serve(t, (_request, response) => {
    if (streams++ === 0)
      response.setHeader("content-type", "text/event-stream").write("event: synced\nid: 0-1\ndata: {}\n\n");
  });
  const directory = await connect(t, server.url).directory({ name: "web" });
  assert.ok((await until("it is stale", () => directory.stalenessMs)) >= 10_000);
});

test("a program starts while no node answers, and is registered later", async (t) => {
  const [endpoint, states] = [`127.0.0.1:${await reservePort()}`, []];
  const client = connect(t, endpoint);
  const me = await client.register({ name: "web", url }, { onState: (state) => states.push(state) });
  assert.equal(me.state, "waiting");
  assert.match(client.warnings.join(), /ECONNREFUSED/);
  await assert.rejects(client.find(), (error) => error instanceof UnavailableError && error.message.includes(endpoint));
  await node(t, endpoint);
  await until("it is registered", () => states.length > 0);
  assert.deepEqual([states, ids(await client.find())], [["held"], [me.id]]);
});
