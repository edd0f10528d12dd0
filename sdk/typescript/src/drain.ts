// Rule 19: closes the port of an HTTP server without cutting a call. `close` alone would also wait for WebSockets, for
// streams of notifications, and for connections that never send a request.

import type { IncomingMessage, Server, ServerResponse } from "node:http";
import { type Socket, Server as TcpServer } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { Cancellations } from "./cancellations.js";
import { isSubscription } from "./mcp.js";
import { refuseLateCalls, sessionOf } from "./session-calls.js";
import { followTask, hasSubscriptionPath } from "./task-subscription.js";
import { now } from "./time.js";

/** A busy caller sends its next request within this time. It then gets an answer, instead of a broken connection. */
const QUIET_MS = 250;

/** MCP's client for Python lists the tools after a call to check its result, and fails the call if it cannot. */
const FOLLOW_UP_MS = 1_000;

const POLL_MS = 10;

/** Knows the open calls of a server. */
export class Drain {
  readonly #server: Server;
  /** Only a connection's latest response counts. Those before it are sent first, and none follows if it breaks. */
  readonly #calls = new Map<Socket, ServerResponse>();
  /** The subscriptions among the calls whose tasks wait for their callers. */
  readonly #waiting = new WeakSet<ServerResponse>();
  /** The requests of sessions that came after the first calls had ended. They do not keep the port open. */
  readonly #late = new WeakSet<ServerResponse>();
  /** The streamed calls that were open at the end of the pause, and still are. */
  #firstCalls: ServerResponse[] = [];
  readonly #knownSockets = new WeakSet<Socket>();
  readonly #cancellations = new Cancellations((response) => this.#forget(response.req.socket, response));
  /** When a streamed call last ended. Calls that do not keep the port open do not count. */
  #streamEndedAt = -Infinity;
  #isStopping = false;
  #isClosedByOthers = false;

  constructor(server: Server) {
    this.#server = server;
    server.prependListener("request", (request, response) => this.#onRequest(request, response));
    server.on("listening", () => {
      this.#isClosedByOthers = false;
    });
  }

  /** Closes the port, and returns when all calls have ended. Streams of notifications stay open. */
  async close(): Promise<void> {
    this.#isStopping = true;
    this.#calls.forEach(makeLast);
    // A tool asks its client back on the call's stream, and the answer needs a new connection. A busy caller must not
    // hold the stop up for ever. So later calls keep the port open only in a session, and those are soon refused.
    this.#firstCalls = this.#openCalls().filter(mayStream);
    refuseLateCalls(this.#server, {
      isLate: () => !this.#hasFirstCalls(),
      hasOpenCall: (session) => this.#sessionCalls().some(({ req }) => sessionOf(req) === session),
      onHeld: (request, response) => {
        this.#late.add(response);
        this.#remember(request.socket, response);
      },
    });
    while (this.#hasFirstCalls() || this.#sessionCalls().length > 0) {
      await sleep(POLL_MS);
      this.#streamEndedAt = now();
    }
    while (now() < this.#streamEndedAt + FOLLOW_UP_MS) await sleep(POLL_MS);
    // The HTTP server's own `close` also cuts responses that have ended, but are not yet sent.
    TcpServer.prototype.close.call(this.#server);
    await this.#untilQuiet();
    this.#server.closeIdleConnections();
  }

  /**
   * The program's clean-up may end streams of notifications with a last message. But if it waits for the server's end,
   * as `app.close()` of Fastify and NestJS does, those streams would hold it up for ever.
   */
  endStreamsWhenAwaited(): void {
    this.#server.on("newListener", (event) => {
      if (event === "close") setTimeout(() => this.#server.closeAllConnections(), QUIET_MS);
    });
  }

  /** After other code has closed the port, ends the connections that would keep the process, once no call is open. */
  async finishClose(): Promise<void> {
    this.#isClosedByOthers = true;
    this.#calls.forEach(makeLast);
    await this.#untilQuiet(false);
    if (this.#isClosedByOthers) this.#server.closeAllConnections();
  }

  async #untilQuiet(keepsProcess = true): Promise<void> {
    do {
      while (this.#openCalls().length > 0) await sleep(POLL_MS, undefined, { ref: keepsProcess });
      await sleep(QUIET_MS, undefined, { ref: keepsProcess });
    } while (this.#openCalls().length > 0);
  }

  #openCalls(): ServerResponse[] {
    return [...this.#calls.values()].filter((response) => !this.#waiting.has(response));
  }

  #hasFirstCalls(): boolean {
    const open = new Set(this.#openCalls());
    this.#firstCalls = this.#firstCalls.filter((response) => open.has(response));
    return this.#firstCalls.length > 0;
  }

  #sessionCalls(): ServerResponse[] {
    return this.#openCalls().filter((response) => sessionOf(response.req) !== undefined && !this.#late.has(response));
  }

  #onRequest(request: IncomingMessage, response: ServerResponse): void {
    const { method, headers, socket } = request;
    if (this.#isStopping || this.#isClosedByOthers) makeLast(response);
    if (isSubscription(method, headers) && !hasSubscriptionPath(request)) return;
    this.#remember(socket, response);
    this.#cancellations.observe(request, response);
    followTask(request, response, (waits) => (waits ? this.#waiting.add(response) : this.#waiting.delete(response)));
  }

  #remember(socket: Socket, response: ServerResponse): void {
    if (!this.#knownSockets.has(socket)) this.#knownSockets.add(socket.once("close", () => this.#calls.delete(socket)));
    this.#calls.set(socket, response);
    response.on("close", () => this.#forget(socket, response));
  }

  #forget(socket: Socket, response: ServerResponse): void {
    if (this.#calls.get(socket) === response) this.#calls.delete(socket);
    if (!this.#isStopping && mayStream(response)) this.#streamEndedAt = now();
  }
}

/** Whether a response is an event stream, or may yet become one. */
function mayStream(response: ServerResponse): boolean {
  // `getHeader` does not know the headers that were given to `writeHead`.
  const sentHead = (response as { _header?: string })._header;
  const texts = [response.req.headers.accept, response.getHeader("content-type"), sentHead];
  return texts.some((text) => /text\/event-stream/i.test(String(text)));
}

/** A caller that keeps its connection busy would otherwise go on sending requests. */
function makeLast(response: ServerResponse): void {
  if (response.headersSent) return;
  const setHeader = response.setHeader.bind(response);
  // MCP's transport sets this header itself.
  response.setHeader = (name, value) => setHeader(name, /^connection$/i.test(name) ? "close" : value);
  response.setHeader("connection", "close");
}
