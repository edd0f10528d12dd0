// Reads the body of a request beside the program. A listener of `data` would take the body from it.

import type { IncomingMessage } from "node:http";

/** The official servers of MCP refuse a larger request. */
const BODY_BYTES_MAX = 4 * 2 ** 20;

/** The bodies that arrived before the program got their requests. */
const bodiesReadAhead = new WeakMap<IncomingMessage, Buffer[]>();

/** Returns a list that fills as the body arrives. */
export function overhearBody(request: IncomingMessage, bytesMax: number = BODY_BYTES_MAX): Buffer[] {
  const body = bodiesReadAhead.get(request);
  if (body) return body;
  const chunks: Buffer[] = [];
  const push = request.push.bind(request);
  let bytes = 0;
  request.push = (chunk, encoding) => {
    bytes += chunk?.length ?? 0;
    if (Buffer.isBuffer(chunk) && bytes <= bytesMax) chunks.push(chunk);
    return push(chunk, encoding);
  };
  return chunks;
}

/** Lets the body arrive although nobody reads it yet. Calls back when it is complete, or too large. */
export function readAhead(request: IncomingMessage, onBody: (body: Buffer[]) => void): void {
  const chunks: Buffer[] = [];
  const push = request.push.bind(request);
  let bytes = 0;
  request.push = (chunk, encoding) => {
    push(chunk, encoding);
    bytes += chunk?.length ?? 0;
    if (chunk !== null) chunks.push(chunk);
    if (chunk === null || bytes > BODY_BYTES_MAX) {
      request.push = push;
      bodiesReadAhead.set(request, chunks);
      process.nextTick(onBody, chunks);
    }
    return true;
  };
}

/** Returns an empty object for a body that is no JSON. */
export function parseBody<Message>(body: Buffer[]): Partial<Message> {
  try {
    return Object(JSON.parse(Buffer.concat(body).toString()));
  } catch {
    return {};
  }
}
