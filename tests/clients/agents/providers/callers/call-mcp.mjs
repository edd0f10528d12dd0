// As call_mcp.py, by the official client for JavaScript. That one needs no list of tools.
import { Client, StreamableHTTPClientTransport } from "@modelcontextprotocol/client";

const [url, mode, tool] = process.argv.slice(2);
const versionNegotiation = { mode: mode === "legacy" ? mode : { pin: mode } };
const capabilities = { elicitation: { form: {} } };
const client = new Client({ name: "caller", version: "1.0.0" }, { versionNegotiation, capabilities });
client.setRequestHandler("elicitation/create", () => ({ action: "accept", content: { word: "finished" } }));
await client.connect(new StreamableHTTPClientTransport(new URL(url)));

if (tool) {
  const result = await client.callTool({ name: tool, arguments: { word: "hello" } }, { timeout: 120_000 });
  console.log("result:", ...result.content.map((part) => part.text));
  await client.close();
} else {
  if (mode !== "legacy") await client.listen({ toolsListChanged: true });
  console.log("the client is idle");
  setInterval(() => {}, 60_000);
}
