// Rules 14, 16 and 17: which instance gets a call. Sends nothing.

import { addressOf } from "./address.js";
import type { Outline } from "./outline.js";
import { Recent } from "./recent.js";
import { now } from "./time.js";
import type { Instance } from "./types.js";

const FAILURE_MS = 30_000;

interface Failure {
  at: number;
  isUnreachable: boolean;
}

/** Takes the outcome of one attempt. */
export interface Verdict {
  succeeded(): void;
  failed(isUnreachable: boolean): void;
}

export class Balancer {
  /** The instances that may get calls. */
  offered: Instance[] = [];
  /** Those of them that `fetch` can call, and those that it can call with TLS. */
  byHttp: Instance[] = [];
  byHttps: Instance[] = [];
  /** Whether the program's filters name statuses, which then count as equals. */
  readonly #isFlat: boolean;
  /** By lease, so that a successor at the same address inherits nothing. */
  readonly #failures = new Map<string, Failure>();
  /** The candidates of each of the three lists, for the usual case that no instance has failed. */
  readonly #best = new WeakMap<Instance[], Instance[]>();
  #isOneServer = false;
  #turn = Math.floor(Math.random() * 2 ** 30);
  /** The place at which the round of calls began, and how many of its turns have passed. */
  #round = { size: 0, start: 0, turns: 0 };
  /** The number of unanswered requests of each instance that has any, by its id. */
  readonly #unanswered = new Map<string, number>();
  /** The ids of the instances whose last answer was an error. */
  readonly #hasErred = new Recent<true>();

  constructor(isFlat: boolean) {
    this.#isFlat = isFlat;
  }

  offer(instances: Instance[]): void {
    const serving = instances.filter(({ status }) => this.#isFlat || status === "active" || status === "degraded");
    this.offered = prefer(serving, (instance) => addressOf(instance).isUsable);
    this.byHttp = this.offered.filter((instance) => /^https?:$/.test(addressOf(instance).protocol));
    this.byHttps = this.byHttp.filter((instance) => addressOf(instance).protocol === "https:");
    this.#isOneServer = this.offered.every(({ url }) => url === this.offered[0]?.url);
  }

  hasFailed(instance: Instance): boolean {
    return !!this.#failure(instance);
  }

  /** Takes turns, because the directory does not learn when the program's call ends. */
  pick(): Instance | undefined {
    const candidates = this.candidates(this.offered, true);
    // By turns, the instances that have failed could get every call.
    if (candidates.some((instance) => this.hasFailed(instance))) return anyOf(candidates);
    return candidates[this.#turn++ % candidates.length];
  }

  /** Chooses the instance for an attempt of a call. */
  choose(pool: Instance[], isFirstAttempt: boolean): Instance | undefined {
    const candidates = this.candidates(pool, isFirstAttempt);
    // An instance that fails at once has the fewest unanswered requests, so it could get every call.
    if (candidates.length === 0 || candidates.some((instance) => this.hasFailed(instance))) return anyOf(candidates);
    const next = isFirstAttempt ? candidates[this.#nextPlace(candidates.length)] : anyOf(candidates);
    const load = ({ id }: Instance): number => this.#unanswered.get(id) ?? 0;
    if (!next || load(next) === 0) return next;
    const takers = candidates.filter((instance) => instance === next || !this.#hasErred.get(instance.id));
    const fewest = takers.reduce((least, instance) => Math.min(least, load(instance)), Infinity);
    return load(next) === fewest ? next : anyOf(takers.filter((instance) => load(instance) === fewest));
  }

  /** An instance that answers with errors at once must not get the turns of the others either. */
  noteAnswer({ id }: Outline, status: number): void {
    if (status >= 500 || status === 429) this.#hasErred.set(id, true);
    else this.#hasErred.delete(id);
  }

  /** Each round begins at a random place, so that no pattern of requests locks onto one instance. */
  #nextPlace(size: number): number {
    if (this.#round.size !== size || this.#round.turns === size)
      this.#round = { size, start: Math.floor(Math.random() * size), turns: 0 };
    return (this.#round.start + this.#round.turns++) % size;
  }

  /** Counts a request as unanswered, until the first call of the returned function. */
  countRequest({ id }: Outline): () => void {
    this.#unanswered.set(id, (this.#unanswered.get(id) ?? 0) + 1);
    let isCounted = true;
    return () => {
      if (!isCounted) return;
      isCounted = false;
      const rest = (this.#unanswered.get(id) ?? 0) - 1;
      if (rest > 0) this.#unanswered.set(id, rest);
      else this.#unanswered.delete(id);
    };
  }

  candidates(pool: Instance[], isFirstAttempt: boolean): Instance[] {
    for (const [lease, { at }] of this.#failures) if (now() - at > FAILURE_MS) this.#failures.delete(lease);
    if (this.#failures.size > 0) return this.#select(pool, isFirstAttempt);
    const best = this.#best.get(pool) ?? this.#select(pool, isFirstAttempt);
    this.#best.set(pool, best);
    return best;
  }

  /** The three steps of rule 17. */
  #select(pool: Instance[], isFirstAttempt: boolean): Instance[] {
    const reachable = prefer(pool, (instance) => !this.#failure(instance)?.isUnreachable);
    const inTier = (tier: number): Instance[] => reachable.filter((instance) => this.#tier(instance) === tier);
    const tiers = [0, 1, 2, 3].map((tier) => prefer(inTier(tier), ({ weight }) => weight > 0));
    const sound =
      tiers.map((tier) => tier.filter((each) => !this.hasFailed(each))).find((tier) => tier.length > 0) ?? [];
    if (!isFirstAttempt && sound.length > 0) return sound;
    const unmarked = new Set(this.#withoutLatestFailures(tiers.flat()));
    const rest = this.#withoutLatestFailures(tiers.find((tier) => tier.some((each) => unmarked.has(each))) ?? []);
    return rest.every((instance) => this.hasFailed(instance)) ? [...rest, ...sound] : rest;
  }

  /** Begins an attempt. The workers of a server fail and recover together. */
  begin(instance: Outline): Verdict {
    const beganAt = now();
    const workers = this.#isOneServer ? [] : this.offered.filter(({ url }) => url === instance.url);
    const leases = [instance, ...workers].map(leaseOf);
    return {
      failed: (isUnreachable) => {
        const at = now();
        for (const lease of leases) this.#failures.set(lease, { at, isUnreachable });
      },
      succeeded: () => {
        const failure = this.#failure(instance);
        for (const lease of leases)
          if ((this.#failures.get(lease)?.at ?? Infinity) < beganAt) this.#failures.delete(lease);
        // The outage may have been this machine's own.
        if (failure?.isUnreachable && failure.at < beganAt)
          for (const other of this.#failures.values()) other.isUnreachable = false;
      },
    };
  }

  #failure(instance: Outline): Failure | undefined {
    const failure = this.#failures.size > 0 ? this.#failures.get(leaseOf(instance)) : undefined;
    return failure && now() - failure.at <= FAILURE_MS ? failure : undefined;
  }

  #tier({ status, suspect }: Instance): number {
    return (suspect ? 2 : 0) + (status === "degraded" && !this.#isFlat ? 1 : 0);
  }

  /** Leaves out up to half of the servers. */
  #withoutLatestFailures(instances: Instance[]): Instance[] {
    const failedAt = (instance: Instance): number => this.#failure(instance)?.at ?? 0;
    const server = (instance: Instance): string => (this.#isOneServer ? instance.id : instance.url);
    const failed = instances.filter(failedAt).sort((a, b) => failedAt(b) - failedAt(a));
    if (failed.length === 0) return instances;
    const half = Math.floor(new Set(instances.map(server)).size / 2);
    const latest = new Set([...new Set(failed.map(server))].slice(0, half));
    return instances.filter((instance) => !failedAt(instance) || !latest.has(server(instance)));
  }
}

/** Returns those that pass the test, or all if none does. */
export function prefer<T>(all: T[], test: (each: T) => boolean): T[] {
  const passing = all.filter(test);
  return passing.length > 0 ? passing : all;
}

function anyOf(instances: Instance[]): Instance | undefined {
  return instances[Math.floor(Math.random() * instances.length)];
}

function leaseOf({ id, lease }: Outline): string {
  return `${lease.id} ${id}`;
}
