// Rules 6 and 8: how one request goes over the endpoints until a node answers it.

import type { Endpoint } from "./endpoints.js";
import { UnavailableError } from "./errors.js";
import { WAIT_MS_MIN } from "./hedging.js";
import { ConnectionError } from "./http.js";
import { TooLarge } from "./limits.js";
import { type Answer, isStale, NoAnswer, type NodeRequest, type Nodes, TRUST_MS } from "./nodes.js";
import { backoff, now, Scope, sleep } from "./time.js";
import type { Turns } from "./turns.js";

const CONNECT_MS = 1_000;
const PAUSE_MS_MAX = 1_000;

/** How often a lookup asks again whether it may go on. Other lookups change the answer meanwhile. */
const HEDGE_CHECK_MS = 100;

/** For so long after a learned endpoint has hung, the client hardly waits for it. */
const HUNG_MS = 60_000;

const ADVICE_ON_AUTHORITY = "; if the cluster has its own certificate authority, name its file in ROLLCALL_CA";
const ADVICE_ON_PLAIN_TEXT = "; if the node speaks no TLS and you mean plain text, write http:// and name no authority";

/** What Node says if the answer to its handshake is no TLS, or if the other side hangs up. */
const NO_TLS = /wrong version number|packet length too long|before secure TLS connection/;

/** The attempts at one endpoint. */
interface Lane {
  /** Whether the request is on its way to the node. */
  isSent: boolean;
  /** When its first attempt began, or else when it last sent the request. */
  waitingSince: number;
  failure?: NoAnswer;
}

/**
 * Begins at one endpoint after the other. Each is then tried again at its own pace, so an endpoint that hangs delays
 * none that recovers.
 */
export class Race {
  readonly #nodes: Nodes;
  readonly #request: NodeRequest;
  readonly #timeoutMs: number;
  readonly #deadline: number;
  readonly #scope: Scope;
  readonly #lanes = new Map<Endpoint, Lane>();
  /** The only lane that may send a write that must not arrive twice. */
  #writer: Lane | undefined;
  /** The first endpoint from which a lookup has gone on early, until that attempt fails. */
  #slow: Endpoint | undefined;
  /** The end of that endpoint's share. */
  #slowUntil = 0;
  #hasTriedAll = false;
  #mayHaveBeenApplied = false;
  #result: { answer: Answer } | { error: unknown } | undefined;

  constructor(nodes: Nodes, request: NodeRequest) {
    this.#nodes = nodes;
    this.#request = request;
    this.#timeoutMs = request.timeoutMs ?? nodes.settings.timeoutMs;
    this.#deadline = now() + this.#timeoutMs;
    this.#scope = new Scope([nodes.closing, request.signal], this.#timeoutMs);
  }

  /** Returns the first answer of a node, which may be a refusal. */
  async run(turns: Turns | undefined): Promise<Answer> {
    const { signal } = this.#scope;
    await turns?.take(signal);
    // A name may get further addresses meanwhile.
    while (!signal.aborted) {
      const fresh = (await this.#nodes.endpoints.inOrder(signal)).filter((endpoint) => !this.#lanes.has(endpoint));
      for (const [index, endpoint] of fresh.entries()) {
        this.#hasTriedAll = false;
        if (!signal.aborted) await this.#begin(endpoint, fresh.length - index);
      }
      this.#hasTriedAll = true;
      this.#giveUpIfHopeless();
      await sleep(250, signal);
    }
    if (this.#result && "answer" in this.#result) return this.#result.answer;
    if (this.#result) throw this.#result.error;
    this.#request.signal?.throwIfAborted();
    this.#nodes.closing.throwIfAborted();
    for (const [endpoint, lane] of this.#lanes) if (!lane.isSent && !lane.failure) endpoint.hungAt = now();
    throw this.#unavailable(`no node answered within ${Math.round(this.#timeoutMs)} ms`);
  }

  /** Returns when the next endpoint should be tried too. */
  async #begin(endpoint: Endpoint, remaining: number): Promise<void> {
    const lane: Lane = { isSent: false, waitingSince: now() };
    const shareMs = Math.min((this.#deadline - now()) / remaining, this.#request.patienceMs ?? Infinity);
    const turn = new Scope([this.#scope.signal], remaining === 1 ? CONNECT_MS : shareMs);
    this.#lanes.set(endpoint, lane);
    void this.#persist(endpoint, lane, turn);
    const shareEnd = now() + shareMs;
    const mayPass = this.#request.isHedged && remaining > 1;
    if (mayPass) void this.#hedge(endpoint, lane, turn, shareEnd);
    await sleep(hasHung(endpoint) ? TRUST_MS : CONNECT_MS, turn.signal);
    if (lane.isSent) await sleep(shareMs, turn.signal);
    else if (mayPass && !turn.signal.aborted && !hasHung(endpoint)) this.#notePassed(endpoint, shareEnd);
    turn.abort();
  }

  /** The slow endpoint keeps its share, whether hedging or a missing connection lets the lookup go on. */
  #notePassed(endpoint: Endpoint, shareEnd: number): void {
    if (!this.#slow) [this.#slow, this.#slowUntil] = [endpoint, shareEnd];
  }

  /** Ends an endpoint's turn as soon as the lookup may send an extra request. */
  async #hedge(endpoint: Endpoint, lane: Lane, turn: Scope, shareEnd: number): Promise<void> {
    while (!turn.signal.aborted) {
      const leftMs = lane.waitingSince + WAIT_MS_MIN - now();
      if (leftMs <= 0 && this.#nodes.hedging.takeExtra(endpoint, lane.waitingSince)) {
        this.#notePassed(endpoint, shareEnd);
        return turn.abort();
      }
      await sleep(leftMs > 0 ? leftMs : HEDGE_CHECK_MS, turn.signal);
    }
  }

  async #persist(endpoint: Endpoint, lane: Lane, turn: Scope): Promise<void> {
    const { signal } = this.#scope;
    for (let failures = 0; !signal.aborted; failures++) {
      try {
        const beganAt = now();
        const answer = await this.#attempt(endpoint, lane);
        const tookMs = now() - beganAt;
        if (isStale(answer)) await this.#outwaitSlow(endpoint, turn);
        if (signal.aborted) answer.events?.destroy();
        else if (this.#request.isHedged) this.#noteAnswer(endpoint, tookMs);
        this.#finish({ answer });
      } catch (error) {
        if (signal.aborted) return;
        if (!(error instanceof NoAnswer)) return this.#finish({ error });
        this.#mayHaveBeenApplied ||= lane.isSent && error.mayHaveBeenApplied;
        if (this.#slow === endpoint) this.#slow = undefined;
        // Another attempt follows, and is an extra request too.
        if (this.#slow && lane.isSent) this.#nodes.hedging.countExtra();
        lane.isSent = false;
        lane.failure = error;
        if (this.#writer === lane) this.#writer = undefined;
        if (this.#request.isOnce && this.#mayHaveBeenApplied)
          this.#finish({ error: this.#unavailable("the answer is lost") });
        this.#giveUpIfHopeless();
      }
      turn.abort();
      await sleep(backoff(failures, PAUSE_MS_MAX), signal);
    }
  }

  /** A stale node must not win a lookup by being quicker than a slow one, which still gets its share. */
  async #outwaitSlow(stale: Endpoint, turn: Scope): Promise<void> {
    const { signal } = this.#scope;
    while (this.#slow && this.#slow !== stale && now() < this.#slowUntil && !signal.aborted) {
      turn.abort();
      await sleep(HEDGE_CHECK_MS, signal);
    }
  }

  #noteAnswer(endpoint: Endpoint, tookMs: number): void {
    this.#nodes.hedging.noteAnswer(tookMs);
    if (this.#slow && this.#slow !== endpoint) this.#nodes.noteOvertaken(this.#slow);
  }

  async #attempt(endpoint: Endpoint, lane: Lane): Promise<Answer> {
    const { signal } = this.#scope;
    if (this.#request.isOnce) {
      if (now() - endpoint.answeredAt > TRUST_MS && (await this.#nodes.probe(endpoint, signal)).status >= 500) {
        throw new NoAnswer("it is not ready");
      }
      if (this.#writer) throw new NoAnswer("the request is on its way to another node");
      this.#writer = lane;
    }
    const onSent = (): void => {
      lane.isSent = true;
      lane.waitingSince = now();
    };
    return await this.#nodes.ask(endpoint, this.#request, { signal, deadline: this.#deadline, onSent });
  }

  /** Waiting does not help if nothing listens, or if the address or the token is wrong. */
  #giveUpIfHopeless(): void {
    if (!this.#hasTriedAll || this.#nodes.endpoints.isResolving) return;
    const isRead = this.#request.method === "GET";
    const lanes = [...this.#lanes].filter(([endpoint]) => !(isRead && hasHung(endpoint))).map(([, lane]) => lane);
    if (lanes.some((lane) => lane.isSent || !lane.failure)) return;
    const reasons = lanes.map((lane) => lane.failure?.reason);
    const hasNoNode = reasons.every(
      (reason) => reason instanceof TooLarge || (reason instanceof ConnectionError && !reason.wasSent),
    );
    const isWrong = reasons.some(
      (reason) => reason === 401 || (typeof reason === "number" && !this.#nodes.hasEverAnswered),
    );
    if (hasNoNode || isWrong) this.#finish({ error: this.#unavailable("no node answers") });
  }

  #finish(result: { answer: Answer } | { error: unknown }): void {
    if (!this.#scope.signal.aborted) this.#result = result;
    this.#scope.abort();
  }

  #unavailable(summary: string): UnavailableError {
    const lanes = [...this.#lanes];
    const reasons = lanes.map(([endpoint, lane]) => `${endpoint}: ${lane.failure?.message ?? "no answer"}`);
    const wasSent = this.#mayHaveBeenApplied || lanes.some(([, lane]) => lane.isSent);
    const causes = [...reasons, ...this.#nodes.endpoints.unresolved].join("; ") || "other requests took all the time";
    const advice = /certificate/.test(causes) && !this.#nodes.settings.tls.ca ? ADVICE_ON_AUTHORITY : "";
    const message = `${summary} (${causes})${advice}${NO_TLS.test(causes) ? ADVICE_ON_PLAIN_TEXT : ""}`;
    return new UnavailableError(message, wasSent && this.#request.method !== "GET");
  }
}

function hasHung(endpoint: Endpoint): boolean {
  return !endpoint.isGiven && now() - endpoint.hungAt < HUNG_MS;
}
