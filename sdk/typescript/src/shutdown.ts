// Ends the process as `rollcall run` ends its program (rules 19 and 20).

import { type IncomingMessage, Server, type ServerResponse } from "node:http";
import { Server as SecureServer } from "node:https";
import { type Socket, Server as TcpServer } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { asError } from "./errors.js";
import { isSubscription } from "./http.js";
import type { Registration } from "./registration.js";

/** A busy caller sends its next request within this time. It then gets an answer, instead of a broken connection. */
const QUIET_MS = 250;

/** A server of `node:http` or `node:https`, or a function that closes the program's port and awaits its requests. */
export type Stoppable = { readonly listening: boolean; close(): unknown } | (() => unknown);

export interface StopOptions {
  /** How long the program goes on serving after SIGTERM. By default 6,500. */
  pauseMs?: number;
  /** Runs after the last request, and before the process exits. */
  cleanUp?: () => unknown;
}

export interface Owner {
  registrations(): Registration[];
  close(): Promise<void>;
  log(message: string): void;
}

/** Returns the function that removes the handlers again. */
export function handleExit(owner: Owner, server: Stoppable, { pauseMs, cleanUp }: StopOptions): () => void {
  const closeServer = closer(server);
  const stopAll = (ms?: number): Promise<unknown> =>
    Promise.all(owner.registrations().map((each) => each.stop({ pauseMs: ms })));
  const exit = (code?: number): Promise<void> => owner.close().then(() => process.exit(code));
  let phase: "serving" | "pausing" | "closing" = "serving";

  async function onSignal(signal: NodeJS.Signals): Promise<unknown> {
    // A second signal skips the pause, and after the pause it skips the open requests.
    if (phase === "pausing") return stopAll(0);
    if (phase === "closing") return exit();
    if (process.listenerCount(signal) > 1) {
      owner.log(`another handler of ${signal} may close the port before callers have moved: give it to stopOnSignal`);
    }
    phase = "pausing";
    await stopAll(signal === "SIGINT" ? 0 : pauseMs);
    phase = "closing";
    setTimeout(
      () => owner.log("the stop waits for open requests or the clean-up; another signal ends it now"),
      3_000,
    ).unref();
    await closeServer();
    await cleanUp?.();
    return exit();
  }

  function onCrash(error: unknown): void {
    console.error(error);
    void Promise.all(owner.registrations().map((each) => each.crash(asError(error)))).then(() => process.exit(1));
  }

  // A program's own handler decides whether an exception ends it. Some such handlers end it only if they are alone.
  function onException(): void {
    if (process.listenerCount("uncaughtException") === 0) process.on("uncaughtException", onCrash);
  }

  process.on("SIGTERM", onSignal).on("SIGINT", onSignal).on("uncaughtExceptionMonitor", onException);
  return () => {
    process.off("SIGTERM", onSignal).off("SIGINT", onSignal).off("uncaughtExceptionMonitor", onException);
  };
}

/**
 * Returns a function that closes the port and waits for the open requests. `close` alone would also wait for WebSockets,
 * for streams of notifications, and for connections that never send a request.
 */
function closer(server: Stoppable): () => unknown {
  if (!(server instanceof Server || server instanceof SecureServer)) {
    // An application of Express is a function too.
    if (typeof server === "function" && !("listen" in server)) return server;
    throw new TypeError("stopOnSignal takes the HTTP server that `listen` returns, or a function that closes the port");
  }
  // Only a connection's latest response counts. Those before it are sent first, and none follows if it breaks.
  const open = new Map<Socket, ServerResponse>();
  const known = new WeakSet<Socket>();
  let isClosing = false;
  server.prependListener("request", ({ method, headers, socket }: IncomingMessage, response: ServerResponse) => {
    if (isClosing) makeLast(response);
    if (isSubscription(method, headers)) return;
    if (!known.has(socket)) known.add(socket.once("close", () => open.delete(socket)));
    open.set(socket, response);
    response.on("close", () => open.get(socket) === response && open.delete(socket));
  });
  return async () => {
    isClosing = true;
    // The HTTP server's own `close` also cuts responses that have ended, but are not yet sent.
    TcpServer.prototype.close.call(server);
    open.forEach(makeLast);
    do {
      while (open.size > 0) await sleep(10);
      await sleep(QUIET_MS);
    } while (open.size > 0);
    // Streams of notifications stay, so that the clean-up can end them with a last message.
    server.closeIdleConnections();
  };
}

/** A caller that keeps its connection busy would otherwise go on sending requests. */
function makeLast(response: ServerResponse): void {
  if (response.headersSent) return;
  const setHeader = response.setHeader.bind(response);
  // MCP's transport sets this header itself.
  response.setHeader = (name, value) => setHeader(name, /^connection$/i.test(name) ? "close" : value);
  response.setHeader("connection", "close");
}
