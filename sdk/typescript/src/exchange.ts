// What a call, and the modules of the protocols that guide it, tell each other.

import { type JsonObject, parseObject } from "./json.js";
import type { Outline } from "./outline.js";
import { orAbort } from "./time.js";

export interface CallRequest {
  /** As the program wrote it. */
  url: URL;
  method: string;
  /** With names in lower case. */
  headers: Record<string, string>;
  /** In memory, because a further attempt or a redirect sends it again. */
  body: Uint8Array | undefined;
  /** The body if it is a JSON object, and otherwise an empty one. */
  json: JsonObject;
  signal: AbortSignal;
  redirect: Request["redirect"];
}

export interface Route {
  /** The request's URL at an instance. */
  at(instance: Outline): URL;
  /** The only instance that may get the request. */
  bound?: Outline | undefined;
  /** Whether the sender turns to another instance if the bound one accepts no connection. */
  hasFallback?: boolean;
  /** The instance whose own URL the request has. */
  named?: Outline | undefined;
  /** Whether the request is for any replica of the named instance. */
  spreads?: boolean;
  /** The instance to try first, whatever its status, weight and failures. */
  preferred?(): Outline | undefined;
  /** Gets the request only if no instance at another URL is offered. */
  avoided?: Outline;
  /** The next URL to try at the same instance after a 404 or 405. */
  ifNotFound?(tried: URL): URL | undefined;
  onChosen?(instance: Outline): unknown;
  onSent?(instance: Outline): void;
  /** Sees the response before the program does, and may change its headers. */
  overhear?(answer: Answer): Overhearer | undefined;
}

export interface Answer {
  instance: Outline;
  /** Where the request went in the end. */
  url: URL;
  status: number;
  headers: Headers;
  /** Says that the instance has done its work, although the body has not ended yet. */
  markAnswered(): void;
}

/** Sees each chunk of a body before the program does. */
export interface Overhearer {
  /** Returns what the program gets. */
  onChunk(chunk: Buffer): Buffer;
  /** May return text to append. */
  onEnd?(): string | undefined;
  /** May return text with which the body ends, instead of failing. */
  onBreak?(error: Error): Promise<string | undefined>;
}

export type Send = (request: CallRequest, route: Route) => Promise<Response>;

export async function readRequest(request: Request): Promise<CallRequest> {
  const { method, signal, redirect } = request;
  const body = request.body ? new Uint8Array(await orAbort(request.arrayBuffer(), signal)) : undefined;
  const headers = Object.fromEntries(request.headers);
  return { url: new URL(request.url), method, headers, body, json: parseObject(body), signal, redirect };
}
