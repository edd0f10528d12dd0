// Rules 5 and 9: reads that are neither stale nor older than the client's own writes.

import { registrationRequest } from "./described.js";
import type { Endpoint } from "./endpoints.js";
import { hasCode, UnavailableError } from "./errors.js";
import { type Answer, type Head, isStale, type NodeRequest, type Nodes, type RequestOptions } from "./nodes.js";
import { hasUnspecifiedHost, ownHost, withHost } from "./own-host.js";
import { Race } from "./race.js";
import { StartupPort } from "./startup-port.js";
import { now, Scope } from "./time.js";
import { Turns } from "./turns.js";
import type { AgentDescription, Instance } from "./types.js";

/** Each request needs a connection. The handshakes of a larger burst would take so long that they pass for dead nodes. */
const AT_ONCE_MAX = 20;

const COMPARISON_MS = 2_500;
const COMPARE_EVERY_MS = 3_000;

/** Each node that is behind gets at least a second to catch up. */
const OWN_WRITE_MS = 2_000;

/** Each method throws a node's refusal. */
export class Requests {
  readonly nodes: Nodes;
  readonly startupPort: StartupPort | undefined;
  readonly #reads = new Turns(AT_ONCE_MAX);
  readonly #writes = new Turns(AT_ONCE_MAX);
  /** The URLs with an unspecified host that the log has named already. */
  readonly #replacedUrls = new Set<string>();
  #lastWrite: Head | undefined;
  #comparison: Promise<boolean> | undefined;
  #compareAgainAt = 0;
  /** The best node of the last comparison that found only stale ones. */
  #newestStale: Endpoint | undefined;

  constructor(nodes: Nodes) {
    this.nodes = nodes;
    this.startupPort = nodes.settings.startupPort && new StartupPort(this, nodes.settings.startupPort);
  }

  async register(description: AgentDescription, options: RequestOptions): Promise<Answer> {
    const url = hasUnspecifiedHost(description.url) ? await this.#withOwnHost(description.url) : description.url;
    const { path, body } = registrationRequest({ ...description, url });
    return await this.#write({ ...options, method: "POST", path, body, expects: "lease" });
  }

  /** Returns the address from which this machine reaches the cluster, as the host of a URL. */
  async ownHost(): Promise<string> {
    return await ownHost(await this.nodes.endpoints.inOrder(this.nodes.closing));
  }

  heartbeat(id: string, body: unknown, options: RequestOptions): Promise<Answer> {
    return this.#write({ ...options, method: "POST", path: `${pathOf(id)}/heartbeat`, body, expects: "lease" });
  }

  /** Without the lease, a repetition could remove a successor with the same id. */
  deregister(id: string, lease: number | undefined, options: RequestOptions): Promise<Answer> {
    const path = lease === undefined ? pathOf(id) : `${pathOf(id)}?lease_id=${lease}`;
    return this.#write({ ...options, method: "DELETE", path, expects: "deregistered", isOnce: lease === undefined });
  }

  async instance(id: string, options: RequestOptions): Promise<Instance> {
    const path = `${pathOf(id)}?consistency=local`;
    return (await this.lookUp({ ...options, method: "GET", path, expects: "lease" })).body as Instance;
  }

  /** Asks again if the node is stale, and a better one answers. */
  async read(request: NodeRequest): Promise<Answer> {
    return orThrow(await this.#readCurrent(request));
  }

  /** As `read`, but also asks again if the node lacks the client's last write. */
  async lookUp(request: NodeRequest): Promise<Answer> {
    const beganAt = now();
    const firstAsked = this.nodes.endpoints.current;
    const answer = await this.#readCurrent({ ...request, isHedged: true });
    const own = this.#lastWrite;
    if (!own || !this.#isBehind(answer)) return orThrow(answer);
    const path = `${request.path}&min_revision=${own.revision}&epoch=${own.epoch ?? 0}`;
    // A slow node that this lookup has passed may be the only one that has the write.
    const slowNodeMs = firstAsked && firstAsked.overtakenAt > beganAt ? this.nodes.settings.timeoutMs / 2 : 0;
    const timeoutMs = Math.max(OWN_WRITE_MS, slowNodeMs);
    try {
      return await this.read({ ...request, path, isUrgent: true, timeoutMs, patienceMs: 250 });
    } catch (error) {
      if (!(error instanceof UnavailableError || hasCode(error, "revision_compacted"))) throw error;
      if (this.#lastWrite === own) this.#lastWrite = undefined;
      return orThrow(answer);
    }
  }

  /** Moves the client and its watches to a better node than this one. Returns whether there is any. */
  async leaveStale(stale: Head): Promise<boolean> {
    if (now() < this.#compareAgainAt && stale.endpoint === this.#newestStale) return false;
    this.#comparison ??= this.#compare(stale).finally(() => {
      this.#comparison = undefined;
    });
    return await this.#comparison;
  }

  async #withOwnHost(url: string): Promise<string> {
    const host = await this.ownHost();
    if (!this.#replacedUrls.has(url)) {
      this.nodes.settings.log(`nobody can call the host 0.0.0.0 or [::], so ${host} is registered instead: use ownUrl`);
    }
    this.#replacedUrls.add(url);
    return withHost(url, host);
  }

  async #send(request: NodeRequest): Promise<Answer> {
    const turns = request.method === "GET" ? this.#reads : this.#writes;
    const answer = await new Race(this.nodes, request).run(request.isUrgent ? undefined : turns);
    this.nodes.accept(answer);
    return answer;
  }

  async #write(request: NodeRequest): Promise<Answer> {
    const answer = orThrow(await this.#send(request));
    if (answer.revision && !this.#isBehind(answer)) this.#lastWrite = answer;
    return answer;
  }

  async #readCurrent(request: NodeRequest): Promise<Answer> {
    const answer = await this.#send(request);
    if (!isStale(answer) || !(await this.leaveStale(answer))) return answer;
    answer.events?.destroy();
    // The stale node may be quicker than the better one.
    return await this.#send({ ...request, isHedged: false });
  }

  #isBehind({ cluster, epoch, revision = Infinity }: Head): boolean {
    const own = this.#lastWrite;
    return !!own && cluster === own.cluster && epoch === own.epoch && revision < (own.revision ?? 0);
  }

  async #compare(stale: Head): Promise<boolean> {
    const scope = new Scope([this.nodes.closing], COMPARISON_MS);
    const attempt = { signal: scope.signal, deadline: now() + COMPARISON_MS };
    // A probe would not say which of several stale nodes knows most.
    const request: NodeRequest = { method: "GET", path: "/api/services?limit=1", expects: "services" };
    const others = (await this.nodes.endpoints.inOrder(scope.signal)).filter((each) => each !== stale.endpoint);
    let best = stale;
    await Promise.allSettled(
      others.map(async (endpoint) => {
        const answer = await this.nodes.ask(endpoint, request, attempt);
        if (!answer.refusal && isBetter(answer, best)) best = answer;
        if (!isStale(best)) scope.abort();
      }),
    );
    scope.abort();
    if (isStale(best)) {
      this.#compareAgainAt = now() + COMPARE_EVERY_MS;
      this.#newestStale = best.endpoint;
    }
    if (best !== stale) this.nodes.moveTo(best.endpoint);
    return best !== stale;
  }
}

/** Writes an id as one segment of a path. */
function pathOf(id: string): string {
  if (!id) throw new TypeError(`the id of an instance is ${JSON.stringify(id)}`);
  return `/api/services/${/^\.\.?$/.test(id) ? `%1F${id}` : encodeURIComponent(id)}`;
}

function isBetter(answer: Head, best: Head): boolean {
  if (answer.cluster !== best.cluster) return (answer.epoch ?? 0) > (best.epoch ?? 0);
  return isStale(best) && (!isStale(answer) || (answer.revision ?? 0) > (best.revision ?? 0));
}

function orThrow(answer: Answer): Answer {
  if (answer.refusal) throw answer.refusal;
  return answer;
}
