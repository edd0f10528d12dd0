// As follow.py, by the TypeScript SDK.
import { setTimeout as sleep } from "node:timers/promises";
import { Client } from "rollcall-client";

const params = { name: "translate", arguments: { word: "hello" } };
const body = JSON.stringify({ jsonrpc: "2.0", id: 1, method: "tools/call", params });
const headers = { accept: "application/json, text/event-stream", "content-type": "application/json" };

const client = new Client();
const directories = {
  name: await client.directory({ name: "translator" }),
  task: await client.directory({ task: "translate a word" }),
};
for (;;) {
  for (const [kind, directory] of Object.entries(directories)) {
    try {
      const response = await directory.fetch("http://agent", { method: "POST", headers, body });
      const text = await response.text();
      console.log(kind, text.includes("bonjour") ? "ok" : `failed: ${text}`);
    } catch (error) {
      console.log(kind, `failed: ${error} (${error.code}); the directory's error is ${directory.error}`);
    }
  }
  await sleep(200);
}
