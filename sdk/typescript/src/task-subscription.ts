// A subscription to an A2A task is a call, unless the task waits for its caller. That may take days.

import type { IncomingMessage, ServerResponse } from "node:http";
import { EventSplitter } from "./event-splitter.js";
import { ANSWER_BYTES_MAX } from "./limits.js";
import { overhearBody, parseBody } from "./request-body.js";

/** A subscription names little more than its task, so a larger body is not kept. */
const REQUEST_BYTES_MAX = 16 * 2 ** 10;

const METHODS = ["SubscribeToTask", "tasks/resubscribe"];

const WAITING_STATES = ["TASK_STATE_INPUT_REQUIRED", "TASK_STATE_AUTH_REQUIRED", "input-required", "auth-required"];

/** The binding HTTP+JSON names a subscription in the path, and JSON-RPC in the body. */
export function hasSubscriptionPath({ url = "" }: IncomingMessage): boolean {
  return /^[^?]*(:|%3A)subscribe(\?|$)/i.test(url);
}

/** If the request is a subscription, tells at each state that the program sends whether it waits for the caller. */
export function followTask(
  request: IncomingMessage,
  response: ServerResponse,
  onState: (waits: boolean) => void,
): void {
  let isSubscription: boolean | undefined = hasSubscriptionPath(request) || undefined;
  if (!isSubscription && request.method !== "POST") return;
  const body = overhearBody(request, REQUEST_BYTES_MAX);
  const write = response.write.bind(response) as (...values: unknown[]) => boolean;
  const splitter = new EventSplitter(ANSWER_BYTES_MAX);
  response.write = (piece: string | Uint8Array, ...rest: unknown[]): boolean => {
    const hasRoom = write(piece, ...rest);
    isSubscription ??= METHODS.includes(parseBody<{ method: string }>(body).method ?? "");
    if (!isSubscription) return hasRoom;
    for (const state of statesIn(splitter, Buffer.from(piece))) onState(WAITING_STATES.includes(state));
    return hasRoom;
  };
}

function statesIn(splitter: EventSplitter, piece: Buffer): string[] {
  try {
    return splitter.split(piece).flatMap(({ content }) => stateIn(content.toString()) ?? []);
  } catch {
    // An event that is too large to follow must still reach its caller.
    return [];
  }
}

/** An artifact has no state, nor has a line that only keeps the connection alive. */
function stateIn(event: string): string | undefined {
  const lines = event.split("\n").filter((line) => line.startsWith("data:"));
  try {
    let content = JSON.parse(lines.map((line) => line.slice("data:".length)).join(""));
    // The wrappers differ between the bindings, and between the versions of A2A.
    for (const wrapper of ["result", "task", "statusUpdate"]) content = content[wrapper] ?? content;
    return content.status?.state;
  } catch {
    return undefined;
  }
}
