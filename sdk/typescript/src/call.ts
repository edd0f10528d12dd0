// Rule 15: one call of a directory's `fetch`.

import type { IncomingMessage } from "node:http";
import { addressOf } from "./address.js";
import { type Balancer, prefer, type Verdict } from "./balancer.js";
import { toStream } from "./body.js";
import { nobodyFits, UnavailableError } from "./errors.js";
import type { CallRequest, Overhearer, Route } from "./exchange.js";
import { ConnectionError, type Connections } from "./http.js";
import { TooLarge } from "./limits.js";
import { isSubscription } from "./mcp.js";
import type { Outline } from "./outline.js";
import { STOPPING } from "./registration.js";
import { now } from "./time.js";
import type { Instance } from "./types.js";

const ATTEMPTS_MAX = 3;
const CONNECT_MS = 2_000;

/** These three are as with the global `fetch`. */
const LAST_CONNECT_MS = 10_000;
const REDIRECTS = [301, 302, 303, 307, 308];
const REDIRECTS_MAX = 20;

export interface Caller {
  /** The directory's filters, for messages. */
  filters: string;
  instances: ReadonlyMap<string, Instance>;
  balancer: Balancer;
  connections: Connections;
  /** For other hosts. */
  outerFetch: typeof fetch;
}

interface Reached {
  instance: Outline;
  url: URL;
  message: IncomingMessage;
  verdict: Verdict;
  /** Ends the count of this request as unanswered. */
  markAnswered(): void;
}

export class Call {
  readonly #caller: Caller;
  readonly #request: CallRequest;
  readonly #url: URL;
  #method: string;
  #headers: Record<string, string>;
  #body: Uint8Array | undefined;
  /** Whether an instance has answered, if only by a redirect. */
  #hasArrived = false;

  constructor(caller: Caller, request: CallRequest) {
    this.#caller = caller;
    this.#request = request;
    this.#url = request.url;
    this.#method = request.method;
    this.#body = request.body;
    this.#headers = { accept: "*/*", "user-agent": "node", ...request.headers };
    // The response is passed on as it arrives, so it must not be compressed.
    this.#headers["accept-encoding"] = "identity";
    delete this.#headers["content-length"];
  }

  async run(route: Route): Promise<Response> {
    let reached = await this.#reach(route);
    for (let redirects = 0; ; ) {
      const { instance, url, message } = reached;
      const { statusCode: status = 0, headers } = message;
      const alternative = (status === 404 || status === 405) && redirects === 0 ? route.ifNotFound?.(url) : undefined;
      const location = REDIRECTS.includes(status) && this.#request.redirect !== "manual" ? headers.location : undefined;
      if (!alternative && !location) return this.#respond(reached, route, redirects > 0);
      reached.markAnswered();
      message.resume();
      const next = alternative ?? new URL(location ?? "", url);
      if (location) this.#redirect(message, ++redirects);
      if (next.origin !== url.origin) return await this.#leave(next);
      reached = await this.#reach({ bound: instance, at: () => next });
    }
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
    const { outerFetch } = this.#caller;
    return outerFetch(url, { method: this.#method, headers, body, signal: this.#request.signal });
  }

  /** Tries instances until one accepts the connection. */
  async #reach(route: Route): Promise<Reached> {
    const { balancer } = this.#caller;
    const offered = this.#offeredFor(route);
    const pool = route.bound ? [] : offered;
    const tried: Outline[] = [];
    const isElsewhere = (other: Instance): boolean =>
      !tried.some((each) => addressOf(each).host === addressOf(other).host);
    const reasons: string[] = [];
    let instance = route.bound ?? this.#stay(route, pool) ?? balancer.choose(pool, true) ?? route.named;
    if (!instance)
      throw nobodyFits(`no instance with ${this.#caller.filters} takes calls by ${this.#url.protocol.slice(0, -1)}`);
    let slow: Outline | undefined;
    let isLastChance = false;
    while (instance) {
      tried.push(instance);
      const untried: Instance[] =
        tried.length < ATTEMPTS_MAX && !isLastChance ? pool.filter((each) => !tried.includes(each)) : [];
      const isBrief = (route.hasFallback && route.bound ? offered : untried).some(isElsewhere);
      const beganAt = now();
      try {
        return await this.#attempt(instance, route, isBrief ? CONNECT_MS : LAST_CONNECT_MS);
      } catch (error) {
        this.#request.signal.throwIfAborted();
        if (!(error instanceof ConnectionError)) throw error;
        reasons.push(`${instance.id} at ${addressOf(instance).host}: ${error.message}`);
        if (error.wasSent)
          throw new UnavailableError(`the call got no answer (${reasons.join("; ")})`, true, { cause: error.cause });
        if (isBrief && !route.bound && error.code === "ETIMEDOUT") slow ??= instance;
      }
      instance = balancer.choose(prefer(untried, isElsewhere), false);
      if (!instance && !isLastChance && now() - beganAt < CONNECT_MS) [instance, isLastChance] = [slow, true];
    }
    throw new UnavailableError(`no instance accepts the connection (${reasons.join("; ")})`, this.#hasArrived);
  }

  #offeredFor({ named, spreads, avoided }: Route): Instance[] {
    const { balancer } = this.#caller;
    // A request for https never travels in clear text.
    const offered = this.#url.protocol === "https:" ? balancer.byHttps : balancer.byHttp;
    // A directory may hold several services, and the request's URL has chosen one of them.
    const isReplica = ({ name }: Instance): boolean => name === named?.name;
    const replicas = named && spreads && !offered.every(isReplica) ? offered.filter(isReplica) : offered;
    return avoided ? prefer(replicas, ({ url }) => url !== avoided.url) : replicas;
  }

  /** The route's own instance, or the one at the URL that it names, unless its calls should go elsewhere (rule 14). */
  #stay(route: Route, pool: Instance[]): Outline | undefined {
    const preferred = route.preferred?.();
    if (preferred && ["https:", this.#url.protocol].includes(addressOf(preferred).protocol)) return preferred;
    const { named } = route;
    if (!named || route.spreads) return undefined;
    const { balancer } = this.#caller;
    const isThere = ({ url }: Instance): boolean => url === named.url;
    const sound = pool.find((each) => isThere(each) && !each.metadata[STOPPING] && !balancer.hasFailed(each));
    return sound ?? balancer.candidates(pool, true).find(isThere);
  }

  async #attempt(instance: Outline, route: Route, connectMs: number): Promise<Reached> {
    const { signal } = this.#request;
    signal.throwIfAborted();
    const { balancer, connections } = this.#caller;
    const url = route.at(instance);
    const verdict = balancer.begin(instance);
    const markAnswered = this.#isSubscription ? () => {} : balancer.countRequest(instance);
    route.onChosen?.(instance);
    try {
      const outgoing = { url, method: this.#method, headers: this.#headers, body: this.#body, signal, connectMs };
      const onSent = (): void => route.onSent?.(instance);
      const message = await connections.send({ ...outgoing, onSent, connectsAnew: this.#isAboutToClose(instance) });
      message.once("close", markAnswered);
      const status = message.statusCode ?? 0;
      this.#hasArrived = true;
      if (status < 200 || status > 599) {
        message.destroy();
        throw new ConnectionError(new Error(`HTTP has no final status ${status}`), true);
      }
      balancer.noteAnswer(instance, status);
      if (status >= 502 && status <= 504) verdict.failed(false);
      else verdict.succeeded();
      return { instance, url, message, verdict, markAnswered };
    } catch (error) {
      markAnswered();
      if (error instanceof ConnectionError && !(signal.aborted && error.wasSent && this.#isSubscription))
        verdict.failed(!error.wasSent);
      throw error;
    }
  }

  /**
   * A server that stops closes its idle connections, and a request that meets this moment may have run for all we know.
   * A new connection is refused instead, so the request can go elsewhere.
   */
  #isAboutToClose({ id }: Outline): boolean {
    const current = this.#caller.instances.get(id);
    return !current || current.status === "maintenance" || !!current.metadata[STOPPING];
  }

  /** To cancel such a request is its ordinary end, and no failure. */
  get #isSubscription(): boolean {
    return isSubscription(this.#method, this.#headers);
  }

  #respond(reached: Reached, route: Route, redirected: boolean): Response {
    const { instance, url, message, markAnswered } = reached;
    const { statusCode: status = 0, statusMessage: statusText = "", headersDistinct } = message;
    const headers = new Headers({ "rollcall-instance": encodeURIComponent(instance.id) });
    for (const [name, values = []] of Object.entries(headersDistinct)) {
      if (name !== "rollcall-instance") for (const value of values) headers.append(name, value);
    }
    const overhearer = route.overhear?.({ instance, url, status, headers, markAnswered });
    const isEmpty = this.#method === "HEAD" || [204, 205, 304].includes(status);
    if (isEmpty) message.resume();
    if (isEmpty || message.complete) markAnswered();
    const response = new Response(isEmpty ? null : this.#stream(reached, overhearer), { status, statusText, headers });
    // A client of MCP's transport `sse` compares this URL with the one that it asked for.
    return Object.defineProperties(response, {
      url: { value: redirected ? url.href : this.#url.href },
      redirected: { value: redirected },
    });
  }

  #stream({ instance, message, verdict, markAnswered }: Reached, overhearer?: Overhearer): ReadableStream<Uint8Array> {
    const { signal } = this.#request;
    let isAwaited = !this.#isSubscription;
    return toStream(message, signal, {
      onChunk: (chunk) => {
        isAwaited = false;
        return overhearer ? overhearer.onChunk(chunk) : chunk;
      },
      onIdle: markAnswered,
      onEnd: () => {
        markAnswered();
        return overhearer?.onEnd?.();
      },
      onBreak: async (cause) => {
        markAnswered();
        if (!signal.aborted || isAwaited) verdict.failed(false);
        signal.throwIfAborted();
        const fault = cause instanceof TooLarge ? `is refused: ${cause.message}` : "broke off";
        const error = new UnavailableError(`the answer of ${instance.id} ${fault}`, true, { cause });
        const last = await overhearer?.onBreak?.(error);
        if (last === undefined) throw error;
        return last;
      },
    });
  }
}
