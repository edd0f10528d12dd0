// Rules 22 and 23: all that a directory knows of MCP.

import { connect } from "node:net";
import { UnavailableError } from "./errors.js";
import type { Answer, CallRequest, Overhearer, Route, Send } from "./exchange.js";
import { hostOf } from "./http.js";
import { asObject, JsonScanner, parseObject } from "./json.js";
import { markQuestions, translateAnswer } from "./mcp-questions.js";
import { type Outline, outline } from "./outline.js";
import { Recent } from "./recent.js";
import { orAbort } from "./time.js";
import type { Instance } from "./types.js";

const SESSION = "mcp-session-id";
const VERSION = "mcp-protocol-version";

/** Tells apart the sessions to which two instances gave the same id. Only the program sees it. */
const ISSUED_BY = ";rollcall-instance=";

/** Enough for the URL with which a stream of the transport `sse` begins. */
const FIRST_EVENT_BYTES_MAX = 8_192;

/** An `initialize` has a few hundred bytes, unless the client's icons are in it. */
const INITIALIZE_BYTES_MAX = 64 << 10;

/** All requests of a session wait for its renewal, so no single one's signal may end that. */
const RENEWAL_MS = 20_000;

/** In a deploy, the replica of the new session may be stopping too. */
const RENEWALS_PER_REQUEST_MAX = 2;

/** How much of a stream is kept for the next chunk: more than the id of an event has. */
const TAIL_BYTES = 512;

/** How long to look whether an instance still listens. */
const PROBE_MS = 500;

/** JSON-RPC's "Internal error". Clients take the code for a closed connection as a reason to repeat the call. */
const INTERNAL_ERROR = -32_603;

const INITIALIZED = Buffer.from(JSON.stringify({ jsonrpc: "2.0", method: "notifications/initialized" }));

/** Where a session lives at present. */
interface Home {
  instance: Outline;
  /** The instance's own id for it. There is none if the session was renewed at a stateless server. */
  id: string | undefined;
  /** How many sessions came before this one. */
  renewals: number;
  /** Whether a GET has worked. Until then, a 404 may only mean that the server has no such route. */
  hasStreamed?: boolean;
  isGone?: boolean;
}

interface Session {
  home: Home;
  /** Only if the session may be renewed. */
  initialize?: Uint8Array | undefined;
  renewal?: Promise<Response | undefined> | undefined;
}

export interface McpSettings {
  renewsSessions: boolean;
  instances: ReadonlyMap<string, Instance>;
  send: Send;
  log(message: string): void;
}

export class Mcp {
  readonly #settings: McpSettings;
  /** By the id that the program knows. */
  readonly #sessions = new Recent<Session>();
  /** By a session and an event in the stream of a call: the id of that call, and where it runs. */
  readonly #resumable = new Recent<{ id: unknown; home: Home }>();
  /** With the transport `sse`, the URL for a session's messages is all that identifies it. */
  readonly #messageUrls = new Recent<Route>();

  constructor(settings: McpSettings) {
    this.#settings = settings;
  }

  findMessageUrl(url: URL): Route | undefined {
    return this.#messageUrls.get(url.href);
  }

  /** Sends a request of any protocol, because only a response shows that a session begins. */
  async send(request: CallRequest, route: Route): Promise<Response> {
    const session = this.#sessions.get(request.headers[SESSION] ?? "");
    const resumed = this.#resumedBy(request);
    if (resumed) return await this.#resume(resumed.id, resumed.home === session?.home && resumed.home, request, route);
    if (session && "id" in request.json && !request.json.method)
      return await this.#answer(session.home, request, route);
    if (!session?.initialize) return await this.#sendTo(session?.home, request, route);
    for (let renewals = 0; renewals < RENEWALS_PER_REQUEST_MAX; renewals++) {
      const { home } = session;
      const response = home.isGone ? undefined : await this.#sendUnlessGone(home, request, route);
      if (response) return response;
      if (request.method === "DELETE") {
        this.#sessions.delete(request.headers[SESSION] ?? "");
        return new Response(null, { status: 204 });
      }
      // Another request may have renewed the session meanwhile.
      if (session.home !== home) continue;
      session.renewal ??= this.#renew(session, request, route).finally(() => {
        session.renewal = undefined;
      });
      const refusal = await orAbort(session.renewal, request.signal);
      if (refusal) return refusal.clone();
    }
    return await this.#sendTo(session.home, request, route);
  }

  /** Sends the program's answer to a question, unless that came from a session which is gone. */
  async #answer(home: Home, request: CallRequest, route: Route): Promise<Response> {
    if (home.renewals === 0) return await this.#sendTo(home, request, route);
    const json = translateAnswer(request.json, home.renewals);
    if (!json) return new Response(null, { status: 202 });
    return await this.#sendTo(home, { ...request, json, body: Buffer.from(JSON.stringify(json)) }, route);
  }

  #resumedBy({ headers }: CallRequest): { id: unknown; home: Home } | undefined {
    return this.#resumable.get(`${headers[SESSION]} ${headers["last-event-id"] ?? ""}`);
  }

  /** Asks for the rest of a call's stream. A client whose attempts fail would leave the call to its timeout. */
  async #resume(id: unknown, home: Home | false, request: CallRequest, route: Route): Promise<Response> {
    let reason = "its session is gone";
    try {
      const response = home && (await this.#sendTo(home, request, { ...route, hasFallback: true }));
      if (response && (response.status < 400 || [401, 403, 407].includes(response.status))) return response;
      if (response) reason = `the instance answered with the status ${response.status}`;
      if (response) await response.body?.cancel();
    } catch (error) {
      if (!(error instanceof UnavailableError)) throw error;
      reason = error.message;
    }
    const headers = { "content-type": "text/event-stream" };
    return new Response(errorEvent(id, `the call cannot be resumed: ${reason}`), { headers });
  }

  /** Returns nothing if the session is gone, and the request has certainly not run. */
  async #sendUnlessGone(home: Home, request: CallRequest, route: Route): Promise<Response | undefined> {
    // A proxy in front of an instance that has left still accepts connections. Then only the next request can move.
    const noteFailure = (): void => {
      home.isGone ||= home.id !== undefined && !this.#settings.instances.has(home.instance.id);
    };
    try {
      const response = await this.#sendTo(home, request, { ...route, hasFallback: true });
      if (response.status >= 502 && response.status <= 504) noteFailure();
      // A stateless server may have been replaced by one that asks for a session.
      const canTell = home.id !== undefined || response.status === 400;
      if (request.method === "GET" && !home.hasStreamed) return response;
      if (!canTell || !(await deniesSession(response))) return response;
      await response.body?.cancel().catch(() => {});
      return undefined;
    } catch (error) {
      if (home.id !== undefined && error instanceof UnavailableError && !error.mayHaveBeenApplied) return undefined;
      if (!isSubscription(request.method, request.headers)) noteFailure();
      throw error;
    }
  }

  #sendTo(home: Home | undefined, request: CallRequest, route: Route): Promise<Response> {
    const { [SESSION]: asked, ...headers } = request.headers;
    const original = asked?.split(ISSUED_BY)[0];
    const id = home ? home.id : original;
    if (id !== undefined) headers[SESSION] = id;
    const resumed = this.#resumedBy(request);
    // The events of the old server cannot be resumed at a new one.
    if (id !== original && !home?.hasStreamed && !resumed) delete headers["last-event-id"];
    const overhear = (answer: Answer): Overhearer | undefined => {
      this.#noteSession(home, request, answer);
      const ofOtherProtocol = route.overhear?.(answer);
      if (ofOtherProtocol || answer.status !== 200) return ofOtherProtocol;
      if (!home && isSubscription(request.method, request.headers)) return this.#overhearMessageUrl(request, answer);
      if (!isMcp(request) || !answer.headers.get("content-type")?.includes("text/event-stream")) return undefined;
      const mark = home?.renewals ? markQuestions(home.renewals) : (chunk: Buffer): Buffer => chunk;
      const isCall = "id" in request.json && !isSubscription(request.method, request.headers);
      if (!isCall && !resumed) return { onChunk: mark };
      const callId = resumed ? resumed.id : request.json.id;
      const noteEvent = home && ((event: string) => this.#resumable.set(`${asked} ${event}`, { id: callId, home }));
      const result = awaitResult(callId, answer, !!resumed, noteEvent);
      return { ...result, onChunk: (chunk) => result.onChunk(mark(chunk)) };
    };
    const bound = home?.id === undefined ? route.bound : home.instance;
    return this.#settings.send({ ...request, headers }, { ...route, bound, overhear });
  }

  /** Learns of a session from a response, and gives the program the id that it knows. */
  #noteSession(home: Home | undefined, request: CallRequest, { instance, status, headers }: Answer): void {
    const asked = request.headers[SESSION];
    const issued = headers.get(SESSION);
    if (home && asked && issued && (issued === home.id || status >= 300)) headers.set(SESSION, asked);
    if (status >= 300) return;
    if (home && request.method === "GET") home.hasStreamed = true;
    if (request.method === "DELETE") this.#sessions.delete(asked ?? "");
    if (request.method === "DELETE" || !issued || issued === home?.id) return;
    const isTaken = (id: string): boolean => {
      const other = this.#sessions.get(id)?.home;
      return !!other && (other.instance.url !== instance.url || other.id !== issued);
    };
    let id = asked?.split(ISSUED_BY)[0] === issued ? asked : issued;
    while (isTaken(id)) id += ISSUED_BY + encodeURIComponent(instance.id);
    const isRenewable =
      this.#settings.renewsSessions && isInitialize(request) && (request.body?.length ?? 0) <= INITIALIZE_BYTES_MAX;
    const first = { instance: outline(instance), id: issued, renewals: 0 };
    this.#sessions.set(id, { home: first, initialize: isRenewable ? request.body : undefined });
    headers.set(SESSION, id);
  }

  /** Returns a refusal of the credentials, which the program must see to refresh them. */
  async #renew(session: Session, cause: CallRequest, route: Route): Promise<Response | undefined> {
    const { send, log } = this.#settings;
    // The credentials of the first `initialize` may have expired, so these are from the request that waits.
    const kept = Object.entries(cause.headers).filter(([name]) => !/^(mcp-|last-event-id$)/.test(name));
    const accept = "application/json, text/event-stream";
    const headers: Record<string, string> = { ...Object.fromEntries(kept), accept, "content-type": "application/json" };
    const signal = AbortSignal.timeout(RENEWAL_MS);
    const post = (body: Uint8Array | undefined, via: Route): Promise<Response> =>
      send({ url: cause.url, method: "POST", headers, body, json: parseObject(body), signal, redirect: "follow" }, via);
    let home = session.home;
    const overhear = (answer: Answer): undefined => {
      const id = answer.headers.get(SESSION) ?? undefined;
      home = { instance: outline(answer.instance), id, renewals: session.home.renewals + 1 };
    };
    try {
      // A replica that stops says that it does not know the session, perhaps before the directory hears of the stop.
      const opened = await post(session.initialize, { ...route, spreads: true, avoided: home.instance, overhear });
      const isAccepted = await hasResult(opened);
      if (opened.status === 401 || opened.status === 403)
        return new Response(null, { status: opened.status, headers: opened.headers });
      if (!isAccepted) throw new Error(`${home.instance.id} refuses initialize (status ${opened.status})`);
      if (home.id !== undefined) headers[SESSION] = home.id;
      if (cause.headers[VERSION]) headers[VERSION] = cause.headers[VERSION];
      const confirmed = await post(INITIALIZED, { at: route.at, bound: home.instance });
      await confirmed.body?.cancel();
      if (!confirmed.ok) throw new Error(`${home.instance.id} refuses the session (status ${confirmed.status})`);
    } catch (error) {
      const lost = `the MCP session at ${session.home.instance.id} is gone, and no new one opens`;
      throw new UnavailableError(`${lost}: ${(error as Error).message}`, false, { cause: error });
    }
    log(`the MCP session at ${session.home.instance.id} is gone; renewed it at ${home.instance.id}, without its state`);
    session.home = home;
    return undefined;
  }

  /** A stream of the transport `sse` begins with the URL for its messages. */
  #overhearMessageUrl(request: CallRequest, { instance, url }: Answer): Overhearer {
    let beginning: string | undefined = "";
    return {
      onChunk: (chunk) => {
        if (beginning === undefined) return chunk;
        beginning += chunk;
        const events = beginning.split(/\r?\n\r?\n/).slice(0, -1);
        const first = events.find((event) => /^data:/m.test(event));
        if (first !== undefined || beginning.length > FIRST_EVENT_BYTES_MAX) beginning = undefined;
        const target = first && /^event: ?endpoint$/m.test(first) ? /^data: ?(\S+)/m.exec(first)?.[1] : undefined;
        if (target && URL.canParse(target, url.href))
          this.#messageUrls.set(new URL(target, request.url).href, fixedRoute(outline(instance), new URL(target, url)));
        return chunk;
      },
    };
  }
}

/** Such a request opens a stream of notifications, which may be silent for long, and never ends by itself. */
export function isSubscription(method: string | undefined, headers: NodeJS.Dict<string | string[]>): boolean {
  return method === "GET"
    ? !!headers.accept?.includes("text/event-stream")
    : headers["mcp-method"] === "subscriptions/listen";
}

export function isMcp(request: CallRequest): boolean {
  return VERSION in request.headers || SESSION in request.headers || isInitialize(request);
}

function isInitialize({ json }: CallRequest): boolean {
  return json.method === "initialize" && "protocolVersion" in asObject(json.params);
}

/** A function of its own, so that the route holds on to no request. */
function fixedRoute(bound: Outline, url: URL): Route {
  return { bound, at: () => url };
}

/** The specification demands 404. The examples of the official SDKs, which many servers copy, answer 400. */
async function deniesSession(response: Response): Promise<boolean> {
  if (response.status !== 400) return response.status === 404;
  const reader = response.clone().body?.getReader();
  const first = await reader?.read().catch(() => undefined);
  reader?.cancel().catch(() => {});
  return /session|not initialized/i.test(new TextDecoder().decode(first?.value));
}

/** Calls the listener for each complete JSON-RPC response. */
function scanOutcomes(onOutcome: (outcome: "result" | "error") => void): JsonScanner {
  let outcome: "result" | "error" | undefined;
  return new JsonScanner({
    onMember: (name) => {
      if (name === "result" || name === "error") outcome = name;
    },
    onEnd: () => outcome && onOutcome(outcome),
  });
}

/** Reads no further than the outcome, because a server may leave its stream open. */
async function hasResult(response: Response): Promise<boolean> {
  let found: string | undefined;
  const scanner = scanOutcomes((outcome) => {
    found = outcome;
  });
  for await (const chunk of response.body ?? []) {
    scanner.scan(chunk);
    if (found) break;
  }
  return response.ok && found === "result";
}

function errorEvent(id: unknown, message: string): string {
  const response = { jsonrpc: "2.0", id, error: { code: INTERNAL_ERROR, message } };
  return `\n\nevent: message\ndata: ${JSON.stringify(response)}\n\n`;
}

/**
 * If a call's stream ends without a result, the official clients wait for their timeout. So it gets an error.
 * `noteEvent` gets the id of each event, if the call belongs to a session.
 */
function awaitResult(id: unknown, answer: Answer, isResumed: boolean, noteEvent?: (id: string) => void): Overhearer {
  let isAnswered = false;
  let isResumable = isResumed;
  let tail = "\n";
  const scanner = scanOutcomes(() => {
    isAnswered = true;
    answer.markAnswered();
  });
  return {
    onChunk: (chunk) => {
      if (isAnswered) return chunk;
      scanner.scan(chunk);
      const text = tail + chunk.toString("latin1");
      for (const [, event = ""] of text.matchAll(/\nid: ?([^\r\n]+)(?=[\r\n])/g)) {
        isResumable = true;
        noteEvent?.(event);
      }
      tail = text.slice(-TAIL_BYTES);
      return chunk;
    },
    // A server that numbers its events may end the stream on purpose, and the client then asks for the rest.
    onEnd: () => (isAnswered || isResumable ? undefined : errorEvent(id, `${answer.instance.id} sent no result`)),
    onBreak: async (error) => {
      if (isAnswered) return "\n\n";
      // Only the connection may have broken. But some clients never ask for the rest, so a dead server must tell.
      return isResumable && noteEvent && (await listens(answer.url)) ? undefined : errorEvent(id, error.message);
    },
  };
}

function listens(url: URL): Promise<boolean> {
  const port = Number(url.port) || (url.protocol === "https:" ? 443 : 80);
  const socket = connect({ host: hostOf(url), port, timeout: PROBE_MS });
  return new Promise<boolean>((resolve) => {
    socket.once("connect", () => resolve(true));
    for (const event of ["error", "timeout"]) socket.on(event, () => resolve(false));
  }).finally(() => socket.destroy());
}
