// An MCP server with sessions that knows nothing of Rollcall. Its tool asks the client back after SIGTERM.

import { randomUUID } from "node:crypto";
import { existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { McpServer } from "@modelcontextprotocol/sdk/server/mcp.js";
import { StreamableHTTPServerTransport } from "@modelcontextprotocol/sdk/server/streamableHttp.js";
import express from "express";

const QUESTION = { message: "Go on?", requestedSchema: { type: "object", properties: {} } };
const sessions = new Map();

async function newSession() {
  const mcp = new McpServer({ name: "web", version: "1.0.0" });
  mcp.registerTool("ask", { description: "Asks a question" }, async ({ requestId }) => {
    console.log("the call has begun");
    while (!existsSync("ask-now")) await sleep(50);
    const { action } = await mcp.server.elicitInput(QUESTION, { relatedRequestId: requestId });
    return { content: [{ type: "text", text: action }] };
  });
  const onsessioninitialized = (id) => sessions.set(id, transport);
  const transport = new StreamableHTTPServerTransport({ sessionIdGenerator: randomUUID, onsessioninitialized });
  await mcp.connect(transport);
  return transport;
}

const app = express();
app.all("/mcp", async (request, response) => {
  const transport = sessions.get(request.headers["mcp-session-id"]) ?? (await newSession());
  await transport.handleRequest(request, response);
});
// biome-ignore lint/correctness/noUnusedVariables: the scenario appends the handler that uses it
const server = app.listen(Number(process.argv[2]), "127.0.0.1");
