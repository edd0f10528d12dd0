// Real nodes, servers that stand for instances, and programs of users. `ROLLCALL_BIN` names the program `rollcall`.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { Client } from "../dist/index.js";

export const HOME = fileURLToPath(new URL("..", import.meta.url));
export const ROLLCALL = process.env.ROLLCALL_BIN;
export const SDK = new URL("../dist/index.js", import.meta.url).href;

for (const name of Object.keys(process.env)) if (name.startsWith("ROLLCALL_")) delete process.env[name];

/** Repeats the check until it returns something, and returns that. */
export async function until(what, check) {
  for (const end = Date.now() + 90_000; Date.now() < end; await sleep(50)) {
    const result = await check();
    if (result) return result;
  }
  assert.fail(`waited in vain until ${what}`);
}

export function scratch(test) {
  const directory = mkdtempSync(join(tmpdir(), "rollcall-typescript-"));
  test.after(() => rmSync(directory, { recursive: true, force: true, maxRetries: 10 }));
  return directory;
}

let nextPort = process.pid * 37;

/** Reserves TCP ports in a row by the UDP ports of the same numbers, as the other tests of clusters do. */
export async function reservePort(count = 1) {
  const first = 15_000 + (nextPort % 15_000);
  nextPort += count;
  try {
    for (let port = first; port < first + count; port++) {
      await once(createSocket("udp4").unref().bind(port, "127.0.0.1"), "listening");
      const server = createServer();
      await once(server.listen(port, "127.0.0.1"), "listening");
      await new Promise((resolve) => server.close(resolve));
    }
    return first;
  } catch (error) {
    if (error.code !== "EADDRINUSE") throw error;
    return await reservePort(count);
  }
}

/** Starts a process that ends with the test. `output` has all that it wrote, and `exit` its exit code. */
export function start(test, [program, ...args], { cwd = HOME, env = {} } = {}) {
  const child = spawn(program, args, { cwd, env: { ...process.env, ROLLCALL_CLIENT_CONFIG: "/dev/null", ...env } });
  child.output = "";
  for (const stream of [child.stdout, child.stderr]) stream.on("data", (chunk) => (child.output += chunk));
  child.exit = once(child, "close").then(([code]) => code);
  child.says = (text) =>
    until(`the program says ${text}`, () => {
      assert.ok(child.output.includes(text) || child.exitCode === null, `the program has ended: ${child.output}`);
      return child.output.includes(text);
    });
  test.after(() => child.kill("SIGKILL"));
  return child;
}

/** Runs a command that must succeed, and returns its output. */
export async function run(test, command, options) {
  const child = start(test, command, options);
  assert.equal(await child.exit, 0, child.output);
  return child.output;
}

/** Starts a cluster of one node, and returns its endpoint. */
export async function node(test, endpoint, flags = []) {
  assert.ok(ROLLCALL, "ROLLCALL_BIN must name the program `rollcall`");
  endpoint ??= `127.0.0.1:${await reservePort()}`;
  const addresses = ["--listen", endpoint, "--peer-listen", `127.0.0.1:${await reservePort()}`];
  start(test, [ROLLCALL, "serve", "--bootstrap", ...addresses, ...flags, "--data-dir", join(scratch(test), "data")]);
  const isReady = async () => (await fetch(`http://${endpoint}/readyz`).catch(() => ({}))).ok;
  await until("the node is ready", isReady);
  return endpoint;
}

/** Returns a client with a tenant of its own. `warnings` has what it logged. */
export function connect(test, endpoints, options) {
  const [warnings, tenant] = [[], `t-${crypto.randomUUID()}`];
  const client = new Client({ endpoints, tenant, timeoutMs: 60_000, log: (line) => warnings.push(line), ...options });
  test.after(() => client.close());
  return Object.assign(client, { warnings, tenant });
}

/** Starts a program, and returns it with a client of its tenant, and the ends that the history shows. */
export async function startProgram(t, endpoint, code) {
  const [client, port] = [connect(t, endpoint), await reservePort()];
  const source = `import http from "node:http"; import events from "node:events";
    import { Client } from "rollcall-client"; const client = new Client(); ${code}`;
  const env = { ROLLCALL_ENDPOINTS: endpoint, ROLLCALL_TENANT: client.tenant, PORT: port };
  const child = start(t, [process.execPath, "--input-type=module", "--eval", source], { env });
  const ends = async () => {
    const response = await fetch(`http://${endpoint}/api/changes`, { headers: { "x-tenant-id": client.tenant } });
    const gone = (await response.json()).changes.filter(({ update_type }) => update_type === "deregistered");
    return gone.map(({ service }) => [service.status, service.metadata]);
  };
  return { child, client, ends, url: `http://127.0.0.1:${port}` };
}

/** Starts a server on loopback. `url` has its address, and `end()` kills it. */
export async function serve(test, handler) {
  const server = createServer(handler);
  await once(server.listen(await reservePort(), "127.0.0.1"), "listening");
  server.url = `http://127.0.0.1:${server.address().port}`;
  server.end = () => {
    server.close();
    server.closeAllConnections();
  };
  test.after(server.end);
  return server;
}

/** An instance as a node shows it. */
export function instance(id, members) {
  const empty = { tags: [], capabilities: [], metadata: {} };
  return {
    id,
    name: "web",
    url: "http://a",
    status: "active",
    weight: 1,
    revision: 7,
    lease: { id: 1 },
    ...empty,
    ...members,
  };
}

/** The events of a watch that begins with these instances. */
export function snapshot(instances, revision = 7) {
  const events = instances.map((service) => `event: snapshot\ndata: ${JSON.stringify({ service })}\n\n`);
  return `${events.join("")}event: synced\nid: 0-${revision}\ndata: {}\n\n`;
}

/** A stub that answers only watches. `begin` gets the number of earlier `requests`, and `push` continues the last. */
export async function streamingNode(test, begin) {
  const server = await serve(test, (request, response) => {
    response.writeHead(200, { "content-type": "text/event-stream" }).write(begin(server.requests.length));
    server.requests.push(request);
    server.push = (events) => response.write(events);
  });
  return Object.assign(server, { requests: [] });
}

/** Returns the README's first example with this text. */
export function example(text) {
  const blocks = readFileSync(join(HOME, "README.md"), "utf8").matchAll(/```js\n(.*?)```/gs);
  return [...blocks].map(([, code]) => code).find((code) => code.includes(text));
}
