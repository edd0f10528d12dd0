// Ends the process as `rollcall run` ends its program (rules 19 and 20).

import { Server } from "node:http";
import { Server as SecureServer } from "node:https";
import { Drain } from "./drain.js";
import { asError } from "./errors.js";
import { STOP_PAUSE_MS } from "./registration.js";
import { type Monitored, ServerMonitor } from "./server-monitor.js";
import { now, Scope, sleep } from "./time.js";

/** A server of `node:http` or `node:https`, or a function that closes the program's port and awaits its requests. */
export type Stoppable = { readonly listening: boolean; close(): unknown } | (() => unknown);

export interface StopOptions {
  /** How long the program goes on serving after SIGTERM. By default 6,500. */
  pauseMs?: number;
  /** Runs after the last request, and before the process exits. */
  cleanUp?: () => unknown;
}

export interface Owner extends Monitored {
  close(): Promise<void>;
  /** Lets the process end although directories are open. */
  releaseProcess(): void;
}

/** Returns the function that removes the handlers again. */
export function handleExit(owner: Owner, server: Stoppable, { pauseMs, cleanUp }: StopOptions): () => void {
  const httpServer = httpServerOf(server);
  const drain = httpServer && new Drain(httpServer);
  const monitor = httpServer && new ServerMonitor(owner, httpServer, onClosedByOthers);
  const pause = new Scope([]);
  const stopAll = (ms?: number): Promise<unknown> =>
    Promise.all(owner.registrations().map((each) => each.stop({ pauseMs: ms })));
  const exit = (code?: number): Promise<void> => owner.close().then(() => process.exit(code));
  let phase: "serving" | "pausing" | "closing" = "serving";
  let isPauseCutShort = false;

  // The program may have more to do, and may run its clean-up itself, so the SDK only ceases to keep the process.
  function onClosedByOthers(): void {
    isPauseCutShort = phase === "pausing";
    owner.releaseProcess();
    void drain?.finishClose();
  }

  async function onSignal(signal: NodeJS.Signals): Promise<unknown> {
    // A second signal skips the pause, and after the pause it skips the open requests.
    if (phase === "pausing") {
      pause.abort();
      return stopAll(0);
    }
    if (phase === "closing") return exit();
    if (process.listenerCount(signal) > 1) {
      owner.log(`another handler of ${signal} may close the port before callers have moved: give it to stopOnSignal`);
    }
    phase = "pausing";
    const signalPauseMs = signal === "SIGINT" ? 0 : (pauseMs ?? STOP_PAUSE_MS);
    const pauseEndsAt = now() + signalPauseMs;
    await stopAll(signalPauseMs);
    if (isPauseCutShort) {
      // The other handler of the signal keeps the rest of the pause for its work, unless it is done earlier.
      process.once("beforeExit", () => pause.abort());
      await sleep(pauseEndsAt - now(), pause.signal, false);
    }
    phase = "closing";
    monitor?.end();
    setTimeout(
      () => owner.log("the stop waits for open requests or the clean-up; another signal ends it now"),
      3_000,
    ).unref();
    await (typeof server === "function" ? server() : drain?.close());
    drain?.endStreamsWhenAwaited();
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
    monitor?.end();
    process.off("SIGTERM", onSignal).off("SIGINT", onSignal).off("uncaughtExceptionMonitor", onException);
  };
}

function httpServerOf(server: Stoppable): Server | undefined {
  if (server instanceof Server || server instanceof SecureServer) return server;
  // An application of Express is a function too.
  if (typeof server === "function" && !("listen" in server)) return undefined;
  throw new TypeError("stopOnSignal takes the HTTP server that `listen` returns, or a function that closes the port");
}
