// Rule 6: when a lookup without an answer goes to the next endpoint too.
//
// A frozen node and an overloaded cluster look the same at first, but only the former is worth an extra request. So
// each extra request is a debt, which quick lookups repay, and a client in debt waits longer. A budget that could run
// out would leave the client with a frozen node for the whole timeout.

import type { Endpoint } from "./endpoints.js";
import { now } from "./time.js";

/** A healthy node nearby needs a small part of this, and a lookup that passes a frozen one takes under a second. */
export const WAIT_MS_MIN = 300;

/** A lookup may take this much longer than the last one. So a client far from all nodes sends no extra requests. */
const SLOWDOWN_MAX = 1.5;

/** Up to this debt, the wait is the shortest. Each further request doubles it. */
const DEBT_FREE = 2;

/** The wait is then 4.8 s, and even a client that rarely looks up gets the shortest one back within minutes. */
const DEBT_MAX = 6;

/** So many quick lookups repay one extra request, and so does this time. */
const REPAYING_LOOKUPS = 20;
const REPAYING_MS = 60_000;

/** The budget of one client for extra requests. */
export class Hedging {
  #debt = 0;
  #countedAt = now();
  #lastAnswerMs = 0;

  /** Whether a lookup that waits for this endpoint may send an extra request. If so, it counts that request. */
  takeExtra(endpoint: Endpoint, waitingSince: number): boolean {
    // Another lookup has paid to find out that the node is silent, and that the next one answers.
    if (endpoint.overtakenAt > waitingSince && now() - endpoint.heardAt >= WAIT_MS_MIN) return true;
    const waitByDebtMs = WAIT_MS_MIN * 2 ** Math.max(this.#debtNow() - DEBT_FREE, 0);
    if (now() - waitingSince < Math.max(waitByDebtMs, this.#lastAnswerMs * SLOWDOWN_MAX)) return false;
    this.countExtra();
    return true;
  }

  countExtra(): void {
    this.#addDebt(1);
  }

  /** A node has answered a lookup, this long after its attempt began. */
  noteAnswer(tookMs: number): void {
    this.#lastAnswerMs = tookMs;
    if (tookMs < WAIT_MS_MIN) this.#addDebt(-1 / REPAYING_LOOKUPS);
  }

  #addDebt(change: number): void {
    this.#debt = Math.min(Math.max(this.#debtNow() + change, 0), DEBT_MAX);
    this.#countedAt = now();
  }

  #debtNow(): number {
    return Math.max(this.#debt - (now() - this.#countedAt) / REPAYING_MS, 0);
  }
}
