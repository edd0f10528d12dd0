// Calls the tool `ask_later` in one session again and again, until a call fails. The argument is the URL.
import { Client, StreamableHTTPClientTransport } from "@modelcontextprotocol/client";

const options = { versionNegotiation: { mode: "legacy" }, capabilities: { elicitation: { form: {} } } };
const client = new Client({ name: "caller", version: "1.0.0" }, options);
client.setRequestHandler("elicitation/create", () => ({ action: "accept", content: { word: "finished" } }));
await client.connect(new StreamableHTTPClientTransport(new URL(process.argv[2])));

try {
  for (;;) {
    const result = await client.callTool({ name: "ask_later", arguments: { word: "hello" } });
    console.log("answer:", ...result.content.map((part) => part.text));
  }
} catch (error) {
  console.log("result:", error.message);
}
// A client that leaves would end the calls that the server still waits for.
setInterval(() => {}, 60_000);
