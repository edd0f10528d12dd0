// Rules 22 and 23: all that a directory knows of MCP.

import { UnavailableError } from "./errors.js";
import type { Answer, CallRequest, Overhearer, Route, Send } from "./exchange.js";
import { asObject, JsonScanner, parseObject } from "./json.js";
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

/** JSON-RPC's "Internal error". Clients take the code for a closed connection as a reason to repeat the call. */
const INTERNAL_ERROR = -32_603;

const INITIALIZED = Buffer.from(JSON.stringify({ jsonrpc: "2.0", method: "notifications/initialized" }));

/** Where a session lives at present. */
interface Home {
  instance: Instance;
  /** The instance's own id for it. There is none if the session was renewed at a stateless server. */
  id: string | undefined;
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
    // The answer to a question of the old server means nothing to a new one.
    const isReply = "id" in request.json && !request.json.method;
    if (!session?.initialize || isReply) return await this.#sendTo(session?.home, request, route);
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

  /** Returns nothing if the session is gone, and the request has certainly not run. */
  async #sendUnlessGone(home: Home, request: CallRequest, route: Route): Promise<Response | undefined> {
    // A proxy in front of an instance that has left still accepts connections. Then only the next request can move.
    const noteFailure = (): void => {
      home.isGone ||= home.id !== undefined && !this.#settings.instances.has(home.instance.id);
    };
    try {
      const response = await this.#sendTo(home, request, { ...route, hasFallback: true });
      if (response.status >= 502 && response.status <= 504) noteFailure();
      const canTell = home.id !== undefined && (request.method !== "GET" || home.hasStreamed);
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
    // The events of the old server cannot be resumed at a new one.
    if (id !== original && !home?.hasStreamed) delete headers["last-event-id"];
    const overhear = (answer: Answer): Overhearer | undefined => {
      this.#noteSession(home, request, answer);
      const ofOtherProtocol = route.overhear?.(answer);
      if (ofOtherProtocol || answer.status !== 200) return ofOtherProtocol;
      if (isSubscription(request.method, request.headers)) return this.#overhearMessageUrl(request, answer);
      const isStream = answer.headers.get("content-type")?.includes("text/event-stream");
      return isStream && isMcp(request) && "id" in request.json ? awaitResult(request.json.id, answer) : undefined;
    };
    const bound = home?.id === undefined ? route.bound : home.instance;
    return this.#settings.send({ ...request, headers }, { ...route, bound, overhear });
  }

  /** Learns of a session from a response, and gives the program the id that it knows. */
  #noteSession(home: Home | undefined, request: CallRequest, { instance, status, headers }: Answer): void {
    const asked = request.headers[SESSION];
    const issued = headers.get(SESSION);
    if (home && asked && issued === home.id) headers.set(SESSION, asked);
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
    this.#sessions.set(id, { home: { instance, id: issued }, initialize: isRenewable ? request.body : undefined });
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
      home = { instance: answer.instance, id: answer.headers.get(SESSION) ?? undefined };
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
        if (beginning === undefined) return;
        beginning += chunk;
        const events = beginning.split(/\r?\n\r?\n/).slice(0, -1);
        const first = events.find((event) => /^data:/m.test(event));
        if (first !== undefined || beginning.length > FIRST_EVENT_BYTES_MAX) beginning = undefined;
        const target = first && /^event: ?endpoint$/m.test(first) ? /^data: ?(\S+)/m.exec(first)?.[1] : undefined;
        if (target && URL.canParse(target, url.href))
          this.#messageUrls.set(new URL(target, request.url).href, fixedRoute(instance, new URL(target, url)));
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
function fixedRoute(bound: Instance, url: URL): Route {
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

/** If a call's stream ends without a result, the official clients wait for their timeout. So it gets an error. */
function awaitResult(id: unknown, answer: Answer): Overhearer {
  let isAnswered = false;
  let isResumable = false;
  let tail = "\n";
  const scanner = scanOutcomes(() => {
    isAnswered = true;
    answer.markAnswered();
  });
  const errorEvent = (message: string): string => {
    const response = { jsonrpc: "2.0", id, error: { code: INTERNAL_ERROR, message } };
    return `\n\nevent: message\ndata: ${JSON.stringify(response)}\n\n`;
  };
  return {
    onChunk: (chunk) => {
      if (isAnswered) return;
      scanner.scan(chunk);
      const text = tail + chunk.toString("latin1");
      isResumable ||= text.includes("\nid:");
      tail = text.slice(-3);
    },
    // A server that numbers its events may end the stream on purpose, and the client then asks for the rest.
    onEnd: () => (isAnswered || isResumable ? undefined : errorEvent(`${answer.instance.id} sent no result`)),
    onBreak: (error) => (isAnswered ? "\n\n" : errorEvent(error.message)),
  };
}
