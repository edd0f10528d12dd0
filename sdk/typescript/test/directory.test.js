import assert from "node:assert/strict";
import { Readable } from "node:stream";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { UnavailableError } from "../dist/index.js";
import { connect, node, serve, until } from "./support.js";

/** Answers with the replica's id and what it was asked. */
async function echo(id, request, response) {
  response.end(`${id} ${request.method} ${request.url} ${await text(request)}`.trim());
}

test("with a node", async (t) => {
  const endpoint = await node(t);

  /** Starts and registers a replica for each id, and opens their directory. */
  async function replicas(t, ids, handler = echo, path = "") {
    const [client, servers, kept] = [connect(t, endpoint), {}, {}];
    for (const id of ids) {
      servers[id] = await serve(t, (request, response) => handler(id, request, response));
      kept[id] = await client.register({ id, name: "web", url: servers[id].url + path, ttl_ms: 600_000 });
    }
    const directory = await client.directory({ name: "web" });
    // Libraries call it as a plain function.
    const { fetch } = directory;
    const ask = async (input, init) => await (await fetch(input, init)).text();
    return { directory, fetch, ask, servers, kept };
  }

  await t.test("URLs lead below that of the instance", async (t) => {
    const { ask } = await replicas(t, "a", echo, "/v1?key=k");
    const other = await serve(t, (request, response) => echo("other", request, response));
    const cases = {
      "http://agent": "a GET /v1?key=k",
      "/tasks?n=a%20b": "a GET /v1/tasks?key=k&n=a%20b",
      "http://web/v1/tasks": "a GET /v1/tasks?key=k",
      "http://agent/v10": "a GET /v1/v10?key=k",
      "http://agent/.well-known/x": "a GET /.well-known/x?key=k",
      [`${other.url}/token`]: "other GET /token",
    };
    for (const [url, answer] of Object.entries(cases)) assert.equal(await ask(url), answer);
    const request = new Request(new URL("http://agent/x"), { method: "PUT", body: "été" });
    assert.equal(await ask(request), "a PUT /v1/x?key=k été");
    // OpenAI's client asks for this before its first upload.
    assert.equal(await ask("data:,"), "");
    await assert.rejects(ask("https://agent"), { code: "nobody_fits" });
  });

  await t.test("a body goes whole to the next replica if the first is dead", async (t) => {
    const { ask, servers } = await replicas(t, "ab");
    servers.a.end();
    for (let count = 0; count < 2; count++) {
      const body = Readable.toWeb(Readable.from([Buffer.from("one"), Buffer.from("two")]));
      assert.equal(await ask("/", { method: "POST", body, duplex: "half" }), "b POST / onetwo");
    }
    servers.b.end();
    await until("no replica accepts a call", () =>
      ask("/").catch(
        (error) =>
          error instanceof UnavailableError && !error.mayHaveBeenApplied && /a at.*b at|b at.*a at/.test(error),
      ),
    );
  });

  await t.test("a redirect stays with its replica, and takes no credentials elsewhere", async (t) => {
    const other = await serve(t, ({ headers }, response) => response.end(`token ${headers.authorization}`));
    const { ask, fetch } = await replicas(t, "ab", (id, request, response) => {
      const [status, location] =
        { "/mcp": [307, `/${id}`], "/form": [303, `/${id}`], "/out": [302, other.url], "/loop": [302, "/loop"] }[
          request.url
        ] ?? [];
      return status ? response.writeHead(status, { location }).end() : echo(id, request, response);
    });
    assert.match(await ask("/mcp", { method: "POST", body: "x" }), /^(.) POST \/\1 x$/);
    assert.match(await ask("/form", { method: "POST", body: "x" }), /^(.) GET \/\1$/);
    assert.equal(await ask("/out", { headers: { authorization: "secret" } }), "token undefined");
    assert.equal((await fetch("/mcp", { redirect: "manual" })).status, 307);
    await assert.rejects(ask("/loop"), /too often/);
  });

  await t.test("a call that a replica has answered by a redirect may have been applied", async (t) => {
    const { ask, servers } = await replicas(t, "a", (id, _request, response) => {
      response.writeHead(303, { location: "/result", connection: "close" }).end();
      servers[id].close();
    });
    await assert.rejects(ask("/", { method: "POST" }), { name: "UnavailableError", mayHaveBeenApplied: true });
  });

  await t.test("neither a stalled upload nor an odd status hangs a call", async (t) => {
    const { ask } = await replicas(t, "a", (_id, { url, socket }) => {
      socket.write(`HTTP/1.1 ${url.slice(1)} Odd\r\nconnection: upgrade\r\nupgrade: x\r\n\r\n`);
    });
    const stalled = { method: "POST", body: new ReadableStream(), duplex: "half", signal: AbortSignal.timeout(1) };
    await assert.rejects(ask("/", stalled), { name: "TimeoutError" });
    for (const path of ["/101", "/999"]) await assert.rejects(ask(path), UnavailableError);
  });

  await t.test("an MCP session stays with its replica, even if all give the same id", async (t) => {
    const { fetch, ask, kept, servers } = await replicas(t, "abc", (id, { headers }, response) => {
      response.setHeader("mcp-session-id", "1").end(`${id} ${headers["mcp-session-id"]}`);
    });
    const sessions = {};
    for (let count = 0; count < 3; count++) {
      const response = await fetch("/", { method: "POST" });
      sessions[(await response.text())[0]] = { "Mcp-Session-Id": response.headers.get("mcp-session-id") };
    }
    await kept.a.close();
    for (const id of "aabbcc") assert.equal(await ask("/", { method: "POST", headers: sessions[id] }), `${id} 1`);
    servers.b.end();
    await assert.rejects(ask("/", { method: "POST", headers: sessions.b }), UnavailableError);
  });

  await t.test("a session of MCP's transport sse stays with its replica", async (t) => {
    const handler = (id, request, response) => {
      if (request.url !== "/sse") return echo(id, request, response);
      response.writeHead(200, { "content-type": "text/event-stream" });
      response.write(`event: endpoint\r\ndata: /messages?session=${id}\r\n\r\n`);
    };
    const { fetch, ask } = await replicas(t, "ab", handler, "/sse");
    const events = (await fetch("/", { headers: { accept: "text/event-stream" } })).body.getReader();
    const [, path, id] = /data: (\S+=(.))/.exec(Buffer.from((await events.read()).value));
    for (let count = 0; count < 2; count++) assert.equal(await ask(path, { method: "POST" }), `${id} POST ${path}`);
    await events.cancel();
  });

  await t.test("the URL on an A2A card stays with its replica until that stops", async (t) => {
    const handler = (id, request, response) => {
      if (!request.url.includes(".well-known")) return echo(id, request, response);
      const isCard = request.url === "/team/.well-known/agent-card.json";
      response.writeHead(isCard ? 200 : 404).end(`http://${request.headers.host}/team/a2a/rpc`);
    };
    const { ask, kept, directory } = await replicas(t, "ab", handler, "/team/a2a");
    const url = await ask("http://agent/.well-known/agent-card.json");
    const [first] = await ask(url);
    for (let count = 0; count < 2; count++) assert.equal(await ask(url), `${first} GET /team/a2a/rpc`);
    const other = `${first === "a" ? "b" : "a"} GET /team/a2a/rpc`;
    void kept[first].stop({ pauseMs: 600_000 });
    await until("the replica stops", () => directory.instances.some(({ status }) => status === "degraded"));
    assert.equal(await ask(url), other);
    await kept[first].close();
    await until("the replica has left", () => directory.instances.length === 1);
    assert.equal(await ask(url), other);
  });

  await t.test(
    "a response that breaks off counts against its replica, and one that is cancelled does not",
    async (t) => {
      let open;
      const { fetch, ask } = await replicas(t, "ab", (id, request, response) => {
        if (request.url !== "/stream") return echo(id, request, response);
        open = response;
        response.write(id);
      });
      const begin = async (init) => {
        const chunks = (await fetch("/stream", init)).body.getReader();
        return [chunks, String(Buffer.from((await chunks.read()).value))];
      };
      const answering = async () => [...new Set([await ask("/"), await ask("/")].map(([id]) => id))].sort().join("");
      const controller = new AbortController();
      await (await begin())[0].cancel();
      const [aborted] = await begin({ signal: controller.signal });
      controller.abort(new Error("enough"));
      await assert.rejects(aborted.read(), /enough/);
      assert.equal(await answering(), "ab");
      const [broken, id] = await begin();
      open.destroy();
      await assert.rejects(broken.read(), { name: "UnavailableError", mayHaveBeenApplied: true });
      assert.equal(await answering(), id === "a" ? "b" : "a");
    },
  );
});
