// The request that registers an instance with its tools or its card. The node makes capabilities of them, so this file
// only serialises.

import type { AgentDescription } from "./types.js";

const SOURCES = "/api/sources";

/** Returns the path and the body for a description. Fails with a `TypeError` if its tools or its card are not valid. */
export function registrationRequest(description: AgentDescription): { path: string; body: object } {
  const { tools, serverInfo, instructions, card, ...registration } = description;
  if (tools !== undefined && card !== undefined) throw new TypeError("an instance has tools or a card, but not both");
  if (tools !== undefined) {
    const mcp = {
      // The node prefers the metadata `mcp.transport` of the registration.
      transport: "streamable-http",
      name: serverInfo?.name ?? registration.name,
      title: serverInfo?.title ?? "",
      version: serverInfo?.version ?? "",
      description: serverInfo?.description || instructions || "",
      tools: toolTexts(tools),
    };
    return { path: SOURCES, body: { registration, mcp } };
  }
  if (serverInfo !== undefined || instructions !== undefined) {
    throw new TypeError("serverInfo and instructions describe an MCP server, so they need tools");
  }
  if (card === undefined) return { path: "/api/services/register", body: registration };
  return { path: SOURCES, body: { registration, a2a: cardText(card) } };
}

function toolTexts(tools: NonNullable<AgentDescription["tools"]>): string[] {
  const list: unknown = Array.isArray(tools) ? tools : Object(tools).tools;
  if (!Array.isArray(list) || !list.every((tool) => typeof tool?.name === "string")) {
    throw new TypeError("tools must be the result of an MCP client's `await listTools()`, or its list of tools");
  }
  return list.map((tool) => JSON.stringify(tool));
}

/** Both generations of `@a2a-js/sdk` serve their card as `JSON.stringify` writes it. */
function cardText(card: object | string): string {
  if (typeof card === "string" && card.trimStart().startsWith("{")) return card;
  if (typeof Object(card).name === "string" && typeof card === "object") return JSON.stringify(card);
  throw new TypeError("card must be an agent card with a name, as an object or as its JSON text");
}
