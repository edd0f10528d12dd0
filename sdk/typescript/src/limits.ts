// How much the SDK reads and sends. `docs/reference/limits.md` states these limits for all SDKs.

import { closeSync, openSync, readSync } from "node:fs";
import type { IncomingMessage } from "node:http";
import { UnavailableError } from "./errors.js";

/** More than the headers of a request can carry. */
export const TOKEN_FILE_BYTES_MAX: number = 64 << 10;

/** A bundle of all public authorities takes some hundred kilobytes. */
export const PEM_BYTES_MAX: number = 4 << 20;

/** A node takes 64 KiB for the URL and the headers together, and refuses more without giving a reason. */
export const URL_BYTES_MAX: number = 65_000;

/** No setting lets a node take more. It would close the connection before the client has read the refusal. */
export const BODY_BYTES_MAX: number = 16 << 20;

/** Four times the longest page of a node. The SDK holds no more of an MCP server's message either. */
export const ANSWER_BYTES_MAX: number = 64 << 20;

/** The largest event of a node has a registration, its metadata and its checks, with every character escaped. */
export const EVENT_BYTES_MAX: number = 8 << 20;

/** Words a refusal that names its limit. */
export function tooLarge(subject: string, bytesMax: number): string {
  const limit = bytesMax >= 1 << 20 ? `${bytesMax >> 20} MiB` : `${bytesMax} bytes`;
  return `${subject} is larger than the limit of ${limit}`;
}

/** What the SDK reads is beyond its limit, so to read it again would not help. */
export class TooLarge extends UnavailableError {
  constructor(subject: string, bytesMax: number) {
    super(tooLarge(subject, bytesMax));
  }
}

/** Does not ask for the size, because a pipe or a device has none, and may never end. */
export function readFile(path: string, bytesMax: number): Buffer {
  const content = Buffer.allocUnsafe(bytesMax + 1);
  const file = openSync(path, "r");
  try {
    for (let length = 0; length <= bytesMax; ) {
      const count = readSync(file, content, { offset: length, length: content.length - length });
      if (count === 0) return content.subarray(0, length);
      length += count;
    }
    throw new TooLarge("it", bytesMax);
  } finally {
    closeSync(file);
  }
}

/** Reads the text of a response, and closes its connection if it is too large. */
export async function readAnswer(response: IncomingMessage): Promise<string> {
  const statedBytes = Number(response.headers["content-length"] ?? 0);
  const decoder = new TextDecoder();
  let text = "";
  let bytes = 0;
  for await (const chunk of response) {
    bytes += chunk.length;
    if (Math.max(bytes, statedBytes) > ANSWER_BYTES_MAX) throw new TooLarge("its answer", ANSWER_BYTES_MAX);
    text += decoder.decode(chunk, { stream: true });
  }
  return text + decoder.decode();
}
