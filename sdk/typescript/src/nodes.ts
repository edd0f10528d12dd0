// Rules 3, 4 and 7: one request at one endpoint, and whether its answer counts.

import type { IncomingMessage } from "node:http";
import { addAbortSignal } from "node:stream";
import { type Endpoint, Endpoints } from "./endpoints.js";
import { asError, type Problem, RefusedError } from "./errors.js";
import { Hedging } from "./hedging.js";
import { ConnectionError, Connections, type Outgoing } from "./http.js";
import { BODY_BYTES_MAX, readAnswer, TooLarge, tooLarge, URL_BYTES_MAX } from "./limits.js";
import type { Settings } from "./settings.js";
import { now, Scope, sleep } from "./time.js";

export const STALE_MS = 3_000;

/** For so long after an answer, an endpoint needs no probe. */
export const TRUST_MS = 250;

const PROBE_MS = 1_500;
const RETURN_EVERY_MS = 3_000;
const OUTAGE_MS = 10_000;

export interface RequestOptions {
  /** The only cluster in which the request's lease or resume point has a meaning. */
  cluster?: string | undefined;
  /** It has little time, as a heartbeat has, and so waits behind no other request. */
  isUrgent?: boolean;
  /** The longest time that one endpoint has the request for itself, if that is less than its share. */
  patienceMs?: number | undefined;
  timeoutMs?: number | undefined;
  signal?: AbortSignal | undefined;
}

export interface NodeRequest extends RequestOptions {
  method: "GET" | "POST" | "DELETE";
  /** With the query. */
  path: string;
  body?: unknown;
  headers?: Record<string, string>;
  /** A member that only a node's JSON has, or `events` for an event stream. */
  expects: string;
  /** A write that must not arrive twice. */
  isOnce?: boolean;
  /** A lookup, which goes to the next endpoint long before the last one has used its share. */
  isHedged?: boolean;
}

export interface Attempt {
  signal: AbortSignal;
  deadline: number;
  onSent?: () => void;
}

/** What the headers of a response say. A proxy may drop them. */
export interface Head {
  endpoint: Endpoint;
  status: number;
  cluster: string | undefined;
  epoch: number | undefined;
  revision: number | undefined;
  stalenessMs: number;
  members: unknown;
}

/** A node's answer has one of these three. */
export interface Answer extends Head {
  body?: unknown;
  events?: IncomingMessage;
  refusal?: RefusedError;
}

/** The request should go to another endpoint. */
export class NoAnswer extends Error {
  readonly mayHaveBeenApplied: boolean;
  /** The error of the connection, or the size or the status of an answer that is not a node's. */
  readonly reason: ConnectionError | TooLarge | number | undefined;

  constructor(message: string, mayHaveBeenApplied = false, reason?: NoAnswer["reason"]) {
    super(message);
    this.mayHaveBeenApplied = mayHaveBeenApplied;
    this.reason = reason;
  }
}

export class Nodes {
  readonly settings: Settings;
  readonly endpoints: Endpoints;
  /** Aborts when the client is closed. */
  readonly closing: AbortSignal;
  readonly hedging: Hedging = new Hedging();
  hasEverAnswered = false;
  readonly #connections: Connections;
  #memberAcceptsToken = false;
  #isReturning = false;
  /** The fixed endpoint that the client has left only because a lookup was quicker elsewhere. */
  #overtaken: Endpoint | undefined;
  /** Since when probes have found no current node of the client's cluster. */
  #outageSince: number | undefined;

  constructor(settings: Settings, closing: AbortSignal) {
    this.settings = settings;
    this.endpoints = new Endpoints(settings);
    this.closing = closing;
    this.#connections = new Connections(settings.tls);
    closing.addEventListener("abort", () => this.#connections.close());
  }

  /** Asks without the token whether a node is ready. */
  async probe(endpoint: Endpoint, signal: AbortSignal): Promise<Head> {
    const response = await this.#send(endpoint, "/readyz", { method: "GET", headers: {}, signal });
    addAbortSignal(signal, response).resume();
    endpoint.hungAt = -Infinity;
    return readHead(endpoint, response);
  }

  /** Returns a node's answer or refusal, and fails with `NoAnswer`. The client does not move. */
  async ask(endpoint: Endpoint, request: NodeRequest, attempt: Attempt): Promise<Answer> {
    const { endpoints } = this;
    const isOther = ({ cluster }: Head): boolean => !!cluster && !!endpoints.cluster && cluster !== endpoints.cluster;
    if (!endpoint.isGiven && now() - endpoint.answeredAt > TRUST_MS) {
      const { cluster } = await this.probe(endpoint, attempt.signal);
      if (cluster !== endpoints.cluster) throw new NoAnswer("it is no longer a member of the cluster");
    }
    const guard = !endpoint.isGiven || endpoints.isOfMember(endpoint) ? endpoints.cluster : undefined;
    let answer = await this.#exchange(endpoint, request, request.cluster ?? guard, attempt);
    if (isOther(answer) && (answer.status === 401 || (guard && !(await this.#mayFollow(endpoint))))) {
      answer.events?.destroy();
      throw new NoAnswer("it belongs to another cluster", !answer.refusal);
    }
    if (answer.status === 421 && !request.cluster) answer = await this.#exchange(endpoint, request, undefined, attempt);
    if (answer.status === 401 && !endpoint.isGiven && !this.#memberAcceptsToken) {
      throw new NoAnswer("it refuses the token, which may be meant for a proxy");
    }
    return answer;
  }

  /** Stays with the endpoint of this answer, and learns from it. */
  accept(answer: Answer): void {
    const { endpoints } = this;
    const { endpoint, cluster } = answer;
    let hasMoved = endpoint.isGiven && endpoints.current?.isGiven === false;
    // Only a cluster that accepts the client's token is worth the members of the last one.
    if (![401, 403, 421].includes(answer.status)) {
      if (cluster && cluster !== endpoints.cluster) {
        endpoints.follow(cluster);
        hasMoved = true;
      }
      endpoints.epoch = answer.epoch ?? endpoints.epoch;
      endpoints.learn(answer.members);
      endpoint.answeredAt = now();
      this.#memberAcceptsToken ||= endpoints.isOfMember(endpoint);
      if (!isStale(answer)) this.#outageSince = undefined;
    }
    if (hasMoved) this.moveTo(endpoint);
    else this.#stayAt(endpoint);
  }

  /** Also takes the watches there. */
  moveTo(endpoint: Endpoint): void {
    this.#stayAt(endpoint);
    this.endpoints.moveTo(endpoint);
  }

  /** Another endpoint has answered a lookup that still waited for this one. */
  noteOvertaken(endpoint: Endpoint): void {
    endpoint.overtakenAt = now();
    // A moment's delay must not cost a client with fixed endpoints its node nearby for good.
    if (this.settings.isFixed) this.#overtaken ??= endpoint;
  }

  #stayAt(endpoint: Endpoint): void {
    this.endpoints.current = endpoint;
    if (endpoint === this.#overtaken) this.#overtaken = undefined;
    if (this.#isAway() && !this.#isReturning) void this.#returnToGiven();
  }

  #isAway(): boolean {
    return !this.closing.aborted && (!this.endpoints.current?.isGiven || !!this.#overtaken);
  }

  async #returnToGiven(): Promise<void> {
    const { endpoints, closing } = this;
    const isAway = (): boolean => this.#isAway();
    this.#isReturning = true;
    while (await sleep(RETURN_EVERY_MS, closing, false).then(isAway)) {
      const given = (await endpoints.inOrder(closing)).filter((endpoint) => endpoint.isGiven);
      // A name may have lost that address.
      this.#overtaken = given.find((endpoint) => endpoint === this.#overtaken);
      const awaited = endpoints.current?.isGiven ? given.filter((endpoint) => endpoint === this.#overtaken) : given;
      for (const { endpoint, cluster } of (await this.#probeAll(awaited)).filter(isCurrent)) {
        const isAllowed = cluster === endpoints.cluster || !endpoints.isOfMember(endpoint);
        if (cluster && (isAllowed || (await this.#mayFollow(endpoint))) && isAway()) this.moveTo(endpoint);
      }
    }
    this.#isReturning = false;
  }

  /** Whether to follow the other cluster at a member's address. A node may have founded it by mistake. */
  async #mayFollow(endpoint: Endpoint): Promise<boolean> {
    if (!endpoint.isGiven) return false;
    const { cluster, epoch, members } = this.endpoints;
    const [other, ...rest] = await this.#probeAll([endpoint, ...members]);
    if (!isCurrent(other)) return false;
    if ((other.epoch ?? 0) > epoch || cluster !== this.endpoints.cluster) return true;
    const isGone = (found: Head | NoAnswer): boolean =>
      found instanceof NoAnswer
        ? found.reason instanceof ConnectionError && found.reason.code === "ECONNREFUSED"
        : found.cluster === other.cluster;
    if (other.epoch === epoch && rest.every(isGone)) return true;
    const isUp = rest.some((found) => isCurrent(found) && found.cluster === cluster);
    this.#outageSince = isUp ? undefined : (this.#outageSince ?? now());
    return now() - (this.#outageSince ?? Infinity) >= OUTAGE_MS;
  }

  async #probeAll(endpoints: Endpoint[]): Promise<(Head | NoAnswer)[]> {
    const scope = new Scope([this.closing], PROBE_MS);
    const found = await Promise.all(endpoints.map((each) => this.probe(each, scope.signal).catch((error) => error)));
    scope.abort();
    return found;
  }

  async #exchange(
    endpoint: Endpoint,
    request: NodeRequest,
    cluster: string | undefined,
    attempt: Attempt,
  ): Promise<Answer> {
    const { tenant, isFixed } = this.settings;
    const token = this.settings.token();
    const headers = {
      ...request.headers,
      ...(token && { authorization: `Bearer ${token}` }),
      ...(tenant && { "x-tenant-id": tenant }),
      ...(cluster && { "rollcall-cluster": cluster }),
      ...(!isFixed && { "rollcall-members": this.endpoints.listVersion }),
      ...(request.body !== undefined && { "content-type": "application/json" }),
      "x-request-timeout-ms": String(Math.min(Math.max(Math.round(attempt.deadline - now()), 1), 60_000)),
    };
    const { method, path, expects } = request;
    const response = await this.#send(endpoint, path, {
      method,
      headers,
      body: JSON.stringify(request.body),
      ...attempt,
    });
    endpoint.heardAt = now();
    const head = readHead(endpoint, response);
    const isStream = head.status === 200 && response.headers["content-type"]?.startsWith("text/event-stream");
    if (expects === "events" && isStream) {
      this.hasEverAnswered = true;
      return { ...head, events: response };
    }
    const body = await readAnswer(addAbortSignal(attempt.signal, response)).then(parseObject, (error) => {
      if (error instanceof TooLarge) throw new NoAnswer(error.message, true, error);
      throw new NoAnswer(`the answer broke off: ${asError(error).message}`, true);
    });
    const isProblem = head.status >= 400 && typeof body.code === "string" && typeof body.request_id === "string";
    if (!isProblem && !(head.status < 300 && expects in body)) return judgeForeign(head);
    this.hasEverAnswered = true;
    return isProblem ? judgeProblem(head, body as unknown as Problem, cluster) : { ...head, body };
  }

  async #send({ url: base, address }: Endpoint, path: string, rest: Omit<Outgoing, "url">): Promise<IncomingMessage> {
    const url = new URL(base.href.replace(/\/+$/, "") + path);
    checkSize(url, rest.body);
    try {
      return await this.#connections.send({ ...rest, url, address });
    } catch (error) {
      throw error instanceof ConnectionError ? new NoAnswer(error.message, error.wasSent, error) : error;
    }
  }
}

export function isStale({ stalenessMs }: Head): boolean {
  return stalenessMs > STALE_MS;
}

function isCurrent(found: Head | Error | undefined): found is Head {
  return !!found && !(found instanceof Error) && found.status === 200 && !isStale(found);
}

/** Refuses a request that is too large for a node even to say so. */
function checkSize(url: URL, body: Outgoing["body"] = ""): void {
  if (url.href.length > URL_BYTES_MAX) {
    const detail = tooLarge("the request's URL with its filters", URL_BYTES_MAX);
    throw new RefusedError({ status: 414, code: "uri_too_long", detail });
  }
  if (Buffer.byteLength(body) > BODY_BYTES_MAX) {
    const detail = tooLarge("the request's body", BODY_BYTES_MAX);
    throw new RefusedError({ status: 413, code: "body_too_large", detail });
  }
}

function readHead(endpoint: Endpoint, { statusCode, headers }: IncomingMessage): Head {
  const header = (name: string): string | undefined => headers[`rollcall-${name}`]?.toString();
  const number = (name: string): number | undefined => (header(name) ? Number(header(name)) : undefined);
  return {
    endpoint,
    status: statusCode ?? 0,
    cluster: header("cluster"),
    epoch: number("epoch"),
    revision: number("revision"),
    stalenessMs: number("staleness-ms") ?? 0,
    members: parseObject(header("members") ?? "{}"),
  };
}

/** Returns an empty object for anything but a JSON object. */
function parseObject(json: string): Record<string, unknown> {
  try {
    return Object(JSON.parse(json));
  } catch {
    return {};
  }
}

function judgeForeign(head: Head): Answer {
  const { status } = head;
  // A node refuses these before it has read the request, so its answer has no problem document.
  if (status === 414 || status === 431) {
    const detail = "the request's URL and headers are too long: a node takes 64 KiB, and a proxy may take less";
    return { ...head, refusal: new RefusedError({ status, code: "uri_too_long", detail }) };
  }
  if (status === 413) {
    const detail = `a proxy at ${head.endpoint} refuses a request of this size`;
    return { ...head, refusal: new RefusedError({ status, code: "body_too_large", detail }) };
  }
  const reason = status >= 502 && status <= 504 ? undefined : status;
  throw new NoAnswer(`status ${status}, but not from a node of Rollcall`, status < 300 || status >= 500, reason);
}

function judgeProblem(head: Head, problem: Problem, wanted: string | undefined): Answer {
  // A proxy may drop the request's `Rollcall-Cluster`. Another cluster then waits for a revision that it never reaches.
  if (problem.code === "revision_not_reached" && wanted && head.cluster && head.cluster !== wanted) {
    return { ...head, refusal: new RefusedError({ ...problem, code: "other_cluster" }) };
  }
  if ((head.status >= 502 && head.status <= 504) || problem.code === "too_many_watchers") {
    throw new NoAnswer(`${problem.code}: ${problem.detail}`, head.status >= 500 && problem.outcome !== "not_applied");
  }
  return { ...head, refusal: new RefusedError(problem) };
}
