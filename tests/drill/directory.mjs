// Prints each second what a directory offers: `directory.mjs SERVICE`. The environment names the nodes.

import { setTimeout as sleep } from "node:timers/promises";
import { Client } from "../../sdk/typescript/dist/index.js";

const directory = await new Client({ timeoutMs: 60_000 }).directory({ name: process.argv[2], status: "active" });
for (;;) {
  const services = directory.instances.map(({ url }) => ({ url }));
  console.log(JSON.stringify({ services, stale: directory.stalenessMs !== undefined }));
  await sleep(1_000);
}
