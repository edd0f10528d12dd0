// The request that registers an instance with its tools or its card. The node makes capabilities of them, so this file
// only serialises.

import { RefusedError } from "./errors.js";
import type { AgentDescription } from "./types.js";

const SOURCES = "/api/sources";

/** The limit of nodes up to 0.5, which their refusal names. */
const OLD_BODY_BYTES_MAX = 2 ** 20;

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
    return { path: SOURCES, body: { registration: { ...registration, type: registration.type ?? "tool" }, mcp } };
  }
  if (serverInfo !== undefined || instructions !== undefined) {
    throw new TypeError("serverInfo and instructions describe an MCP server, so they need tools");
  }
  if (card === undefined) return { path: "/api/services/register", body: registration };
  const a2a = cardText(card);
  return { path: SOURCES, body: { registration: { ...registration, type: registration.type ?? "agent" }, a2a } };
}

/** Says so if the nodes refuse tools or a card only because they are old. */
export function explainOldNodes(error: unknown, path: string): unknown {
  if (path !== SOURCES || !(error instanceof RefusedError)) return error;
  const { status, code, requestId, message } = error;
  const explained = (detail: string): RefusedError => new RefusedError({ status, code, detail, request_id: requestId });
  if (status === 404) {
    return explained("the nodes are too old to register tools or a card: upgrade them, or give `capabilities` instead");
  }
  if (code === "body_too_large" && message.includes(` ${OLD_BODY_BYTES_MAX} bytes`)) {
    return explained("the nodes are too old to take more than 1 MiB of tools: upgrade them, or give fewer tools");
  }
  return error;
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
