// Refuses the late calls of an MCP session. Their tools could ask the client back when the port is already closed.

import type { IncomingMessage, Server, ServerResponse } from "node:http";
import { parseBody, readAhead } from "./request-body.js";

interface Message {
  id?: unknown;
  method?: unknown;
}

export interface Admission {
  /** Whether the stop no longer admits the calls of sessions. */
  isLate(): boolean;
  hasOpenCall(session: string): boolean;
  /** The request is held back until its body has arrived. */
  onHeld(request: IncomingMessage, response: ServerResponse): void;
}

/** The session in which a request sends a message. */
export function sessionOf({ method, headers }: IncomingMessage): string | undefined {
  const session = headers["mcp-session-id"];
  return method === "POST" && typeof session === "string" ? session : undefined;
}

/** Stands before all listeners of the server, because a listener cannot keep a request from the others. */
export function refuseLateCalls(server: Server, admission: Admission): void {
  const emit = server.emit.bind(server) as (event: string, ...values: unknown[]) => boolean;
  server.emit = (event: string, ...values: unknown[]): boolean => {
    const [request, response] = values as [IncomingMessage, ServerResponse];
    const session = event === "request" ? sessionOf(request) : undefined;
    if (session === undefined || !admission.isLate()) return emit(event, ...values);
    admission.onHeld(request, response);
    readAhead(request, (body) => {
      const call = [parseBody<Message>(body)].flat().find(mayAsk);
      if (call) refuse(response, call, admission.hasOpenCall(session));
      else emit(event, ...values);
    });
    return true;
  };
}

/** Answers, notifications, lists and pings ask nothing back. */
function mayAsk(message: Message | null): boolean {
  if (message?.id === undefined || typeof message.method !== "string") return false;
  return message.method !== "ping" && !message.method.endsWith("/list");
}

/** After 404, a client begins a new session. It would then give up the calls that are open in this one. */
function refuse(response: ServerResponse, { id }: Message, hasOpenCall: boolean): void {
  const error = hasOpenCall
    ? { code: -32000, message: "The server is stopping, and takes no further call" }
    : { code: -32001, message: "Session not found: the server is stopping" };
  response.writeHead(hasOpenCall ? 503 : 404, { "content-type": "application/json", connection: "close" });
  response.end(JSON.stringify({ jsonrpc: "2.0", id, error }));
}
