import { setMaxListeners } from "node:events";
import { setTimeout as delay } from "node:timers/promises";

/** Node runs a longer timer at once. */
const TIMER_MS_MAX = 2 ** 31 - 1;

/** Milliseconds on a clock that never goes back. */
export function now(): number {
  return performance.now();
}

/** Ends early, and without an error, when the signal aborts. */
export async function sleep(ms: number, signal: AbortSignal, keepsProcess = true): Promise<void> {
  await delay(Math.min(Math.max(ms, 0), TIMER_MS_MAX), undefined, { signal, ref: keepsProcess }).catch(() => {});
}

/** Waits until the promise settles, but at most for this time. */
export async function within(ms: number, promise: Promise<unknown>, signal?: AbortSignal): Promise<void> {
  const scope = new Scope([signal]);
  await Promise.race([promise.catch(() => {}), sleep(ms, scope.signal)]);
  scope.abort();
}

/** Settles as the promise does, unless the signal aborts first. */
export function orAbort<T>(promise: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  return new Promise((resolve, reject) => {
    const abort = (): void => reject(signal?.reason);
    if (signal?.aborted) abort();
    signal?.addEventListener("abort", abort);
    promise.then(resolve, reject).finally(() => signal?.removeEventListener("abort", abort));
  });
}

/** A growing pause. It is random, so that clients that failed together do not return together. */
export function backoff(failures: number, msMax: number): number {
  return Math.min(100 * 2 ** failures, msMax) * (0.5 + Math.random() / 2);
}

/**
 * Aborts with any of its parents, or after a time. Its owner must abort it in the end, which frees it from its parents.
 * `AbortSignal.any` would leak memory at a parent that lives long.
 */
export class Scope extends AbortController {
  constructor(parents: (AbortSignal | undefined)[], timeoutMs?: number) {
    super();
    setMaxListeners(0, this.signal);
    if (timeoutMs !== undefined) {
      const timer = setTimeout(() => this.abort(), Math.min(timeoutMs, TIMER_MS_MAX));
      this.signal.addEventListener("abort", () => clearTimeout(timer));
    }
    for (const parent of parents) {
      if (!parent || this.signal.aborted) continue;
      const follow = (): void => this.abort(parent.reason);
      if (parent.aborted) follow();
      else {
        // A program may give one signal to any number of calls.
        setMaxListeners(0, parent);
        parent.addEventListener("abort", follow);
        this.signal.addEventListener("abort", () => parent.removeEventListener("abort", follow));
      }
    }
  }
}
