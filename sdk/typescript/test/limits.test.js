// Each reader refuses what is beyond its limit, and names that limit.

import assert from "node:assert/strict";
import { truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { json } from "node:stream/consumers";
import { test } from "node:test";
import { EventSplitter } from "../dist/event-splitter.js";
import { Client } from "../dist/index.js";
import { connect, instance, scratch, serve, snapshot, streamingNode } from "./support.js";

const MIB = 1 << 20;

test("the file of a setting", (t) => {
  const huge = join(scratch(t), "huge");
  writeFileSync(huge, "");
  truncateSync(huge, 300 * MIB);
  const limits = { tokenFile: "65536 bytes", ca: "4 MiB", clientCert: "4 MiB", clientKey: "4 MiB" };
  for (const [name, limit] of Object.entries(limits)) {
    const message = new RegExp(`huge: it is larger than the limit of ${limit}`);
    assert.throws(() => new Client({ endpoints: "127.0.0.1:1", [name]: huge }), { name: "SettingsError", message });
  }
});

test("a request", async (t) => {
  const proxy = await serve(t, (_request, response) => response.writeHead(414).end());
  const client = connect(t, proxy.url);
  const tooLong = { code: "uri_too_long", message: /larger than the limit of 65000 bytes/ };
  await assert.rejects(client.find({ name: "a".repeat(70_000) }), tooLong);
  await assert.rejects(client.directory({ name: "a".repeat(70_000) }), tooLong);
  await assert.rejects(client.find(), { code: "uri_too_long", message: /a node takes 64 KiB/ });
  const large = { name: "web", url: "http://a", metadata: { note: "a".repeat(40 * MIB) } };
  await assert.rejects(client.register(large), { code: "body_too_large", message: /limit of 16 MiB/ });
});

test("an answer", async (t) => {
  const lengths = [64 * MIB, 64 * MIB + 1];
  const other = await serve(t, (_request, response) => response.end('{"services": []}'.padEnd(lengths.shift())));
  const client = connect(t, other.url);
  assert.deepEqual(await client.find(), []);
  await assert.rejects(client.find(), { name: "UnavailableError", message: /larger than the limit of 64 MiB/ });
});

test("an event of a watch", async (t) => {
  const large = instance("a", { metadata: { note: "é".repeat(4 * MIB - 1_000) } });
  const other = await streamingNode(t, (count) => (count === 0 ? snapshot([large]) : "a".repeat(9 * MIB)));
  const client = connect(t, other.url);
  assert.deepEqual((await client.directory({})).instances, [large]);
  await assert.rejects(client.directory({}), /an event is larger than the limit of 8 MiB/);
});

test("an event of a renewed session fails its call", async (t) => {
  let sessions = 0;
  const server = await serve(t, async (request, response) => {
    const { method } = await json(request);
    if (method === "initialize") return response.setHeader("mcp-session-id", ++sessions).end('{"result": {}}');
    if (method !== "tools/call" || sessions === 1) return response.writeHead(sessions === 1 ? 404 : 202).end();
    return response.writeHead(200, { "content-type": "text/event-stream" }).write("a".repeat(65 * MIB));
  });
  const node = await streamingNode(t, () => snapshot([instance("a", { url: server.url })]));
  const { fetch } = await connect(t, node.url).directory({}, { renewSessions: true });
  const post = async (message, headers) =>
    await (await fetch("/", { method: "POST", body: JSON.stringify({ id: 1, ...message }), headers })).text();
  await post({ method: "initialize", params: { protocolVersion: "2025-11-25" } });
  assert.match(await post({ method: "tools/call" }, { "mcp-session-id": "1" }), /"error".*limit of 64 MiB/);
});

test("events are the same wherever a chunk ends", () => {
  const stream = Buffer.from("é\r\nb\r\n\r\nc\n\n\nd");
  for (let cut = 0; cut < stream.length; cut++) {
    const splitter = new EventSplitter(MIB);
    const events = [stream.subarray(0, cut), stream.subarray(cut)].flatMap((chunk) => splitter.split(chunk));
    assert.deepEqual(
      events.map(({ content, ending }) => `${content}|${ending}`),
      ["é\r\nb|\r\n\r\n", "c|\n\n"],
    );
  }
});
