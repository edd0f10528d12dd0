import { Balancer } from "./balancer.js";
import { Call, type Caller } from "./call.js";
import { nobodyFits, RollcallError } from "./errors.js";
import type { Filters } from "./filters.js";
import { Connections } from "./http.js";
import { Routes } from "./routes.js";
import type { Tls } from "./settings.js";
import type { Instance } from "./types.js";
import type { Watch } from "./watch.js";

/** Keeps the matching instances in memory, and spreads calls over them. It goes on working while no node answers. */
export class Directory {
  /** In the URL of a call, this stands for any instance. So does the service's name, as in `http://orders`. */
  readonly url: string = "http://agent";
  readonly #watch: Watch;
  readonly #caller: Caller;
  readonly #instances = new Map<string, Instance>();
  #hasChanged = false;
  #isClosed = false;

  /** @internal */
  constructor(watch: Watch, filters: Filters, tls: Tls) {
    this.#watch = watch;
    this.#caller = {
      filters: JSON.stringify(filters),
      balancer: new Balancer(filters.status !== undefined),
      routes: new Routes([filters.name ?? []].flat()),
      connections: new Connections(tls),
    };
  }

  /** @internal Runs until the directory or its client is closed. */
  async follow(admits: (instance: Instance) => boolean, onComplete: () => void): Promise<void> {
    try {
      for await (const event of this.#watch) {
        if (event.type === "snapshot") this.#instances.clear();
        else this.#instances.delete(event.instance.id);
        const present = event.type === "snapshot" ? event.instances : event.isGone ? [] : [event.instance];
        for (const instance of present.filter(admits)) {
          this.#instances.set(instance.id, instance);
          this.#caller.routes.remember(instance);
        }
        this.#hasChanged = true;
        onComplete();
      }
    } finally {
      this.#isClosed = true;
    }
  }

  /** All matching instances, also those that get no calls because of their status. */
  get instances(): Instance[] {
    return [...this.#instances.values()];
  }

  /** How old the instances may be, if that is more than 3 s: no node answers, or none has a leader. */
  get stalenessMs(): number | undefined {
    return this.#watch.stalenessMs;
  }

  /** Why the directory has no connection to a node at present. */
  get error(): Error | undefined {
    return this.#watch.error;
  }

  /** Returns the next healthy instance, for calls that are not HTTP. Fails with the code `nobody_fits` if there is none. */
  pick(): Instance {
    const { balancer } = this.#current();
    const instance = balancer.choose(balancer.offered, true);
    if (!instance) throw nobodyFits(`no instance with ${this.#caller.filters} takes calls`);
    return instance;
  }

  /**
   * As the global `fetch`, but a path or a URL below `url` goes to the next healthy instance, and to another one if that
   * accepts no connection. Requests to other hosts pass unchanged. You can hand this function to a library.
   */
  readonly fetch: (input: string | URL | Request, init?: RequestInit) => Promise<Response> = async (input, init) => {
    const caller = this.#current();
    const target = typeof input === "string" && input.startsWith("/") ? this.url + input : input;
    const isRequest = target instanceof Request;
    const headers = new Headers(init?.headers ?? (isRequest ? target.headers : {}));
    const route = caller.routes.find(new URL(isRequest ? target.url : target), headers);
    return await (route ? new Call(caller, new Request(target, init)).run(route) : fetch(target, init));
  };

  /** Calls that have begun go on. Closing the client closes its directories too. */
  close(): void {
    this.#isClosed = true;
    this.#watch.close();
  }

  #current(): Caller {
    if (this.#isClosed) throw new RollcallError("the directory is closed");
    if (this.#hasChanged) this.#caller.balancer.offer(this.instances);
    this.#hasChanged = false;
    return this.#caller;
  }
}
