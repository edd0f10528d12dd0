// Rules 10, 11, 19 and 20: one instance, from its registration to its stop or crash.

import { registrationRequest } from "./described.js";
import { asError, hasCode, RefusedError } from "./errors.js";
import { newId, withFittingId } from "./ids.js";
import type { Requests } from "./requests.js";
import { backoff, now, Scope, sleep, within } from "./time.js";
import type { AgentDescription, Instance, Metadata, Status } from "./types.js";

export const STOPPING = "rollcall-stopping";
const CRASHED = "rollcall-crashed";
const STATUSES = ["active", "degraded", "maintenance", "error", "offline"];

/** As with `rollcall run`. */
const TTL_MS = 10_000;
export const STOP_PAUSE_MS = 6_500;
const END_MS = 3_000;

/** An error that stays is logged again after this time, so that nobody overlooks it. */
export const REMINDER_MS = 60_000;

/**
 * - `waiting`: no node has accepted the registration yet.
 * - `held`: a node accepted the last heartbeat.
 * - `at_risk`: no node accepts heartbeats. An outage of the cluster expires no lease.
 * - `lapsed`: the lease is lost, and the SDK registers the instance again.
 * - `superseded`: another process has registered this id. That is final.
 * - `closed`: the instance is deregistered. That is final too, unless its server was closed and listens again.
 */
export type LeaseState = "waiting" | "held" | "at_risk" | "lapsed" | "superseded" | "closed";

export interface RegisterOptions {
  /** Hears of each change of `state`. */
  onState?: (state: LeaseState, error: Error | undefined) => void;
  /** Cancels the call of `register`. Afterwards it has no effect. */
  signal?: AbortSignal | undefined;
}

/** What a program says about itself. The registry merges the metadata key by key. */
export interface Report {
  status?: Status;
  metadata?: Metadata;
}

interface Lease {
  id: number;
  ttl_ms: number;
  heartbeat_interval_ms: number;
  cluster: string | undefined;
}

/** Keeps one instance registered, and the process alive, until it is closed. */
export class Registration {
  #id: string;
  readonly #hasOwnId: boolean;
  readonly #requests: Requests;
  readonly #description: AgentDescription;
  readonly #onState: RegisterOptions["onState"];
  #state: LeaseState = "waiting";
  #error: Error | undefined;
  #lease: Lease | undefined;
  #answeredAt = -Infinity;
  #remindAt = 0;

  #status: Status;
  #metadata: Metadata = {};
  /** The part of `#metadata` that stays if a node refuses the rest. */
  #accepted: Metadata = {};
  /** How many more heartbeats carry the report. It goes twice, because an older one may arrive late by another node. */
  #reportsDue = 0;

  #loop: Promise<void> = Promise.resolve();
  /** Aborting `#rest` begins the next heartbeat early, and aborting `#heartbeat` also gives up the present one. */
  #rest = new Scope([]);
  #heartbeat = new Scope([]);
  /** Aborts when a node has accepted the last step of the stop. */
  #unheard = new Scope([]);
  #pause = new Scope([]);
  #life = new Scope([]);
  /** Lasts from the first accepted registration to the final state. */
  #registered: Scope | undefined;
  #stopBeganAt: number | undefined;
  #isEnding = false;
  #end: Promise<void> | undefined;
  /** What the program had reported when its server was closed, for as long as the instance may return. */
  #suspended: Required<Report> | undefined;
  #url: string;

  /** @internal */
  constructor(requests: Requests, description: AgentDescription, onState: RegisterOptions["onState"]) {
    // Wrong tools or a wrong card then fail in the program's call, not in the background.
    registrationRequest(description);
    this.#id = description.id ?? newId(description.name);
    this.#hasOwnId = description.id != null;
    this.#requests = requests;
    this.#description = { ...toJson(description), ttl_ms: description.ttl_ms ?? TTL_MS };
    this.#status = description.status ?? "active";
    this.#url = description.url;
    this.#onState = onState;
  }

  /** A generated id changes at the first registration if it is too long for the cluster. */
  get id(): string {
    return this.#id;
  }

  get state(): LeaseState {
    return this.#state;
  }

  /** Why the state is not `held`. */
  get error(): Error | undefined {
    return this.#error;
  }

  /** @internal How the log names the instance. */
  get label(): string {
    return `instance ${this.id} of ${this.#description.name}`;
  }

  /** @internal As the registry has it. */
  get url(): string {
    return this.#url;
  }

  /** @internal Whether callers get the instance. */
  get isOffered(): boolean {
    return !!this.#lease && !this.#isEnding && (this.#status === "active" || this.#status === "degraded");
  }

  /** @internal */
  get isSuspended(): boolean {
    return !!this.#suspended;
  }

  /** @internal Stops and deregisters the instance of a closed server, so that it no longer keeps the process. */
  async suspend(): Promise<void> {
    if (this.#isEnding || this.#state === "superseded") return;
    const isStopping = this.#stopBeganAt !== undefined;
    const report = { status: this.#status, metadata: this.#metadata };
    const stopped = this.stop({ pauseMs: 0 });
    if (!isStopping) this.#suspended = report;
    await stopped;
    this.#end ??= this.#deregister();
  }

  /** @internal Registers a suspended instance again, unless the program has stopped or closed it meanwhile. */
  resume(): void {
    if (!this.#suspended || this.#state !== "closed") return;
    this.#status = this.#suspended.status;
    this.#metadata = this.#suspended.metadata;
    this.#accepted = {};
    this.#suspended = undefined;
    this.#lease = undefined;
    this.#stopBeganAt = undefined;
    this.#end = undefined;
    this.#isEnding = false;
    this.#pause = new Scope([]);
    this.#life = new Scope([]);
    this.#registered = undefined;
    this.#enter("waiting");
    this.#log("its server listens again, so it returns");
    this.#loop = this.#keep(() => {});
  }

  /** @internal Returns after the first attempt, and fails only if a node refuses the instance for good. */
  start(): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#loop = this.#keep(resolve, reject);
    });
  }

  /**
   * Reports a new status at once, and new metadata with the next heartbeat, so you can call this as often as you like.
   * The SDK repeats a report until a node accepts it. A stop ignores reports.
   */
  report({ status = this.#status, metadata }: Report): void {
    if (!STATUSES.includes(status)) throw new TypeError(`a status is one of ${STATUSES.join(", ")}, not "${status}"`);
    const merged = toJson({ ...this.#metadata, ...metadata });
    const isNew = status !== this.#status || JSON.stringify(merged) !== JSON.stringify(this.#metadata);
    if (isNew && this.#stopBeganAt === undefined) this.#tell(status, merged, status !== this.#status);
  }

  /**
   * Lets callers move to other replicas, and returns when the program may close its port. Call `close` after that.
   * A second call with a shorter pause also shortens the first.
   */
  async stop({ pauseMs = STOP_PAUSE_MS }: { pauseMs?: number | undefined } = {}): Promise<void> {
    this.#suspended = undefined;
    if (this.#isEnding) return;
    if (this.#stopBeganAt === undefined) {
      this.#stopBeganAt = now();
      const serves = this.#status === "active" || this.#status === "degraded";
      this.#announce(serves && pauseMs > 0 ? "degraded" : "maintenance");
    }
    await sleep(pauseMs, this.#pause.signal);
    this.#pause.abort();
    if (this.#status !== "maintenance") this.#announce("maintenance");
    await sleep(250, this.#unheard.signal);
  }

  /** Deregisters the instance, within 3 s. If no node answers, the lease expires. */
  close(): Promise<void> {
    this.#suspended = undefined;
    this.#end ??= this.#deregister();
    return this.#end;
  }

  /** As `close`, but raises an alert. The registry learns only the type of an error, whose message may have secrets. */
  crash(cause: Error | string): Promise<void> {
    this.#suspended = undefined;
    this.#end ??= this.#deregister(typeof cause === "string" ? cause : cause.constructor.name);
    return this.#end;
  }

  #tell(status: Status, metadata: Metadata, isUrgent = true): void {
    this.#status = status;
    this.#metadata = metadata;
    this.#reportsDue = 2;
    if (isUrgent) this.#rest.abort();
  }

  #announce(status: Status): void {
    this.#tell(status, { [STOPPING]: "true" });
    this.#unheard = new Scope([]);
    this.#heartbeat.abort();
  }

  async #keep(onFirstAttempt: () => void, onRefusal?: (error: Error) => void): Promise<void> {
    for (let failures = 0, isFirst = true; !this.#isEnding; isFirst = false) {
      const beganAt = now();
      this.#rest = new Scope([]);
      this.#heartbeat = new Scope([]);
      let restMs = 0;
      try {
        if (this.#lease) await this.#renew(this.#lease);
        else if (this.#stopBeganAt === undefined) await this.#register();
        else return;
        this.#answeredAt = now();
        this.#enter("held");
        failures = 0;
        restMs = beganAt + (this.#lease?.heartbeat_interval_ms ?? 0) - now();
      } catch (thrown) {
        const error = asError(thrown);
        if (isFirst && onRefusal && isLasting(error)) return onRefusal(error);
        if (this.#lease && this.#heartbeat.signal.aborted) continue;
        if (hasCode(error, "lease_superseded", "lease_not_found", "other_cluster")) this.#lease = undefined;
        if (hasCode(error, "lease_superseded")) return this.#giveWay(error);
        this.#enter(this.#lease ? "at_risk" : this.#state === "waiting" ? "waiting" : "lapsed", error);
        restMs = backoff(failures++, this.#lease ? Math.min(this.#lease.ttl_ms / 10, 2_000) : 2_000);
      }
      onFirstAttempt();
      await sleep(restMs, this.#rest.signal);
    }
  }

  /** There are no more attempts whose refusal would repeat the error, so a timer does. */
  #giveWay(refusal: Error): void {
    if (this.#isEnding) return;
    this.#enter("superseded", refusal);
    this.#registered?.abort();
    const reminder = setInterval(() => this.#logRefusal("superseded", refusal), REMINDER_MS).unref();
    this.#life.signal.addEventListener("abort", () => clearInterval(reminder));
  }

  async #register(): Promise<void> {
    const register = (id: string) => {
      this.#id = id;
      return this.#requests.register({ ...this.#description, id, status: this.#status }, { signal: this.#life.signal });
    };
    const { body, cluster } = await (this.#hasOwnId ? register(this.#id) : withFittingId(this.#id, register));
    const { lease, service } = body as { lease: Lease; service: Instance };
    this.#lease = { ...lease, cluster };
    this.#url = service.url;
    if (!this.#registered) {
      this.#registered = new Scope([this.#life.signal]);
      this.#requests.startupPort?.follow(service, this.#registered.signal);
    }
    // The same content again keeps what a predecessor reported before it was killed.
    const inherited = [STOPPING, CRASHED].filter((mark) => service.metadata[mark]).map((mark) => [mark, ""]);
    const metadata = { ...Object.fromEntries(inherited), ...this.#metadata };
    if (Object.keys(metadata).length > 0) this.#tell(this.#status, metadata);
  }

  async #renew(lease: Lease): Promise<void> {
    const [status, metadata, unheard] = [this.#status, this.#metadata, this.#unheard];
    const report = this.#reportsDue > 0 ? { status, metadata } : {};
    const timeoutMs = Math.min(lease.ttl_ms / 2, this.#requests.nodes.settings.timeoutMs);
    const isWhole = await this.#sendHeartbeat(lease, report, timeoutMs, this.#heartbeat.signal);
    unheard.abort();
    if (isWhole && report.metadata) this.#accepted = metadata;
    if (this.#metadata !== metadata || this.#status !== status) return;
    if (!isWhole) this.#metadata = this.#accepted;
    this.#reportsDue = Math.max(this.#reportsDue - 1, 0);
  }

  /** Returns false if the node took only the status, and not the metadata. */
  async #sendHeartbeat(lease: Lease, report: Report, timeoutMs: number, signal: AbortSignal): Promise<boolean> {
    // A stop cannot wait for a frozen node's share of the time.
    const patienceMs = this.#stopBeganAt === undefined ? undefined : 1_000;
    const options = { cluster: lease.cluster, isUrgent: true, patienceMs, timeoutMs, signal };
    try {
      await this.#requests.heartbeat(this.id, { lease_id: lease.id, ...report }, options);
      return true;
    } catch (error) {
      if (!report.metadata || !isLasting(error) || ![400, 413, 429].includes(error.status)) throw error;
      this.#log(`the node refuses the reported metadata: ${error.message}`);
      await this.#requests.heartbeat(this.id, { lease_id: lease.id, status: report.status }, options);
      return false;
    }
  }

  async #deregister(crash?: string): Promise<void> {
    const stopBeganAt = this.#stopBeganAt ?? Infinity;
    const silentMs = this.#answeredAt < stopBeganAt ? Math.max(now() - stopBeganAt, 0) : 0;
    const deadline = now() + Math.max(END_MS - silentMs, 250);
    this.#isEnding = true;
    for (const scope of [this.#pause, this.#rest, this.#heartbeat, this.#unheard]) scope.abort();
    // A registration that is on its way may yet get a lease.
    await within(deadline - now(), this.#loop);
    const lease = this.#lease;
    const scope = new Scope([], deadline - now());
    try {
      if (lease && crash && this.#stopBeganAt === undefined) {
        const report: Report = { status: "error", metadata: { [CRASHED]: crash } };
        // Without the mark, a deregistration would look like a stop. An expiry raises an alert too.
        if (!(await this.#sendHeartbeat(lease, report, deadline - now(), scope.signal))) return;
      }
      if (!lease) return;
      const options = { cluster: lease.cluster, isUrgent: true, timeoutMs: deadline - now() };
      await this.#requests.deregister(this.id, lease.id, options);
    } catch (error) {
      if (!hasCode(error, "not_found", "lease_not_found", "lease_superseded", "other_cluster")) {
        this.#log(`it stays registered until its lease expires: ${asError(error).message}`);
      }
    } finally {
      scope.abort();
      this.#life.abort();
      this.#enter("closed");
    }
  }

  #enter(state: LeaseState, error?: Error): void {
    if (this.#isEnding && state !== "closed") return;
    const [before, lastError] = [this.#state, this.#error];
    const codeOf = (cause?: Error): unknown => (cause instanceof RefusedError ? cause.code : !!cause);
    this.#state = state;
    this.#error = error;
    const isNews = state !== before || codeOf(error) !== codeOf(lastError);
    // The SDK mends a lost lease by itself.
    const needsOperator = isLasting(error) && !hasCode(error, "lease_not_found", "other_cluster");
    if (needsOperator && (isNews || now() >= this.#remindAt)) this.#logRefusal(state, error);
    else if (error && isNews) this.#log(`its state is ${state}: ${error.message}`);
    if (state === "held" && lastError) this.#log("it is registered");
    // So an exception of the program's function is an uncaught one, and does not pass for a failed heartbeat.
    if (state !== before) queueMicrotask(() => this.#onState?.(state, error));
  }

  #logRefusal(state: LeaseState, refusal: Error): void {
    this.#remindAt = now() + REMINDER_MS;
    const consequence =
      state === "at_risk"
        ? "Once its lease has expired, it is not registered, and no caller finds it"
        : "This process is not registered, so no caller finds it";
    this.#requests.nodes.settings.logError(`${this.label}: its state is ${state}: ${refusal.message}. ${consequence}`);
  }

  #log(message: string): void {
    this.#requests.nodes.settings.log(`${this.label}: ${message}`);
  }
}

/** Copies a value as it will be sent. What JSON cannot hold then fails in the program's call, not in the background. */
function toJson<T>(value: T): T {
  return JSON.parse(JSON.stringify(value));
}

/** Whether a node would refuse the same request again. */
function isLasting(error: unknown): error is RefusedError {
  return error instanceof RefusedError && error.status < 500 && error.quota !== "requests_per_second";
}
