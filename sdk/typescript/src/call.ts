// Rule 15: one call of a directory's `fetch`.

import type { IncomingMessage } from "node:http";
import { addressOf } from "./address.js";
import { type Balancer, prefer, type Verdict } from "./balancer.js";
import { toStream } from "./body.js";
import { nobodyFits, UnavailableError } from "./errors.js";
import { ConnectionError, type Connections, isSubscription } from "./http.js";
import { STOPPING } from "./registration.js";
import type { Route, Routes } from "./routes.js";
import { now, orAbort } from "./time.js";
import type { Instance } from "./types.js";

const ATTEMPTS_MAX = 3;
const CONNECT_MS = 2_000;

/** These three are as with the global `fetch`. */
const LAST_CONNECT_MS = 10_000;
const REDIRECTS = [301, 302, 303, 307, 308];
const REDIRECTS_MAX = 20;

/** Enough for the URL with which a stream of MCP's transport `sse` begins. */
const FIRST_EVENT_BYTES_MAX = 8_192;

const CARD = /^\/\.well-known\/agent(-card)?\.json$/;

export interface Caller {
  /** The directory's filters, for messages. */
  filters: string;
  balancer: Balancer;
  routes: Routes;
  connections: Connections;
}

interface Reached {
  instance: Instance;
  url: URL;
  message: IncomingMessage;
  verdict: Verdict;
}

export class Call {
  readonly #caller: Caller;
  readonly #request: Request;
  readonly #url: URL;
  #method: string;
  #headers: Record<string, string>;
  #body: Uint8Array | undefined;
  /** Whether an instance has answered, if only by a redirect. */
  #hasArrived = false;

  constructor(caller: Caller, request: Request) {
    this.#caller = caller;
    this.#request = request;
    this.#url = new URL(request.url);
    this.#method = request.method;
    this.#headers = { accept: "*/*", "user-agent": "node", ...caller.routes.outgoing(request.headers) };
    // The response is passed on as it arrives, so it must not be compressed.
    this.#headers["accept-encoding"] = "identity";
    delete this.#headers["content-length"];
  }

  async run(route: Route): Promise<Response> {
    // In memory, because a further attempt or a redirect sends it again.
    if (this.#request.body)
      this.#body = new Uint8Array(await orAbort(this.#request.arrayBuffer(), this.#request.signal));
    const isCard = this.#method === "GET" && CARD.test(this.#url.pathname) && !route.named;
    let reached = await this.#reach(isCard ? { at: ({ url }) => this.#cardIn(new URL(url)) } : route);
    for (let redirects = 0; ; ) {
      const { instance, url, message } = reached;
      const { statusCode: status = 0, headers } = message;
      let next: URL;
      if (isCard && (status === 404 || status === 405) && !CARD.test(url.pathname) && redirects === 0) {
        // The nearest card counts, because the one at the root may be another agent's.
        next = this.#cardIn(new URL("../..", url));
      } else if (REDIRECTS.includes(status) && headers.location && this.#request.redirect !== "manual") {
        next = new URL(headers.location, url);
        this.#redirect(message, ++redirects);
      } else return this.#respond(reached, redirects > 0);
      message.resume();
      if (next.origin !== url.origin) return await this.#leave(next);
      reached = await this.#reach({ bound: instance, at: () => next });
    }
  }

  #cardIn(base: URL): URL {
    return new URL(base.origin + base.pathname.replace(/\/+$/, "") + this.#url.pathname);
  }

  #redirect(message: IncomingMessage, count: number): void {
    if (this.#request.redirect === "error" || count > REDIRECTS_MAX) {
      message.destroy();
      throw new TypeError(`${this.#url} redirects${count > 1 ? " too often" : ""}`);
    }
    const status = message.statusCode ?? 0;
    if (status === 303 ? this.#method !== "HEAD" : status < 303 && this.#method === "POST") {
      this.#method = "GET";
      this.#body = undefined;
      delete this.#headers["content-type"];
    }
  }

  /** Another origin gets no credentials. */
  #leave(url: URL): Promise<Response> {
    const { authorization: _a, cookie: _c, "proxy-authorization": _p, ...headers } = this.#headers;
    const body = this.#body as RequestInit["body"];
    return fetch(url, { method: this.#method, headers, body, signal: this.#request.signal });
  }

  /** Tries instances until one accepts the connection. */
  async #reach(route: Route): Promise<Reached> {
    const { balancer } = this.#caller;
    // A request for https never travels in clear text.
    const pool = route.bound ? [] : this.#url.protocol === "https:" ? balancer.byHttps : balancer.byHttp;
    const tried: Instance[] = [];
    const isElsewhere = (other: Instance): boolean =>
      !tried.some((each) => addressOf(each).host === addressOf(other).host);
    const reasons: string[] = [];
    let instance = route.bound ?? this.#stay(route.named, pool) ?? balancer.choose(pool, true) ?? route.named;
    if (!instance)
      throw nobodyFits(`no instance with ${this.#caller.filters} takes calls by ${this.#url.protocol.slice(0, -1)}`);
    let slow: Instance | undefined;
    let isLastChance = false;
    while (instance) {
      tried.push(instance);
      const untried: Instance[] =
        tried.length < ATTEMPTS_MAX && !isLastChance ? pool.filter((each) => !tried.includes(each)) : [];
      const isBrief = untried.some(isElsewhere);
      const beganAt = now();
      try {
        return await this.#attempt(instance, route.at(instance), isBrief ? CONNECT_MS : LAST_CONNECT_MS);
      } catch (error) {
        this.#request.signal.throwIfAborted();
        if (!(error instanceof ConnectionError)) throw error;
        reasons.push(`${instance.id} at ${addressOf(instance).host}: ${error.message}`);
        if (error.wasSent)
          throw new UnavailableError(`the call got no answer (${reasons.join("; ")})`, true, { cause: error.cause });
        if (isBrief && error.code === "ETIMEDOUT") slow ??= instance;
      }
      instance = balancer.choose(prefer(untried, isElsewhere), false);
      if (!instance && !isLastChance && now() - beganAt < CONNECT_MS) [instance, isLastChance] = [slow, true];
    }
    throw new UnavailableError(`no instance accepts the connection (${reasons.join("; ")})`, this.#hasArrived);
  }

  /** The instance at the URL that the request names, unless its calls should go elsewhere (rule 14). */
  #stay(named: Instance | undefined, pool: Instance[]): Instance | undefined {
    if (!named) return undefined;
    const { balancer } = this.#caller;
    const isThere = ({ url }: Instance): boolean => url === named.url;
    const sound = pool.find((each) => isThere(each) && !each.metadata[STOPPING] && !balancer.hasFailed(each));
    return sound ?? balancer.candidates(pool, true).find(isThere);
  }

  async #attempt(instance: Instance, url: URL, connectMs: number): Promise<Reached> {
    const { signal } = this.#request;
    signal.throwIfAborted();
    const verdict = this.#caller.balancer.begin(instance);
    try {
      const outgoing = { url, method: this.#method, headers: this.#headers, body: this.#body, signal, connectMs };
      const message = await this.#caller.connections.send(outgoing);
      const status = message.statusCode ?? 0;
      this.#hasArrived = true;
      if (status < 200 || status > 599) {
        message.destroy();
        throw new ConnectionError(new Error(`HTTP has no final status ${status}`), true);
      }
      if (status >= 502 && status <= 504) verdict.failed(false);
      else verdict.succeeded();
      return { instance, url, message, verdict };
    } catch (error) {
      if (error instanceof ConnectionError && !(signal.aborted && error.wasSent && this.#isSubscription))
        verdict.failed(!error.wasSent);
      throw error;
    }
  }

  /** To cancel such a request is its ordinary end, and no failure. */
  get #isSubscription(): boolean {
    return isSubscription(this.#method, this.#headers);
  }

  #respond(reached: Reached, redirected: boolean): Response {
    const { instance, url, message } = reached;
    const { statusCode: status = 0, statusMessage: statusText = "", headersDistinct } = message;
    const headers = new Headers({ "rollcall-instance": encodeURIComponent(instance.id) });
    for (const [name, values = []] of Object.entries(headersDistinct)) {
      if (name !== "rollcall-instance") for (const value of values) headers.append(name, value);
    }
    if (status < 300) this.#caller.routes.noteSession(this.#request, headers, instance);
    const isEmpty = this.#method === "HEAD" || [204, 205, 304].includes(status);
    if (isEmpty) message.resume();
    const response = new Response(isEmpty ? null : this.#stream(reached), { status, statusText, headers });
    // A client of MCP's transport `sse` compares this URL with the one that it asked for.
    return Object.defineProperties(response, {
      url: { value: redirected ? url.href : this.#url.href },
      redirected: { value: redirected },
    });
  }

  #stream({ instance, url, message, verdict }: Reached): ReadableStream<Uint8Array> {
    const { signal } = this.#request;
    let beginning = this.#isSubscription ? "" : undefined;
    let isAwaited = !this.#isSubscription;
    return toStream(message, signal, {
      onChunk: (chunk) => {
        isAwaited = false;
        if (beginning === undefined) return;
        beginning += chunk;
        const hasBegun = this.#caller.routes.noteStream(beginning, this.#url, url, instance);
        if (hasBegun || beginning.length > FIRST_EVENT_BYTES_MAX) beginning = undefined;
      },
      onBreak: (cause) => {
        if (!signal.aborted || isAwaited) verdict.failed(false);
        if (signal.aborted) return signal.reason;
        return new UnavailableError(`the answer of ${instance.id} broke off`, true, { cause });
      },
    });
  }
}
