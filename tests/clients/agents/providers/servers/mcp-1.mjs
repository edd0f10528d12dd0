// An MCP server with sessions, by version 1 of the official SDK.
import { randomUUID } from "node:crypto";
import { createMcpExpressApp } from "@modelcontextprotocol/sdk/server/express.js";
import { McpServer } from "@modelcontextprotocol/sdk/server/mcp.js";
import { StreamableHTTPServerTransport } from "@modelcontextprotocol/sdk/server/streamableHttp.js";
import { z } from "zod";

const sessions = new Map();

async function newSession() {
  const server = new McpServer({ name: "dictionary", version: "1.2.0" });
  const translate = { description: "Translates a word into French", inputSchema: { word: z.string() } };
  server.registerTool("translate", translate, () => ({ content: [{ type: "text", text: "bonjour" }] }));
  const transport = new StreamableHTTPServerTransport({
    sessionIdGenerator: randomUUID,
    onsessioninitialized: (id) => sessions.set(id, transport),
  });
  await server.connect(transport);
  return transport;
}

const app = createMcpExpressApp();
app.all("/mcp", async (request, response) => {
  const transport = sessions.get(request.get("mcp-session-id")) ?? (await newSession());
  await transport.handleRequest(request, response, request.body);
});
app.listen(Number(process.argv[2]), "127.0.0.1");
