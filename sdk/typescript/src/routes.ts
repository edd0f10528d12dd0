// Which URLs mean the directory, which requests must stay with one instance, and what their URL is there.

import type { Instance } from "./types.js";

const SESSION = "mcp-session-id";

/** Tells apart the sessions to which two instances gave the same id. Only the program sees it. */
const ISSUED_BY = ";rollcall-instance=";

/** The most sessions, and the most URLs of instances, that a directory remembers. */
const ENTRIES_MAX = 10_000;

export interface Route {
  /** The only instance that may get the request. */
  bound?: Instance | undefined;
  /** The instance whose own URL the request has. */
  named?: Instance | undefined;
  /** The request's URL at an instance. */
  at(instance: Instance): URL;
}

/** Forgets what was used least recently. */
class Recent<T> extends Map<string, T> {
  override get(key: string): T | undefined {
    const value = super.get(key);
    if (value !== undefined) this.set(key, value);
    return value;
  }

  override set(key: string, value: T): this {
    this.delete(key);
    for (const oldest of this.keys()) {
      if (this.size < ENTRIES_MAX) break;
      this.delete(oldest);
    }
    return super.set(key, value);
  }
}

export class Routes {
  readonly #hosts: string[];
  /** Also those that have left: an A2A client keeps the URL of the card that it read. */
  readonly #instances = new Recent<Instance>();
  readonly #sessions = new Recent<Instance>();
  /** With MCP's transport `sse`, the URL for a session's messages is all that identifies it. */
  readonly #messageUrls = new Recent<Route>();

  constructor(names: string[]) {
    this.#hosts = ["agent", ...names.map((name) => name.toLowerCase())];
  }

  remember(instance: Instance): void {
    if (URL.canParse(instance.url)) this.#instances.set(prefixOf(new URL(instance.url)), instance);
  }

  /** Returns nothing for a request to another host. */
  find(url: URL, headers: Headers): Route | undefined {
    if (!/^https?:$/.test(url.protocol)) return undefined;
    const bound = this.#sessions.get(headers.get(SESSION) ?? "");
    const ofMessages = this.#messageUrls.get(url.href);
    if (ofMessages) return ofMessages;
    if (this.#hosts.includes(url.host)) return { bound, at: (instance) => below(new URL(instance.url), url) };
    for (let prefix = prefixOf(url); prefix.length >= url.origin.length; prefix = prefix.replace(/\/[^/]*$/, "")) {
      const named = this.#instances.get(prefix);
      if (named) return { bound, named, at: (instance) => moved(url, new URL(named.url), new URL(instance.url)) };
    }
    return undefined;
  }

  /** The request's headers, as its instance should get them. */
  outgoing(headers: Headers): Record<string, string> {
    const session = headers.get(SESSION)?.split(ISSUED_BY)[0];
    return { ...Object.fromEntries(headers), ...(session && { [SESSION]: session }) };
  }

  /** Learns of a session from a successful response, whose header it may change. */
  noteSession(request: Request, response: Headers, instance: Instance): void {
    const [asked, issued] = [request.headers.get(SESSION), response.get(SESSION)];
    if (request.method === "DELETE") this.#sessions.delete(asked ?? "");
    if (request.method === "DELETE" || !issued) return;
    const isTaken = (this.#sessions.get(issued) ?? instance).url !== instance.url;
    const fresh = isTaken ? issued + ISSUED_BY + encodeURIComponent(instance.id) : issued;
    const session = asked?.split(ISSUED_BY)[0] === issued ? asked : fresh;
    this.#sessions.set(session, instance);
    response.set(SESSION, session);
  }

  /** Learns from the beginning of an event stream. Returns whether its first event is complete. */
  noteStream(beginning: string, asked: URL, real: URL, bound: Instance): boolean {
    const first = beginning
      .split(/\r?\n\r?\n/)
      .slice(0, -1)
      .find((event) => /^data:/m.test(event));
    const target = first && /^event: ?endpoint$/m.test(first) ? /^data: ?(\S+)/m.exec(first)?.[1] : undefined;
    if (target && URL.canParse(target, real.href)) {
      this.#messageUrls.set(new URL(target, asked).href, { bound, at: () => new URL(target, real) });
    }
    return first !== undefined;
  }
}

/** What all URLs below this one begin with. */
function prefixOf(url: URL): string {
  return url.origin + directoryOf(url);
}

function directoryOf(url: URL): string {
  return url.pathname.replace(/\/+$/, "");
}

/** Where a request to the directory's name goes at the instance with this URL. */
function below(base: URL, { pathname, search }: URL): URL {
  const isComplete = `${pathname}/`.startsWith(`${directoryOf(base)}/`) || pathname.startsWith("/.well-known/");
  if (pathname === "/") return withTarget(base, base.pathname, pairsOf(search));
  return withTarget(base, isComplete ? pathname : directoryOf(base) + pathname, pairsOf(search));
}

/** Where a request below the URL of one instance goes at another. */
function moved(url: URL, from: URL, to: URL): URL {
  if (from.href === to.href) return url;
  const rest = url.pathname === from.pathname ? "" : url.pathname.slice(directoryOf(from).length);
  const pairs = pairsOf(url.search).filter((pair) => !pairsOf(from.search).includes(pair));
  return withTarget(to, rest ? directoryOf(to) + rest : to.pathname, pairs);
}

/** The instance's own query stays, because it may have a key. */
function withTarget(base: URL, pathname: string, pairs: string[]): URL {
  const search = [...pairsOf(base.search).filter((pair) => !pairs.includes(pair)), ...pairs].join("&");
  return Object.assign(new URL(base), { pathname, search });
}

function pairsOf(search: string): string[] {
  return search.slice(1).split("&").filter(Boolean);
}
