import { Directory } from "./directory.js";
import { hasCode, RollcallError, UnavailableError } from "./errors.js";
import { type Filters, toQuery } from "./filters.js";
import { newId, withFittingId } from "./ids.js";
import { Nodes, STALE_MS } from "./nodes.js";
import { type RegisterOptions, Registration } from "./registration.js";
import { Requests } from "./requests.js";
import { type ClientOptions, readSettings, type Settings, type Tls } from "./settings.js";
import { handleExit, type Owner, type StopOptions, type Stoppable } from "./shutdown.js";
import { checkWanted, filtersOf, findTarget, type Target } from "./target.js";
import { orAbort, Scope } from "./time.js";
import type { AgentDescription, Instance, Match } from "./types.js";
import { Watch } from "./watch.js";

/** The most instances that a node lists at once. */
const PAGE_MAX = 1_000;

export interface CallOptions {
  signal?: AbortSignal | undefined;
}

export interface FindOptions extends CallOptions {
  /** The most instances to return. */
  limit?: number;
  /** `linearizable` includes every write that any node has acknowledged, and needs a leader. */
  consistency?: "local" | "linearizable";
}

export interface PickOptions extends CallOptions {
  /** By default `weighted`, which spreads the picks over the instances. */
  strategy?: "weighted" | "round_robin" | "least_loaded" | "rank";
}

/** `signal` cancels only the opening. */
export interface DirectoryOptions extends CallOptions {
  /** For instances with https: their authority, and your certificate with its key, as PEM texts. */
  tls?: Tls;
  /** With `false`, you get an empty directory at once, which fills when a node and the provider are there. */
  wait?: boolean | undefined;
  /** Opens a new MCP session at another replica when the old one is gone. The session's state is then lost. */
  renewSessions?: boolean | undefined;
}

interface Page<T> {
  services: T[];
  next_cursor?: string | null;
}

/** One is enough for a program. It needs one node that answers, and learns the others from it. */
export class Client {
  readonly #settings: Settings;
  readonly #requests: Requests;
  readonly #scope = new Scope([]);
  readonly #registrations = new Set<Registration>();
  readonly #ownOrigins = new Set<string>();
  /** Aborts when the directories should no longer keep the process. */
  readonly #release = new Scope([]);
  #stalenessMs = 0;
  #closing: Promise<void> | undefined;
  #releaseSignals: (() => void) | undefined;

  /** Connects at the first request. Fails with a `SettingsError` if a setting is wrong. */
  constructor(options: ClientOptions = {}) {
    this.#settings = readSettings(options);
    this.#requests = new Requests(new Nodes(this.#settings, this.#scope.signal));
  }

  /** How old the result of the last lookup may be, if that is more than 3 s because no node has a leader. */
  get stalenessMs(): number | undefined {
    return this.#stalenessMs > STALE_MS ? this.#stalenessMs : undefined;
  }

  /**
   * Registers an instance, and keeps it registered. Fails if a node refuses it. If no node answers, this returns all
   * the same, and the instance is registered as soon as one does: your program does not depend on the registry.
   * With `tools` it is an MCP server, and with `card` an A2A agent.
   */
  async register(description: AgentDescription, { onState, signal }: RegisterOptions = {}): Promise<Registration> {
    if (this.#closing) throw closed();
    signal?.throwIfAborted();
    const registration: Registration = new Registration(this.#requests, description, (state, error) => {
      if (state === "closed" && !registration.isSuspended) this.#registrations.delete(registration);
      onState?.(state, error);
    });
    this.#registrations.add(registration);
    try {
      await orAbort(registration.start(), signal);
      return registration;
    } catch (error) {
      void registration.close();
      throw error;
    }
  }

  /** Registers an instance that something else keeps alive, and returns it. The SDK sends no heartbeats for it. */
  async registerOnce(description: AgentDescription, { signal }: CallOptions = {}): Promise<Instance> {
    const register = (id: string) => this.#requests.register({ ...description, id }, { signal });
    const answer = await (description.id == null
      ? withFittingId(newId(description.name), register)
      : register(description.id));
    return (answer.body as { service: Instance }).service;
  }

  /** Removes any instance by its id. For your own, use `close` of its registration. */
  async deregister(id: string, { signal }: CallOptions = {}): Promise<void> {
    await this.#requests.deregister(id, undefined, { signal });
  }

  /** Returns `http://ADDRESS:PORT`, with the address from which this machine reaches the cluster. */
  async ownUrl(port: number): Promise<string> {
    if (!/^\d+$/.test(String(port)) || port < 1 || port > 65_535) throw new TypeError(`${port} is not a port`);
    const url = `http://${await this.#requests.ownHost()}:${port}`;
    this.#ownOrigins.add(new URL(url).origin);
    return url;
  }

  /**
   * Lets the process end as with `rollcall run`. At SIGTERM, callers get `pauseMs` to move to other replicas, by default
   * 6.5 s. Then the server is closed, all instances are deregistered, and the process exits. Ctrl-C skips the pause.
   * An uncaught exception is reported as a crash. If other code closes the server, its instances stop, and if it listens
   * at another address than they have, the SDK logs an error.
   */
  stopOnSignal(server: Stoppable, options: StopOptions = {}): void {
    const owner: Owner = {
      registrations: () => [...this.#registrations],
      isOwnOrigin: (origin) => this.#ownOrigins.has(origin),
      close: () => this.close(),
      releaseProcess: () => this.#release.abort(),
      log: this.#settings.log,
      logError: this.#settings.logError,
    };
    const release = handleExit(owner, server, options);
    this.#releaseSignals?.();
    this.#releaseSignals = release;
  }

  /** Returns all matching instances, in the order of their ids. */
  find(filters: Filters = {}, options: FindOptions = {}): Promise<Instance[]> {
    return this.#list(filters, options);
  }

  /** Returns the instances that can do a task, the best first. By default, these are up to ten. */
  search(task: string, filters: Filters = {}, { limit = 10, ...options }: FindOptions = {}): Promise<Match[]> {
    return this.#list({ ...filters, task }, { ...options, limit });
  }

  /** Lets a node pick one healthy instance. Fails with the code `nobody_fits` if there is none. */
  async pick(filters: Filters, { strategy = "weighted", signal }: PickOptions = {}): Promise<Instance> {
    const query = toQuery(filters);
    query.set("strategy", strategy);
    return (await this.#lookUp<{ service: Instance }>(`/api/services/pick?${query}`, "service", signal)).service;
  }

  /** Returns the matching instances and their changes, for `for await`. It waits until a node answers. */
  watch(filters: Filters = {}, { signal }: CallOptions = {}): Watch {
    if (this.#closing) throw closed();
    return new Watch(this.#requests, toQuery(filters), signal);
  }

  /**
   * Opens a directory, and returns when it has all instances. With `task`, it searches once, and then follows the agent
   * that fits best. With a result of `search`, it follows only the replicas of that very release.
   */
  async directory(
    wanted: (Filters & { task?: string }) | Instance,
    options: DirectoryOptions = {},
  ): Promise<Directory> {
    checkWanted(wanted);
    if (this.#closing) throw closed();
    options.signal?.throwIfAborted();
    const directory = new Directory({
      filters: filtersOf(wanted),
      tls: options.tls ?? {},
      renewsSessions: options.renewSessions ?? false,
      closing: this.#scope.signal,
      release: this.#release.signal,
      log: this.#settings.log,
      watch: (filters) => this.watch(filters),
    });
    const find = (signal: AbortSignal | undefined): Promise<Target> =>
      findTarget(wanted, (task, filters) => this.search(task, filters, { limit: 1, signal }));
    try {
      if (options.wait === false) void directory.fillInBackground(find);
      else await this.#fill(directory, await find(options.signal), options.signal);
      return directory;
    } catch (error) {
      directory.close();
      throw error;
    }
  }

  /** Deregisters the client's instances within 3 s, and ends its watches and directories. The process can then end. */
  close(): Promise<void> {
    this.#closing ??= Promise.all([...this.#registrations].map((each) => each.close())).then(() => {
      this.#scope.abort(closed());
      this.#releaseSignals?.();
    });
    return this.#closing;
  }

  async #fill(directory: Directory, target: Target, signal: AbortSignal | undefined): Promise<void> {
    const { timeoutMs } = this.#settings;
    const scope = new Scope([signal, this.#scope.signal], timeoutMs);
    try {
      const complete = new Promise<void>((resolve, reject) => directory.follow(target, resolve).catch(reject));
      await orAbort(complete, scope.signal);
    } catch (error) {
      if (!scope.signal.aborted || signal?.aborted || this.#scope.signal.aborted) throw error;
      throw new UnavailableError(directory.error?.message ?? `no node answered within ${timeoutMs} ms`);
    } finally {
      scope.abort();
    }
  }

  async #list<T>(filters: Filters & { task?: string }, options: FindOptions, restarts = 2): Promise<T[]> {
    const { limit = Infinity, consistency, signal } = options;
    const query = toQuery(filters);
    query.set("limit", String(Math.min(limit, PAGE_MAX)));
    if (consistency) query.set("consistency", consistency);
    const found: T[] = [];
    try {
      for (;;) {
        const page = await this.#lookUp<Page<T>>(`/api/services?${query}`, "services", signal);
        found.push(...page.services);
        if (!page.next_cursor || found.length >= limit) return found.slice(0, limit);
        query.set("cursor", page.next_cursor);
      }
    } catch (error) {
      if (restarts === 0 || !hasCode(error, "cursor_expired")) throw error;
      return await this.#list(filters, options, restarts - 1);
    }
  }

  async #lookUp<T>(path: string, expects: string, signal: AbortSignal | undefined): Promise<T> {
    const answer = await this.#requests.lookUp({ method: "GET", path, expects, signal });
    this.#stalenessMs = answer.stalenessMs;
    return answer.body as T;
  }
}

function closed(): RollcallError {
  return new RollcallError("the client is closed");
}
