// Keeps an instance registered: `agent.mjs ID SERVICE URL TTL_MS`. The environment names the nodes.

import { Client } from "../../sdk/typescript/dist/index.js";

const [id, name, url, ttlMs] = process.argv.slice(2);
await new Client().register({ id, name, url, ttl_ms: Number(ttlMs), visibility: "internal" });
console.log("registered", id);
