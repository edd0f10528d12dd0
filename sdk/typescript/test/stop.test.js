// What a stop does with the calls of MCP sessions and the subscriptions of A2A, and the guide's handler without the SDK.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { Agent, request } from "node:http";
import { connect } from "node:net";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { HOME, reservePort, start, until } from "./support.js";

/** `/open?ID` is a stream. `/write?ID` and `/end?ID` give it their body. Other paths answer with the body's size. */
const SERVER = `
  import { once } from "node:events"; import http from "node:http"; import { text } from "node:stream/consumers";
  const streams = new Map();
  const server = http.createServer(async (request, response) => {
    const [path, id] = request.url.split("?");
    const body = await text(request);
    // MCP's transport does so too.
    if (id) response.setHeader("connection", "keep-alive");
    if (path.startsWith("/open")) {
      streams.set(id, response);
      return response.writeHead(200, { "content-type": "text/event-stream" }).flushHeaders();
    }
    if (id) streams.get(id)[path.slice(1)](body);
    response.end(String(body.length));
  });
  await once(server.listen(process.env.PORT, "127.0.0.1"), "listening");
`;

const WITH_SDK = `import { Client } from "rollcall-client";
  new Client({ endpoints: "127.0.0.1:" + process.env.PORT }).stopOnSignal(server, { pauseMs: 0 });`;

const rpc = (method, params = {}) => JSON.stringify({ jsonrpc: "2.0", id: 7, method, params });
const event = (content) => `data: ${JSON.stringify(content)}\n\n`;
const inSession = (session) => ({ headers: { "mcp-session-id": session } });

async function program(t, code) {
  const port = await reservePort();
  const source = `${SERVER} ${code}; console.log("ready");`;
  const child = start(t, [process.execPath, "--input-type=module", "--eval", source], { env: { PORT: port } });
  await child.says("ready");
  async function send(path, body, options = {}) {
    const sent = request(`http://127.0.0.1:${port}${path}`, { method: "POST", agent: false, ...options });
    const [response] = await once(sent.end(body), "response");
    return response.on("error", () => {});
  }
  async function isClosed() {
    const socket = connect(port, "127.0.0.1");
    return await once(socket, "connect").then(() => !socket.destroy(), Boolean);
  }
  return { child, port, send, untilClosed: () => until("the port is closed", isClosed) };
}

async function stop(child) {
  child.kill("SIGTERM");
  await child.says("the stop waits for open requests");
}

test("a stop", { concurrency: true }, async (t) => {
  const cases = [];
  const check = (name, body) => cases.push(t.test(name, { timeout: 180_000 }, body));

  check("keeps the port open for the admitted calls of a session, and refuses later ones", async (t) => {
    const { child, port, send, untilClosed } = await program(t, WITH_SDK);
    const call = rpc("tools/call", { text: "x".repeat(200_000) });
    const first = await send("/open?first", call, inSession("one"));
    await stop(child);
    const admitted = await send("/open?admitted", call, inSession("two"));
    const outside = await send("/open?outside", call);
    await send("/end?first");
    await text(first);

    const ended = await send("/", call, inSession("one"));
    assert.equal(ended.statusCode, 404);
    assert.equal(JSON.parse(await text(ended)).id, 7);
    assert.equal((await send("/", `[${call}]`, inSession("two"))).statusCode, 503);
    const answer = JSON.stringify({ id: 1, result: "x".repeat(200_000) });
    // This outlasts the extra second.
    for (const end = Date.now() + 1_500; Date.now() < end; ) {
      for (const body of [answer, rpc("tools/list"), rpc("ping"), '{"method":"notifications/progress"}', "no JSON"]) {
        assert.equal(await text(await send("/", body, inSession("two"))), String(body.length));
      }
    }
    const early = connect(port, "127.0.0.1");
    await once(early, "connect");
    await send("/end?admitted", "finished");
    assert.equal(await text(admitted), "finished");
    await untilClosed();
    const byOpenConnection = { ...inSession("two"), agent: undefined, createConnection: () => early };
    assert.equal((await send("/", call, byOpenConnection)).statusCode, 404);
    outside.destroy();
    assert.equal(await child.exit, 0);
  });

  for (const [method, state] of [
    ["SubscribeToTask", { task: { status: { state: "TASK_STATE_INPUT_REQUIRED" } } }],
    ["tasks/resubscribe", { status: { state: "auth-required" } }],
  ]) {
    check(`does not wait for ${method} if the task waits for its caller, but for a message`, async (t) => {
      const { child, send } = await program(t, WITH_SDK);
      await send("/open?subscription", rpc(method));
      const message = await send("/open?message", rpc("SendStreamingMessage"));
      await send("/write?subscription", event({ result: state }) + event({ result: { artifactUpdate: {} } }));
      await send("/write?message", event({ result: state }));
      await stop(child);
      await send("/end?message", "finished");
      assert.match(await text(message), /finished$/);
      assert.equal(await child.exit, 0);
    });
  }

  check("waits for a subscription by GET to a task that works again", async (t) => {
    const { child, send } = await program(t, WITH_SDK);
    const options = { method: "GET", headers: { accept: "text/event-stream" } };
    const subscription = await send("/open/tasks/1:subscribe?task", undefined, options);
    await send("/write?task", event({ task: { status: { state: "TASK_STATE_INPUT_REQUIRED" } } }));
    await send("/write?task", event({ statusUpdate: { status: { state: "TASK_STATE_WORKING" } } }));
    await stop(child);
    await send("/end?task", "finished");
    assert.match(await text(subscription), /finished$/);
    assert.equal(await child.exit, 0);
  });

  check("by the guide's handler lets a call finish that comes on a kept connection", async (t) => {
    const guide = readFileSync(join(HOME, "../../docs/guides/deploy-node.md"), "utf8");
    const [, handler] = guide.match(/tested: node-run-handler -->\n```js\n(.*?)```/s);
    // When the port is closed, only a signal can still tell the program to end its oldest stream.
    const signals = `process.on("SIGTERM", () => console.log("stopping"));
      process.on("SIGHUP", () => [...streams.values()].find((stream) => !stream.writableEnded).end("finished"))`;
    const { child, send, untilClosed } = await program(t, handler + signals);
    const finish = (stream) => child.kill("SIGHUP") && text(stream);
    const kept = { agent: new Agent({ keepAlive: true, maxSockets: 1 }) };
    const first = await send("/open?first");
    child.kill("SIGTERM");
    await child.says("stopping");
    const plain = (await send("/", "", kept)).resume();
    const second = await send("/open?second", "", kept);
    const third = await send("/open?third");
    await finish(first);
    await untilClosed();
    await finish(second);
    const last = await send("/open?last", "", kept);
    await finish(third);
    assert.equal(await finish(last), "finished");
    assert.equal(plain.headers.connection, "close");
    assert.equal(await child.exit, 0);
  });

  await Promise.all(cases);
});
