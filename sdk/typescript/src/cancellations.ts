// If an MCP client cancels a call, as it does at a timeout, the official servers send no result. In a session, they
// also leave the call's stream open. Such a stream is idle, so it must not hold the stop up.

import type { IncomingMessage, ServerResponse } from "node:http";

/** The official servers refuse a larger request. */
const BODY_BYTES_MAX = 4 * 2 ** 20;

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
    const session = request.headers["mcp-session-id"];
    if (request.method !== "POST" || typeof session !== "string") return;
    const observed = { response, body: overhearBody(request) };
    const open = this.#sessions.get(session) ?? new Set();
    this.#sessions.set(session, open.add(observed));
    response.once("close", () => {
      open.delete(observed);
      if (open.size === 0) this.#sessions.delete(session);
      // With this status, the server has accepted a notification.
      else if (response.statusCode === 202) this.#onNotification(parse(observed), open);
    });
  }

  #onNotification({ method, params }: Message, open: Set<SessionRequest>): void {
    if (method !== CANCELLED || params?.requestId === undefined) return;
    for (const call of open) if (parse(call).id === params.requestId) this.#onCancelled(call.response);
  }
}

/** Returns a list that fills as the body arrives. A listener of `data` would take the body from the program. */
function overhearBody(request: IncomingMessage): Buffer[] {
  const chunks: Buffer[] = [];
  const push = request.push.bind(request);
  let bytes = 0;
  request.push = (chunk, encoding) => {
    bytes += chunk?.length ?? 0;
    if (Buffer.isBuffer(chunk) && bytes <= BODY_BYTES_MAX) chunks.push(chunk);
    return push(chunk, encoding);
  };
  return chunks;
}

function parse({ body }: SessionRequest): Message {
  try {
    return Object(JSON.parse(Buffer.concat(body).toString()));
  } catch {
    return {};
  }
}
