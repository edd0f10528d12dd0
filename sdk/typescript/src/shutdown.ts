// Ends the process as `rollcall run` ends its program (rules 19 and 20).

import { Server, type ServerResponse } from "node:http";
import { Server as SecureServer } from "node:https";
import { asError } from "./errors.js";
import type { Registration } from "./registration.js";

/** A server of Node, or a function that closes the program's port and returns when its requests are finished. */
export type Stoppable = { close(done: (error?: Error) => void): unknown } | (() => unknown);

export interface Owner {
  registrations(): Registration[];
  close(): Promise<void>;
  log(message: string): void;
}

/** Returns the function that removes the handlers again. */
export function handleExit(owner: Owner, server: Stoppable, pauseMs: number | undefined): () => void {
  const closeServer = typeof server === "function" ? server : closer(server);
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
    await closeServer();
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

/** `close` alone would wait for connections that have become idle, and for streams of notifications, which never end. */
function closer(server: Exclude<Stoppable, () => unknown>): () => Promise<void> {
  const http = server instanceof Server || server instanceof SecureServer ? (server as Server) : undefined;
  const streams = new Set<ServerResponse>();
  http?.on("request", ({ method, headers }, response) => {
    if (method !== "GET" || !headers.accept?.includes("text/event-stream")) return;
    streams.add(response.on("close", () => streams.delete(response)));
  });
  return async () => {
    const timer = setInterval(() => {
      for (const stream of streams) stream.destroy();
      http?.closeIdleConnections();
    }, 100);
    // The `close` of some frameworks returns a promise instead.
    await new Promise((resolve) => {
      const closing = server.close(resolve);
      if (closing instanceof Promise) resolve(closing);
    });
    clearInterval(timer);
  };
}
