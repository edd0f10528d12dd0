// The global `fetch` takes no certificate authority, cannot limit the time for connecting, and does not tell whether a
// request that failed was sent. The rules need all three, so the SDK uses Node's own HTTP client.

import http, { type IncomingMessage } from "node:http";
import https from "node:https";
import { createSecureContext } from "node:tls";
import type { Tls } from "./settings.js";

/** Many servers close an idle connection after 5 s, and a request that is sent at that moment fails. */
const IDLE_MS = 4_000;

/** As with the global `fetch`. */
const SILENCE_MS = 300_000;

export class ConnectionError extends Error {
  readonly code: string | undefined;
  /** Whether the server may have received the request. */
  readonly wasSent: boolean;

  constructor(cause: NodeJS.ErrnoException, wasSent: boolean) {
    // If all addresses of a name fail, the error has only a code.
    super(cause.message.trim() || cause.code, { cause });
    this.code = cause.code;
    this.wasSent = wasSent;
  }
}

export interface Outgoing {
  url: URL;
  /** Where to connect, if not to the URL's host. The certificate must still be valid for that host. */
  address?: string;
  method: string;
  headers: Record<string, string>;
  body?: string | Uint8Array | undefined;
  /** Counts until the head of the response has arrived. */
  signal: AbortSignal;
  connectMs?: number;
  /** Whether the request gets a connection of its own, instead of an idle one. */
  connectsAnew?: boolean;
  onSent?: (() => void) | undefined;
}

/** Sends requests, and keeps their connections for the next ones. An idle connection does not keep the process alive. */
export class Connections {
  readonly #plain: http.Agent;
  readonly #secure: https.Agent;
  readonly #plainOnce = new http.Agent();
  readonly #secureOnce: https.Agent;

  constructor(tls: Tls) {
    this.#plain = new http.Agent({ keepAlive: true, timeout: IDLE_MS });
    const secureContext = createSecureContext(tls);
    this.#secure = new https.Agent({ keepAlive: true, timeout: IDLE_MS, secureContext });
    this.#secureOnce = new https.Agent({ secureContext });
  }

  /** Returns when the head of the response has arrived. Fails with a `ConnectionError`. */
  send(outgoing: Outgoing): Promise<IncomingMessage> {
    const { url, address, method, headers, body, signal, connectMs, connectsAnew, onSent } = outgoing;
    const [plain, secure] = connectsAnew ? [this.#plainOnce, this.#secureOnce] : [this.#plain, this.#secure];
    return new Promise((resolve, reject) => {
      if (signal.aborted) return reject(new ConnectionError(new Error("cancelled"), false));
      const isSecure = url.protocol === "https:";
      const request = (isSecure ? https : http).request(url, {
        agent: isSecure ? secure : plain,
        hostname: address ?? hostOf(url),
        method,
        headers: { ...headers, host: url.host, ...(body && { "content-length": Buffer.byteLength(body) }) },
      });
      const fail = (why: string, code: string): unknown => request.destroy(Object.assign(new Error(why), { code }));
      const cancel = (): unknown => fail("cancelled", "ABORT_ERR");
      const timer = connectMs && setTimeout(fail, connectMs, `no connection within ${connectMs} ms`, "ETIMEDOUT");
      let wasSent = false;
      const write = (): void => {
        clearTimeout(timer);
        wasSent = true;
        onSent?.();
        request.setTimeout(SILENCE_MS, () => fail("the server is silent", "ETIMEDOUT")).end(body);
      };
      const settle = (): void => {
        clearTimeout(timer);
        signal.removeEventListener("abort", cancel);
      };
      signal.addEventListener("abort", cancel);
      request.on("socket", (socket) => {
        if (request.reusedSocket) write();
        else socket.once(isSecure ? "secureConnect" : "connect", write);
      });
      request.on("response", (response) => {
        settle();
        resolve(response);
      });
      request.on("error", (error) => {
        settle();
        reject(new ConnectionError(error, wasSent));
      });
      // The status 101 causes neither of those events.
      request.on("upgrade", (_response, socket) => {
        socket.destroy();
        request.emit("error", new Error("the server changes the protocol"));
      });
    });
  }

  close(): void {
    for (const agent of [this.#plain, this.#secure, this.#plainOnce, this.#secureOnce]) agent.destroy();
  }
}

/** The host without its port, and without the brackets of an IPv6 address. */
export function hostOf(url: URL): string {
  return url.hostname.replace(/^\[|\]$/g, "");
}

/** `URL` leaves out the usual port of a scheme. */
export function portOf(url: URL): number {
  return Number(url.port || (["https:", "wss:"].includes(url.protocol) ? 443 : 80));
}
