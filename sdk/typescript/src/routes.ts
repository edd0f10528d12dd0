// Which URLs mean the directory, and what a request's URL is at an instance.

import type { Route } from "./exchange.js";
import { type Outline, outline } from "./outline.js";
import { Recent } from "./recent.js";

export class Routes {
  readonly #hosts = new Set(["agent"]);
  /** Also those that have left: a client may keep the URL that it got from one. */
  readonly #instances = new Recent<Outline>();

  /** Lets these names of services stand for any instance. */
  addNames(names: string[]): void {
    for (const name of names) this.#hosts.add(name.toLowerCase());
  }

  remember(instance: Outline): void {
    const url = URL.parse(instance.url);
    if (url) this.#instances.set(prefixOf(url), outline(instance));
  }

  /** Returns nothing for a request to another host. */
  find(url: URL): Route | undefined {
    if (this.#hosts.has(url.host)) return { at: (instance) => below(new URL(instance.url), url) };
    for (const prefix of prefixesOf(url)) {
      const named = this.#instances.get(prefix);
      if (named) return { named, at: (instance) => moved(url, new URL(named.url), new URL(instance.url)) };
    }
    return undefined;
  }
}

/** The prefix of this URL, and then those of the URLs above it. */
export function* prefixesOf(url: URL): Generator<string> {
  for (let prefix = prefixOf(url); prefix.length >= url.origin.length; prefix = prefix.replace(/\/[^/]*$/, ""))
    yield prefix;
}

/** What all URLs below this one begin with. */
export function prefixOf(url: URL): string {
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
