// What the scenarios of the contract leave out: odd chunks, concurrency, and the habits of real servers.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { json } from "node:stream/consumers";
import { test } from "node:test";
import { setImmediate as nextTick } from "node:timers/promises";
import { connect, node, reservePort, serve, until } from "./support.js";

const EVENTS = { "content-type": "text/event-stream" };

/** So many that chance cannot keep them all at one of two replicas. */
const REPEATS = 24;

const repeat = (action) => Promise.all(Array.from({ length: REPEATS }, action));
const replicaOf = (response) => response.headers.get("rollcall-instance");
const rpc = (method, params, id = 1) => ({ jsonrpc: "2.0", id, method, params });

/** An MCP server with sessions. `log` gets the method of each request that it accepts. */
function sessionServer(log, unknownStatus = 404) {
  const sessions = new Map();
  const handle = async (id, request, response) => {
    const { method = request.method } = request.method === "POST" ? await json(request) : {};
    if (method === "initialize") {
      if (handle.refusal) return response.writeHead(handle.refusal, { "www-authenticate": "Bearer" }).end();
      const session = randomUUID();
      sessions.set(session, id);
      response.setHeader("mcp-session-id", session);
    } else if (sessions.get(request.headers["mcp-session-id"]) !== id) {
      return response.writeHead(unknownStatus).end("No valid session ID provided");
    }
    if (method === "GET") return response.writeHead(404).end();
    log.push(`${method} ${request.headers.authorization ?? ""}`.trim());
    response.end(JSON.stringify({ jsonrpc: "2.0", id: 1, result: {} }));
  };
  return Object.assign(handle, { sessions });
}

test("with a node", async (t) => {
  const endpoint = await node(t);

  async function replicas(t, handler, nameOf = () => "web") {
    const client = connect(t, endpoint);
    const servers = {};
    const kept = [];
    for (const id of "ab") {
      servers[id] = await serve(t, (request, response) => handler(id, request, response));
      kept.push(await client.register({ id, name: nameOf(id), url: servers[id].url, ttl_ms: 600_000 }));
    }
    const directory = await client.directory({}, { renewSessions: true });
    const post = (url, body, headers) => directory.fetch(url, { method: "POST", body: JSON.stringify(body), headers });
    return { client, directory, servers, kept, post };
  }

  async function session(t, handler) {
    const all = await replicas(t, handler);
    const opened = await all.post("/", rpc("initialize", { protocolVersion: "2025-11-25" }));
    const headers = { "mcp-session-id": opened.headers.get("mcp-session-id"), "mcp-protocol-version": "2025-11-25" };
    const call = (more) => all.post("/", rpc("tools/call"), { ...headers, ...more });
    return { ...all, headers, call, home: all.servers[replicaOf(opened)] };
  }

  await t.test("an A2A id is noted wherever the chunks end, and also after a large artifact", async (t) => {
    const { post, directory } = await replicas(t, async (_id, request, response) => {
      if (request.url !== "/begin") return response.end();
      const artifacts = [{ text: '"}\\'.repeat(30_000), id: "theirs" }];
      const result = { artifacts, contextId: `é"${randomUUID()}`, id: randomUUID(), metadata: { taskId: "theirs" } };
      const event = Buffer.from(`: "ping\n\ndata: ${JSON.stringify({ id: "theirs", result })}\n\n`);
      response.writeHead(200, EVENTS).write(event.subarray(0, -160));
      for (const byte of event.subarray(-160)) await nextTick(response.write(Buffer.of(byte)));
    });
    const response = await post("/begin", rpc("message/stream", { message: {} }));
    let text = "";
    for await (const chunk of response.body.pipeThrough(new TextDecoderStream())) {
      text += chunk;
      if (text.endsWith("}\n\n")) break;
    }
    const { id, contextId } = JSON.parse(text.split("data:")[1]).result;
    const reached = async (send) => [...new Set((await repeat(send)).map(replicaOf))].sort();
    for (const send of [
      () => post("/", rpc("message/send", { message: { contextId } })),
      () => post("/", rpc("tasks/cancel", { id })),
      () => post("/", rpc("GetTaskPushNotificationConfig", { taskId: id, id: "other" })),
      () => post("/v1/message:send", { message: { task_id: id } }),
      () => directory.fetch(`/v1/tasks/${id}:subscribe`),
    ])
      assert.deepEqual(await reached(send), [replicaOf(response)]);
    assert.deepEqual(await reached(() => post("/", rpc("tasks/get", { id: "theirs" }))), ["a", "b"]);
  });

  await t.test("concurrent first messages of the client's own context go to one replica", async (t) => {
    const { post } = await replicas(t, (_id, _request, response) => response.end());
    const responses = await repeat(() => post("/", rpc("SendMessage", { message: { contextId: "mine" } })));
    assert.equal(new Set(responses.map(replicaOf)).size, 1);
  });

  await t.test("a task of an earlier process stays with the replica that turns out to have it", async (t) => {
    const { post } = await replicas(t, (id, _request, response) => {
      response.end(JSON.stringify(id === "a" ? { error: {} } : { result: { id: "old" } }));
    });
    const getTask = () => post("/", rpc("GetTask", { id: "old" }));
    await until("the task is found", async () => (await (await getTask()).json()).result);
    assert.deepEqual([...new Set((await repeat(getTask)).map(replicaOf))], ["b"]);
  });

  await t.test("a context that the program passes on to another agent goes to that agent", async (t) => {
    const { post, servers } = await replicas(t, (_id, _request, response) => response.end(), String);
    for (const id of "abab")
      assert.equal(replicaOf(await post(servers[id].url, rpc("SendMessage", { message: { contextId: "c" } }))), id);
  });

  await t.test("a message for an unknown task stays at the URL that the program has", async (t) => {
    const { post, servers } = await replicas(t, (_id, _request, response) => response.end());
    const responses = await repeat(() => post(servers.a.url, rpc("SendMessage", { message: { taskId: "old" } })));
    assert.deepEqual([...new Set(responses.map(replicaOf))], ["a"]);
  });

  await t.test("a late answer confirms no question of the renewed session", async (t) => {
    const answers = [];
    let sessions = 0;
    const { post, call, headers } = await session(t, async (_id, request, response) => {
      const message = await json(request);
      if (message.method === "initialize") response.setHeader("mcp-session-id", `s${++sessions}`);
      else if (request.headers["mcp-session-id"] === "s1") return response.writeHead(404).end();
      if (!message.method) answers.push(message);
      if (message.method !== "tools/call") return response.end('{"result":{}}');
      const event = Buffer.from(`id: 1\r\ndata: ${JSON.stringify(rpc("elicitation/create", "é", 0))}\r\n\r\n`);
      response.writeHead(200, EVENTS);
      for (const byte of event) await nextTick(response.write(Buffer.of(byte)));
      response.end();
    });
    const question = JSON.parse((await (await call()).text()).split("data:")[1]);
    assert.equal(question.params, "é");
    await post("/", { jsonrpc: "2.0", id: 0, result: "late" }, headers);
    await post("/", { jsonrpc: "2.0", id: question.id, result: "meant" }, headers);
    assert.deepEqual(answers, [{ jsonrpc: "2.0", id: 0, result: "meant" }]);
  });

  await t.test("a call with numbered events is resumed, and fails once its session is gone", async (t) => {
    let isGone = false;
    const { directory, call, headers } = await session(t, async (_id, request, response) => {
      if (isGone) return response.writeHead(404).end();
      if (request.method === "GET") return response.writeHead(200, EVENTS).end('data: {"id":1,"result":{}}\n\n');
      if ((await json(request)).method === "initialize") return response.setHeader("mcp-session-id", "s").end("{}");
      response.writeHead(200, EVENTS).write("id: e1\ndata:\n\n", () => response.socket.end());
    });
    await assert.rejects((await call()).text(), /broke off/);
    const resume = async () => {
      const more = { accept: "text/event-stream", "last-event-id": "e1" };
      const response = await directory.fetch("/", { headers: { ...headers, ...more } });
      return JSON.parse((await response.text()).split("data:")[1]);
    };
    assert.deepEqual(await resume(), { id: 1, result: {} });
    isGone = true;
    const { id, error } = await resume();
    assert.deepEqual([id, error.code], [1, -32_603]);
  });

  await t.test("a session that was renewed at a stateless server is renewed again after a rollback", async (t) => {
    let current = "first";
    const { call } = await session(t, async (_id, request, response) => {
      const asked = request.headers["mcp-session-id"];
      if ((await json(request)).method === "initialize") current && response.setHeader("mcp-session-id", current);
      else if (asked !== current) return response.writeHead(asked ? 404 : 400).end("Missing session ID");
      response.end('{"result":{}}');
    });
    for (current of [undefined, "third"]) assert.equal((await call()).status, 200);
  });

  await t.test("a message to one agent's URL never goes to another agent of the directory", async (t) => {
    const { post, servers } = await replicas(t, (_id, _request, response) => response.end(), String);
    const responses = await repeat(() => post(servers.a.url, rpc("SendMessage", { message: {} })));
    assert.deepEqual([...new Set(responses.map(replicaOf))], ["a"]);
  });

  await t.test("a card of A2A 0.3 that says localhost claims only the paths of A2A there", async (t) => {
    const local = await serve(t, (_request, response) => response.end("local"));
    const card = JSON.stringify({ url: local.url, skills: [] });
    const { post, directory } = await replicas(t, (_id, _request, response) => response.end(card));
    await (await directory.fetch("/.well-known/agent-card.json")).json();
    assert.ok(replicaOf(await post(local.url, rpc("message/send", { message: {} }))));
    assert.ok(replicaOf(await post(`${local.url}/v1/message:send`, { message: {} })));
    assert.equal(await (await post(`${local.url}/login`, {})).text(), "local");
  });

  for (const status of [404, 400])
    await t.test(`concurrent calls renew a session once after a ${status}, with their credentials`, async (t) => {
      const log = [];
      const server = sessionServer(log, status);
      const { call, client, home, servers } = await session(t, server);
      server.sessions.clear();
      log.length = 0;
      const responses = await repeat(() => call({ authorization: "new" }));
      assert.ok(responses.every((response) => servers[replicaOf(response)] !== home));
      const calls = Array(REPEATS).fill("tools/call new");
      assert.deepEqual(log, ["initialize new", "notifications/initialized new", ...calls]);
      assert.match(client.warnings.join("\n"), /^.*renewed it at [ab], without its state$/);
    });

  await t.test("neither a server without GET nor the DELETE of a lost session causes a renewal", async (t) => {
    const log = [];
    const { directory, headers, home } = await session(t, sessionServer(log));
    assert.equal((await directory.fetch("/", { headers })).status, 404);
    home.end();
    const end = () => directory.fetch("/", { method: "DELETE", headers }).catch(() => {});
    assert.equal((await until("the idle connection has closed", end)).status, 204);
    assert.deepEqual(log, ["initialize"]);
  });

  await t.test("a session does not use the idle connections of a replica that is about to close them", async (t) => {
    const server = sessionServer([]);
    const sockets = new Set();
    const { call, kept, directory } = await session(t, (id, request, response) => {
      sockets.add(request.socket);
      return server(id, request, response);
    });
    for (const registration of kept) void registration.stop({ pauseMs: 600_000 });
    await until("the replicas stop", () => directory.instances.every(({ status }) => status === "degraded"));
    for (let count = 0; count < 3; count++) await (await call()).text();
    assert.equal(sockets.size, 4);
  });

  await t.test("the program sees it if a renewal needs new credentials", async (t) => {
    const server = sessionServer([]);
    const { call } = await session(t, server);
    server.sessions.clear();
    server.refusal = 401;
    assert.equal((await call()).headers.get("www-authenticate"), "Bearer");
    server.refusal = undefined;
    assert.equal((await call()).status, 200);
  });

  await t.test("an MCP stream gets an error event only if its result can no longer come", async (t) => {
    const progress = 'data: {"method":"notifications/progress","params":{"result":1}}\n\n';
    const streams = { "/none": progress, "/resumable": `id: 1\n${progress}`, "/done": 'data: {"result":{}}\n\n' };
    const { post } = await replicas(t, (_id, { url }, response) => response.writeHead(200, EVENTS).end(streams[url]));
    const read = async (path) => await (await post(path, rpc("tools/call"), { "mcp-protocol-version": "x" })).text();
    assert.match(await read("/none"), /\n\nevent: message\ndata: \{"jsonrpc":"2.0","id":1,"error":.*\n\n$/);
    for (const path of ["/resumable", "/done"]) assert.equal(await read(path), streams[path]);
  });

  await t.test("a stream counts as unanswered, but not a response that nobody reads", async (t) => {
    const { directory } = await replicas(t, (_id, { url }, response) => {
      if (url === "/stream") response.write("begun");
      else response.end(url === "/large" ? Buffer.alloc(8 << 20) : "");
    });
    const reached = async () => {
      const ids = new Set();
      for (let count = 0; count < 4; count++) ids.add(replicaOf(await directory.fetch("/")));
      return ids;
    };
    const unread = await directory.fetch("/large");
    await until("both replicas get calls", async () => (await reached()).size === 2);
    const stream = await directory.fetch("/stream");
    assert.ok(!(await reached()).has(replicaOf(stream)));
    await Promise.all([stream.body.cancel(), unread.body.cancel()]);
    assert.equal((await reached()).size, 2);
  });

  await t.test("the directory's fetch can be the global one", async (t) => {
    const other = await serve(t, (_request, response) => response.end("other"));
    const { directory } = await replicas(t, (_id, _request, response) => {
      response.writeHead(302, { location: other.url }).end();
    });
    const original = globalThis.fetch;
    t.after(() => Object.assign(globalThis, { fetch: original }));
    globalThis.fetch = directory.fetch;
    for (const url of [other.url, "http://agent"]) assert.equal(await (await fetch(url)).text(), "other");
    directory.close();
    assert.equal(await (await fetch(other.url)).text(), "other");
  });

  await t.test("a directory that does not wait says why it is empty, and serves a first call if it can", async (t) => {
    const { client } = await replicas(t, (_id, _request, response) => response.end());
    assert.ok((await (await client.directory({ name: "web" }, { wait: false })).fetch("/")).ok);
    const byTask = await client.directory({ task: "fold paper cranes" }, { wait: false });
    await assert.rejects(byTask.fetch("/"), { code: "nobody_fits", message: /fold paper cranes/ });
    assert.throws(() => byTask.pick(), { code: "nobody_fits" });
    const withoutNode = await connect(t, `127.0.0.1:${await reservePort()}`).directory({}, { wait: false });
    await assert.rejects(withoutNode.fetch("/"), { name: "UnavailableError", message: /ECONNREFUSED/ });
    await assert.rejects(client.directory({ name: [] }, { wait: false }), TypeError);
  });
});
