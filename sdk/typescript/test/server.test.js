// What the SDK does with the server of `stopOnSignal`: it lets streams finish, and notices if nobody can call it.

import assert from "node:assert/strict";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { Agent, get, request } from "node:http";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { connect, node, reservePort, SDK, scratch, serve, start, startProgram, until } from "./support.js";

const EVENTS = { accept: "text/event-stream" };

/** `/ask` is a stream that `/answer` ends, `/idle` stays open, `/busy` takes a moment, and `/close` closes the server. */
const SERVER = `
  const questions = new Map();
  const server = http.createServer((request, response) => {
    const [path, id] = request.url.split("?");
    if (path === "/busy") return setTimeout(() => response.end("served"), 200);
    if (path === "/ask") questions.set(id, response);
    if (path === "/ask" || path === "/idle") {
      return response.writeHead(200, { "content-type": "text/event-stream" }).flushHeaders();
    }
    if (path === "/answer") questions.get(id).end("finished");
    if (path === "/notify") return request.resume().on("end", () => response.writeHead(202).end());
    if (path === "/close") server.close();
    response.end();
  });
  await events.once(server.listen(process.env.PORT, "127.0.0.1"), "listening");
  const register = async () => client.register({ name: "web", url: await client.ownUrl(process.env.PORT) });
`;

/** Sends a request by a new connection, and returns when the head of its response is there. */
async function send(url, method = "POST", headers = {}, body = undefined) {
  const [response] = await once(request(url, { method, headers, agent: false }).end(body), "response");
  return response.on("error", () => {});
}

const isRefused = (url) => send(url).then((response) => !response.resume(), Boolean);
const untilEnded = (child) => until("the process has ended", () => child.exitCode !== null);

test("with a node", { concurrency: 4 }, async (t) => {
  const endpoint = await node(t);
  const cases = [];
  const check = (name, body) => cases.push(t.test(name, body));

  async function program(t, code) {
    const started = await startProgram(t, endpoint, `${SERVER} ${code}; console.log("ready");`);
    await started.child.says("ready");
    return started;
  }

  check("the port stays open for the answer to a stream's question, but not for later streams", async (t) => {
    const { child, url } = await program(t, "client.stopOnSignal(server, { pauseMs: 0 }); await register()");
    const early = await send(`${url}/ask?early`);
    await send(`${url}/idle`, "GET", EVENTS);
    child.kill("SIGTERM");
    await child.says("the stop waits for open requests");
    const late = await send(`${url}/ask?late`, "POST", EVENTS);
    const answeredAt = performance.now();
    await send(`${url}/answer?early`);
    assert.equal(await text(early), "finished");
    await until("the port is closed", () => isRefused(url));
    assert.ok(performance.now() - answeredAt >= 900, "the client has a second for a request that follows its call");
    assert.equal(child.exitCode, null);
    late.destroy();
    assert.equal(await child.exit, 0);
  });

  check("the stream of a cancelled MCP call holds nothing up, but other calls do", async (t) => {
    const { child, url } = await program(t, "client.stopOnSignal(server, { pauseMs: 0 }); await register()");
    const post = (path, session, message) =>
      send(url + path, "POST", { "mcp-session-id": session }, JSON.stringify(message));
    await post("/ask?cancelled", "one", { method: "tools/call", id: 1 });
    const sameSession = await post("/ask?same-session", "one", { method: "tools/call", id: 2 });
    const sameId = await post("/ask?same-id", "two", { method: "tools/call", id: 1 });
    await post("/notify", "one", { method: "notifications/cancelled", params: { requestId: 1 } });
    child.kill("SIGTERM");
    await child.says("the stop waits for open requests");
    await send(`${url}/answer?same-session`);
    assert.equal(await text(sameSession), "finished");
    await send(`${url}/answer?same-id`);
    assert.equal(await text(sameId), "finished");
    await untilEnded(child);
  });

  check("an idle stream does not hold up a clean-up that waits for the server", async (t) => {
    const cleanUp = "() => new Promise((done) => server.close(done))";
    const { child, url } = await program(t, `client.stopOnSignal(server, { cleanUp: ${cleanUp} }); await register()`);
    await send(`${url}/idle`, "GET", EVENTS);
    child.kill("SIGINT");
    await untilEnded(child);
  });

  check("if other code closes the server, the process ends despite busy callers and a directory", async (t) => {
    const code = `await register();
      client.stopOnSignal(server, { cleanUp: () => console.log("clean") });
      await client.directory({ name: "web" })`;
    const { child, ends, url } = await program(t, code);
    await send(`${url}/idle`, "GET", EVENTS);
    let answers = 0;
    const agent = new Agent({ keepAlive: true });
    const busy = assert.rejects(async () => {
      for (; ; answers++) await text((await once(get(`${url}/busy`, { agent }), "response"))[0]);
    });
    await until("the caller is served", () => answers > 0);
    await send(`${url}/close`);
    await untilEnded(child);
    await busy;
    assert.deepEqual([child.exitCode, await ends()], [0, [["maintenance", { "rollcall-stopping": "true" }]]]);
    assert.match(child.output, /other code has closed its server/);
    assert.doesNotMatch(child.output, /clean/);
  });

  check("another handler of SIGTERM ends the pause by closing the server, and can finish its work", async (t) => {
    const code = `client.stopOnSignal(server, { pauseMs: 600_000, cleanUp: () => console.log("clean") });
      process.on("SIGTERM", () => server.close(() => setTimeout(() => console.log("saved"), 2_000)));
      await register()`;
    const { child, ends } = await program(t, code);
    child.kill("SIGTERM");
    await untilEnded(child);
    assert.deepEqual([await child.exit, (await ends()).length], [0, 1]);
    assert.match(child.output, /saved\nclean/);
  });

  for (const successor of ["server", "http.createServer()"]) {
    check(`an instance returns if ${successor} listens at the closed port`, async (t) => {
      const code = `client.stopOnSignal(server);
        (await register()).report({ status: "degraded" });
        setInterval(() => {}, 1_000);
        process.on("SIGHUP", () => ${successor}.listen(process.env.PORT, "127.0.0.1"))`;
      const { child, client, url } = await program(t, code);
      await send(`${url}/close`);
      await until("it is gone", async () => (await client.find()).length === 0);
      child.kill("SIGHUP");
      const { status, metadata } = await until("it is back", async () => (await client.find())[0]);
      assert.deepEqual([status, metadata], ["degraded", {}]);
    });
  }

  check("the instance of another server stays if one server closes", async (t) => {
    const port = await reservePort();
    const code = `client.stopOnSignal(server);
      http.createServer().listen(${port}, "127.0.0.1");
      await client.register({ name: "other", url: await client.ownUrl(${port}) });
      await register()`;
    const { client, url } = await program(t, code);
    await send(`${url}/close`);
    await until("one is gone", async () => (await client.find({ name: "web" })).length === 0);
    assert.equal((await client.find({ name: "other" }))[0].status, "active");
  });

  for (const listens of [true, false]) {
    check(`a worker ends that is disconnected ${listens ? "after" : "before"} it listens behind a proxy`, async (t) => {
      const client = connect(t, endpoint);
      const file = join(scratch(t), "cluster.mjs");
      const code = `import cluster from "node:cluster"; import { once } from "node:events"; import http from "node:http";
        import { Client } from "${SDK}";
        if (cluster.isPrimary) {
          const worker = cluster.fork().on("message", () => worker.disconnect());
          process.on("SIGTERM", () => worker.process.kill("SIGKILL"));
        } else {
          const client = new Client({ endpoints: "${endpoint}", tenant: "${client.tenant}" });
          const server = http.createServer();
          client.stopOnSignal(server);
          if (${listens}) await once(server.listen(${await reservePort()}, "127.0.0.1"), "listening");
          await client.register({ name: "web", url: "https://127.0.0.1:${await reservePort()}" });
          process.send("ready");
        }`;
      writeFileSync(file, code);
      const primary = start(t, [process.execPath, file]);
      try {
        await untilEnded(primary);
        assert.deepEqual([primary.exitCode, await client.find()], [0, []]);
      } finally {
        // A worker that hangs would outlive its primary.
        primary.kill("SIGTERM");
        await primary.exit;
      }
    });
  }

  check("an instance stops that is registered after its server was closed", async (t) => {
    const code = `client.stopOnSignal(server);
      server.close();
      await new Promise((resolve) => setTimeout(resolve, 1_000));
      await register()`;
    const { child, ends } = await program(t, code);
    await untilEnded(child);
    assert.equal((await ends()).length, 1);
  });

  for (const isServerFirst of [true, false]) {
    check(`only a wrong address is an error, with stopOnSignal ${isServerFirst ? "first" : "last"}`, async (t) => {
      const proxy = await serve(t, () => {});
      const steps = [
        "client.stopOnSignal(server);",
        `const urls = {
          right: await client.ownUrl(process.env.PORT),
          proxied: await client.ownUrl(${proxy.address().port}),
          published: "http://127.0.0.1:${await reservePort()}",
          "wrong-host": "http://127.0.0.2:" + process.env.PORT,
          "wrong-port": await client.ownUrl(${await reservePort()}),
        };
        for (const [name, url] of Object.entries(urls)) await client.register({ name, url });`,
      ];
      const { child } = await program(t, (isServerFirst ? steps : steps.reverse()).join(""));
      await child.says("wrong-port: nobody can call it");
      const blamed = [...child.output.matchAll(/ERROR: instance \S+ of (\S+):/g)].map(([, name]) => name);
      assert.deepEqual(blamed, ["wrong-host", "wrong-port"]);
      assert.match(child.output, /nothing listens at 127\.0\.0\.2:\d+\. Its server listens at 127\.0\.0\.1:/);
    });
  }

  await Promise.all(cases);
});
