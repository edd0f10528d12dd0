import { A2a } from "./a2a.js";
import { Balancer } from "./balancer.js";
import { Call, type Caller } from "./call.js";
import { asError, hasCode, nobodyFits, RefusedError, RollcallError, UnavailableError } from "./errors.js";
import { type Route, readRequest } from "./exchange.js";
import type { Filters } from "./filters.js";
import { Connections } from "./http.js";
import { Known } from "./known.js";
import { isMcp, Mcp } from "./mcp.js";
import { STALE_MS } from "./nodes.js";
import { Routes } from "./routes.js";
import type { Tls } from "./settings.js";
import type { Target } from "./target.js";
import { backoff, now, Scope, sleep, within } from "./time.js";
import type { Instance } from "./types.js";
import type { Watch } from "./watch.js";

/** The longest pause between two searches for a provider that is not there yet. */
const SEARCH_PAUSE_MS_MAX = 2_000;

/** How long a call waits for the outcome of the directory's first attempt to fill itself. */
const FIRST_ATTEMPT_MS = 1_500;

const WARNING_INTERVAL_MS = 60_000;

/** @internal What a directory gets from its client. */
export interface DirectorySettings {
  filters: Filters;
  tls: Tls;
  renewsSessions: boolean;
  /** Aborts when the client is closed. */
  closing: AbortSignal;
  /** Aborts when the directory should no longer keep the process. */
  release: AbortSignal;
  log(message: string): void;
  watch(filters: Filters): Watch;
}

/** Keeps the matching instances in memory, and spreads calls over them. It goes on working while no node answers. */
export class Directory {
  /** In the URL of a call, this stands for any instance. So does the service's name, as in `http://orders`. */
  readonly url: string = "http://agent";
  readonly #settings: DirectorySettings;
  readonly #scope: Scope;
  readonly #caller: Caller;
  readonly #instances = new Map<string, Instance>();
  readonly #routes = new Routes();
  readonly #a2a = new A2a(this.#instances);
  readonly #mcp: Mcp;
  readonly #openedAt = now();
  #watch: Watch | undefined;
  #hasChanged = false;
  #isComplete = false;
  /** Is pending while the first attempt to fill the directory runs in the background. */
  #firstAttempt: Promise<void> | undefined;
  /** Why the last attempt to fill it has failed. */
  #openingError: Error | undefined;

  /** @internal */
  constructor(settings: DirectorySettings) {
    const { filters, tls, renewsSessions, log } = settings;
    this.#settings = settings;
    this.#scope = new Scope([settings.closing]);
    this.#caller = {
      filters: JSON.stringify(filters),
      instances: this.#instances,
      balancer: new Balancer(filters.status !== undefined),
      connections: new Connections(tls),
      // Taken now, because the program may make the directory's `fetch` the global one.
      outerFetch: globalThis.fetch,
    };
    this.#routes.addNames([filters.name ?? []].flat());
    this.#mcp = new Mcp({
      renewsSessions,
      instances: this.#instances,
      log,
      send: (request, route) => new Call(this.#refreshed(), request).run(route),
    });
  }

  /** @internal Rule 24: tries until the directory is complete or closed. */
  async fillInBackground(find: (signal: AbortSignal) => Promise<Target>): Promise<void> {
    const { signal } = this.#scope;
    const { log, release } = this.#settings;
    const { promise: firstAttempt, resolve: onOutcome } = Promise.withResolvers<void>();
    this.#firstAttempt = firstAttempt;
    let target: Target | undefined;
    let warnedAt = -Infinity;
    for (let failures = 1; !signal.aborted; failures++) {
      try {
        target ??= await find(signal);
        await this.follow(target, onOutcome, onOutcome);
      } catch (error) {
        this.#watch = undefined;
        this.#openingError = asError(error);
        if (!signal.aborted && now() - warnedAt > WARNING_INTERVAL_MS) {
          warnedAt = now();
          log(`a directory is still empty, and keeps trying: ${this.#openingError.message}`);
        }
      }
      onOutcome();
      await sleep(backoff(failures, SEARCH_PAUSE_MS_MAX), signal, !release.aborted);
    }
  }

  /** @internal Runs until the directory or its client is closed. With `onFailure`, no program waits for it. */
  async follow({ filters, admits }: Target, onComplete: () => void, onFailure?: () => void): Promise<void> {
    this.#scope.signal.throwIfAborted();
    this.#caller.filters = JSON.stringify(filters);
    this.#routes.addNames([filters.name ?? []].flat());
    const watch = this.#settings.watch(filters);
    watch.keepIn(new Known());
    watch.releaseProcessAt(this.#settings.release);
    if (onFailure) watch.runInBackground(onFailure);
    this.#watch = watch;
    for await (const event of watch) {
      const before = event.type === "snapshot" ? undefined : this.#instances.get(event.instance.id);
      if (event.type === "snapshot") this.#instances.clear();
      else this.#instances.delete(event.instance.id);
      const present = event.type === "snapshot" ? event.instances : event.isGone ? [] : [event.instance];
      for (const instance of present.filter((each) => admits(each, before))) {
        this.#instances.set(instance.id, instance);
        this.#routes.remember(instance);
      }
      this.#hasChanged = true;
      this.#isComplete = true;
      this.#openingError = undefined;
      onComplete();
    }
  }

  /** All matching instances, also those that get no calls because of their status. */
  get instances(): Instance[] {
    return [...this.#instances.values()];
  }

  /** How old the instances may be, if that is more than 3 s: no node answers, or none has a leader. */
  get stalenessMs(): number | undefined {
    if (this.#watch) return this.#watch.stalenessMs;
    const ageMs = Math.round(now() - this.#openedAt);
    // A node that finds no provider has answered.
    return ageMs > STALE_MS && !hasCode(this.#openingError, "nobody_fits") ? ageMs : undefined;
  }

  /** Why the directory has no connection to a node at present, or has not found its provider yet. */
  get error(): Error | undefined {
    return this.#watch?.error ?? this.#openingError;
  }

  /** Returns the next healthy instance, for calls that are not HTTP. Fails with the code `nobody_fits` if there is none. */
  pick(): Instance {
    this.#checkReady();
    const instance = this.#refreshed().balancer.pick();
    if (!instance) throw nobodyFits(`no instance with ${this.#caller.filters} takes calls`);
    return instance;
  }

  /**
   * As the global `fetch`, but a path or a URL below `url` goes to the next healthy instance, and to another one if that
   * accepts no connection. Requests to other hosts pass unchanged. You can hand this function to a library.
   */
  readonly fetch: (input: string | URL | Request, init?: RequestInit) => Promise<Response> = async (input, init) => {
    const target = typeof input === "string" && input.startsWith("/") ? this.url + input : input;
    const route = this.#findRoute(new URL(target instanceof Request ? target.url : target));
    const { outerFetch } = this.#caller;
    if (!route) return await outerFetch(target, init);
    const original = new Request(target, init);
    if (!this.#isComplete && this.#firstAttempt) await within(FIRST_ATTEMPT_MS, this.#firstAttempt, original.signal);
    if (!this.#isComplete) original.signal.throwIfAborted();
    this.#checkReady();
    const request = await readRequest(original);
    return await this.#mcp.send(request, isMcp(request) ? route : this.#a2a.refine(request, route));
  };

  /** Calls that have begun go on. Closing the client closes its directories too. */
  close(): void {
    this.#scope.abort();
    this.#watch?.close();
  }

  #findRoute(url: URL): Route | undefined {
    if (!/^https?:$/.test(url.protocol)) return undefined;
    return this.#mcp.findMessageUrl(url) ?? this.#routes.find(url) ?? this.#a2a.findInterface(url);
  }

  #checkReady(): void {
    if (this.#scope.signal.aborted) throw new RollcallError("the directory is closed");
    if (this.#isComplete) return;
    const cause = this.error;
    if (cause instanceof RefusedError) throw cause;
    throw new UnavailableError(`the directory is still empty: ${cause?.message ?? "no node has answered yet"}`);
  }

  #refreshed(): Caller {
    if (this.#hasChanged) this.#caller.balancer.offer(this.instances);
    this.#hasChanged = false;
    return this.#caller;
  }
}
