// If an MCP client cancels a call, as it does at a timeout, the official servers send no result. In a session, they
// also leave the call's stream open. Such a stream is idle, so it must not hold the stop up.

import type { IncomingMessage, ServerResponse } from "node:http";
import { overhearBody, parseBody } from "./request-body.js";
import { sessionOf } from "./session-calls.js";

const CANCELLED = "notifications/cancelled";

interface SessionRequest {
  response: ServerResponse;
  /** Is parsed only if a call of the session is cancelled. */
  body: Buffer[];
}

interface Message {
  id?: unknown;
  method?: unknown;
  params?: { requestId?: unknown };
}

export class Cancellations {
  /** The open requests of each session. */
  readonly #sessions = new Map<string, Set<SessionRequest>>();
  readonly #onCancelled: (response: ServerResponse) => void;

  constructor(onCancelled: (response: ServerResponse) => void) {
    this.#onCancelled = onCancelled;
  }

  observe(request: IncomingMessage, response: ServerResponse): void {
    const session = sessionOf(request);
    if (session === undefined) return;
    const observed = { response, body: overhearBody(request) };
    const open = this.#sessions.get(session) ?? new Set();
    this.#sessions.set(session, open.add(observed));
    response.once("close", () => {
      open.delete(observed);
      if (open.size === 0) this.#sessions.delete(session);
      // With this status, the server has accepted a notification.
      else if (response.statusCode === 202) this.#onNotification(parseBody<Message>(observed.body), open);
    });
  }

  #onNotification({ method, params }: Message, open: Set<SessionRequest>): void {
    if (method !== CANCELLED || params?.requestId === undefined) return;
    for (const { body, response } of open) {
      if (parseBody<Message>(body).id === params.requestId) this.#onCancelled(response);
    }
  }
}
