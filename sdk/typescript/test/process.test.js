import assert from "node:assert/strict";
import { once } from "node:events";
import { Agent, get } from "node:http";
import { createConnection } from "node:net";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { node, serve, startProgram, until } from "./support.js";

/**
 * `/busy` takes a moment, `/slow` answers only after the port has closed, `/events` stays open, and `/bug` throws.
 * `/large` does not fit into the buffers of a connection. The responses ask to keep the connection, as those of MCP do.
 */
const SERVER = `
  let stream;
  const server = http.createServer(({ url }, response) => {
    if (url === "/bug") throw new RangeError("a secret");
    if (url === "/large") return response.end(Buffer.alloc(30e6));
    response.writeHead(200, { Connection: "keep-alive" }).flushHeaders();
    if (url === "/slow") setInterval(() => server.listening || response.writableEnded || response.end("finished"), 300);
    else if (url === "/busy") setTimeout(() => response.end("served"), 200);
    else if (url === "/events") stream = response;
    else response.end("served");
  });
  await events.once(server.listen(process.env.PORT, "127.0.0.1"), "listening");
  const cleanUp = () => {
    console.log("clean");
    stream?.end("data: last\\n\\n");
  };
  client.stopOnSignal(server, { pauseMs: 600_000, cleanUp });
  await client.register({ name: "web", url: await client.ownUrl(process.env.PORT) });
  console.log("registered");
`;

test("with a node", { concurrency: true }, async (t) => {
  const endpoint = await node(t);
  const program = (t, code) => startProgram(t, endpoint, code);

  await t.test("a closed client lets the process end", async (t) => {
    const code = `client.stopOnSignal(() => {});
      await client.register({ name: "web", url: "http://127.0.0.1:9" });
      await client.directory({ name: "web" });
      await client.watch()[Symbol.asyncIterator]().next();
      await client.close();
      console.log(process.listenerCount("SIGTERM"));`;
    const { child, ends } = await program(t, code);
    assert.deepEqual([await child.exit, child.output, await ends()], [0, "0\n", [["active", {}]]]);
  });

  await t.test("a short body that nobody reads does not keep the process", async (t) => {
    const server = await serve(t, (_request, response) =>
      response.write("one", () => setTimeout(() => response.end("two"), 20)),
    );
    server.keepAliveTimeout = 600_000;
    const code = `await client.register({ name: "web", url: "${server.url}" });
      globalThis.response = await (await client.directory({ name: "web" })).fetch("/");
      await client.close();`;
    assert.equal(await (await program(t, code)).child.exit, 0);
  });

  await t.test("a program that only looks up needs no close", async (t) => {
    const { child } = await program(t, "await client.find();");
    assert.deepEqual([await child.exit, child.output], [0, ""]);
  });

  await t.test(
    "SIGTERM keeps the port open, and then waits for requests but not for streams or silent connections",
    async (t) => {
      const { child, client, ends, url } = await program(t, SERVER);
      await child.says("registered");
      child.kill("SIGTERM");
      await until("it is degraded", async () => (await client.find())[0].status === "degraded");
      const slow = await fetch(`${url}/slow`);
      const events = await fetch(`${url}/events`, { headers: { accept: "text/event-stream" } });
      await fetch(`${url}/events`, { method: "POST", headers: { "mcp-method": "subscriptions/listen" } });
      await once(
        createConnection(new URL(url).port, "127.0.0.1").on("error", () => {}),
        "connect",
      );
      child.kill("SIGTERM");
      await assert.rejects(events.text());
      assert.deepEqual([await slow.text(), await child.exit, /clean/.test(child.output)], ["finished", 0, true]);
      assert.deepEqual(await ends(), [["maintenance", { "rollcall-stopping": "true" }]]);
    },
  );

  await t.test("Ctrl-C has no pause, and busy connections do not keep the process", async (t) => {
    const { child, ends, url } = await program(t, SERVER);
    await child.says("registered");
    let answers = 0;
    const callers = [0, 50, 100, 150].map(async (offsetMs) => {
      const agent = new Agent({ keepAlive: true });
      await sleep(offsetMs);
      for (; ; answers++) await text((await once(get(`${url}/busy`, { agent }), "response"))[0]);
    });
    const refused = Promise.allSettled(callers);
    await until("the callers are served", () => answers >= 8);
    child.kill("SIGINT");
    await until("the process has ended", () => child.exitCode !== null);
    await refused;
    assert.deepEqual([child.exitCode, (await ends()).length], [0, 1]);
  });

  await t.test(
    "a stop waits for a slow reader and for queued requests, but not for those of a lost caller",
    async (t) => {
      const { child, url } = await program(t, SERVER);
      await child.says("registered");
      const [large] = await once(get(`${url}/large`), "response");
      const [lost, patient] = [0, 1].map(() => createConnection(new URL(url).port, "127.0.0.1"));
      for (const socket of [lost, patient]) {
        socket.write("GET /slow HTTP/1.1\r\nHost: web\r\n\r\n".repeat(2));
        await once(socket, "readable");
      }
      lost.destroy();
      child.kill("SIGINT");
      const answers = text(patient);
      await until("the port is closed", () => fetch(url).then(({ body }) => body.cancel(), Boolean));
      assert.equal((await text(large)).length, 30e6);
      assert.deepEqual([(await answers).match(/finished/g).length, await child.exit], [2, 0]);
    },
  );

  await t.test("the clean-up can still end a stream of notifications", async (t) => {
    const { child, url } = await program(t, SERVER);
    await child.says("registered");
    const [events] = await once(get(`${url}/events`, { headers: { accept: "text/event-stream" } }), "response");
    child.kill("SIGINT");
    assert.deepEqual([await text(events), await child.exit], ["data: last\n\n", 0]);
  });

  await t.test("an uncaught exception is a crash, whose message stays in the process", async (t) => {
    const { child, ends, url } = await program(t, SERVER);
    await child.says("registered");
    await assert.rejects(fetch(`${url}/bug`));
    assert.equal(await child.exit, 1);
    assert.match(child.output, /RangeError: a secret/);
    assert.deepEqual(await ends(), [["error", { "rollcall-crashed": "RangeError" }]]);
  });

  await t.test("the program's own handler decides whether an exception ends it", async (t) => {
    const { child, client, url } = await program(
      t,
      `${SERVER} process.on("uncaughtException", () => console.log("caught"));`,
    );
    await child.says("registered");
    fetch(`${url}/bug`).catch(() => {});
    await child.says("caught");
    assert.equal(await (await fetch(url)).text(), "served");
    assert.equal((await client.find())[0].status, "active");
  });
});
