// Calls the service `web` until SIGTERM, then waits for its calls, and writes one line for each.

import { once } from "node:events";
import { get } from "node:http";
import { text } from "node:stream/consumers";
import { Client } from "rollcall-client";

/** Half of the calls go to an address that was active this long ago, as with a cached answer of DNS. */
const CACHE_MS = 4_000;

const client = new Client();
const directory = await client.directory({ name: "web" });
const activeAt = new Map();
const calls = [];

async function callByDirectory() {
  return await (await directory.fetch("/hello")).text();
}

async function callCachedAddress() {
  for (const { url, status } of directory.instances) if (status === "active") activeAt.set(url, Date.now());
  const urls = [...activeAt.keys()].filter((url) => Date.now() - activeAt.get(url) < CACHE_MS);
  const url = urls[Math.floor(Math.random() * urls.length)];
  const [response] = await once(get(`${url}/hello`, { agent: false }), "response");
  return await text(response);
}

const timer = setInterval(() => {
  for (const call of [callByDirectory, callCachedAddress]) {
    const outcome = call().catch((error) => `${call.name}: ${error.message}`);
    calls.push(outcome.then((answer) => console.log(`call: ${answer}`)));
  }
}, 50);

await once(process, "SIGTERM");
clearInterval(timer);
await Promise.all(calls);
await client.close();
