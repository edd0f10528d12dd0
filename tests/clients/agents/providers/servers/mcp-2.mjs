// An MCP server without sessions, by version 2 of the official SDK.
import { createServer } from "node:http";
import { toNodeHandler } from "@modelcontextprotocol/node";
import { createMcpHandler, McpServer } from "@modelcontextprotocol/server";
import { z } from "zod";

function newServer() {
  const server = new McpServer({ name: "com.example/dictionary", version: "1.2.0", description: "Knows French" });
  const translate = { description: "Translates a word into French", inputSchema: z.object({ word: z.string() }) };
  server.registerTool("translate", translate, () => ({ content: [{ type: "text", text: "bonjour" }] }));
  return server;
}

createServer(toNodeHandler(createMcpHandler(newServer))).listen(Number(process.argv[2]), "127.0.0.1");
