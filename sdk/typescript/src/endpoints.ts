// Rules 1 and 2: which endpoints there are, and in which order the client tries them.

import { lookup } from "node:dns/promises";
import { isIP } from "node:net";
import { hostOf } from "./http.js";
import { urlOf } from "./scheme.js";
import type { Settings } from "./settings.js";
import { now, within } from "./time.js";

export class Endpoint {
  readonly url: URL;
  /** One address of the URL's host. A learned endpoint keeps its name here. */
  readonly address: string;
  readonly isGiven: boolean;
  /** The place in the order. Its fraction is random, which shuffles the endpoints once. */
  readonly rank: number;
  answeredAt: number = -Infinity;
  hungAt: number = -Infinity;
  /** When any response last came from here. */
  heardAt: number = -Infinity;
  /** When another endpoint last answered a lookup that still waited for this one. */
  overtakenAt: number = -Infinity;

  constructor(url: URL, address: string, isGiven: boolean, place = 0) {
    this.url = url;
    this.address = address;
    this.isGiven = isGiven;
    this.rank = place + Math.random();
  }

  toString(): string {
    return this.address === hostOf(this.url) ? this.url.origin : `${this.url.origin} (${this.address})`;
  }
}

/** What the user gave. Each of its addresses is an endpoint. */
class Name {
  endpoints: Endpoint[] = [];
  failure = "no name server answers";
  resolving: Promise<void> | undefined;
  #resolvedAt = -Infinity;
  readonly url: URL;
  readonly #place: number;

  constructor(url: URL, place: number) {
    this.url = url;
    this.#place = place;
    if (isIP(hostOf(url))) this.endpoints = [new Endpoint(url, hostOf(url), true, place)];
  }

  /** A slow name server delays a request only briefly. Its answer then serves a later one. */
  async refresh(signal: AbortSignal): Promise<void> {
    if (isIP(hostOf(this.url))) return;
    if (!this.resolving && now() - this.#resolvedAt >= 1_000) {
      this.#resolvedAt = now();
      this.resolving = this.#resolve();
    }
    const patienceMs = this.#resolvedAt + (this.endpoints.length > 0 ? 250 : 1_000) - now();
    if (this.resolving && patienceMs > 0) await within(patienceMs, this.resolving, signal);
  }

  async #resolve(): Promise<void> {
    try {
      const found = new Set((await lookup(this.url.hostname, { all: true })).map(({ address }) => address));
      const known = new Map(this.endpoints.map((endpoint) => [endpoint.address, endpoint]));
      this.endpoints = [...found].map(
        (address) => known.get(address) ?? new Endpoint(this.url, address, true, this.#place),
      );
    } catch (error) {
      this.failure = String(error);
    }
    this.resolving = undefined;
  }
}

interface MemberList {
  cluster: string;
  epoch: number;
  index: number;
  addresses: string[];
  tenant?: string;
}

export class Endpoints {
  /** The endpoint that answered last. */
  current: Endpoint | undefined;
  /** The cluster that the client follows, and its epoch. */
  cluster: string | undefined;
  epoch = 0;
  /** The members of that cluster, at the addresses that they advertise. */
  members: Endpoint[] = [];
  /** They hear when the client leaves an endpoint that still answers, so that watches come along. */
  readonly followers: Set<(to: Endpoint) => void> = new Set();
  #index: number | undefined;
  readonly #names: Name[];
  readonly #memberAddresses = new Set<string>();
  readonly #settings: Settings;

  constructor(settings: Settings) {
    this.#settings = settings;
    const urls = new Map(settings.endpoints.map((url) => [url.href, url]));
    this.#names = [...urls.values()].map((url, index) => new Name(url, settings.isFixed ? index : 0));
  }

  /** The current endpoint, then the given ones, then the learned ones. */
  async inOrder(signal: AbortSignal): Promise<Endpoint[]> {
    await Promise.all(this.#names.map((name) => name.refresh(signal)));
    const learned = this.members.filter(({ url }) => !this.#names.some((name) => name.url.href === url.href));
    const place = (endpoint: Endpoint): number => (endpoint === this.current ? 0 : endpoint.isGiven ? 1 : 2);
    const all = [...this.#names.flatMap((name) => name.endpoints), ...learned];
    return all.sort((a, b) => place(a) - place(b) || a.rank - b.rank);
  }

  get isResolving(): boolean {
    return this.#names.some((name) => name.resolving);
  }

  /** Why names have no address. */
  get unresolved(): string[] {
    return this.#names
      .filter((name) => name.endpoints.length === 0)
      .map((name) => `${name.url.origin}: ${name.failure}`);
  }

  /** Whether a member has ever advertised this address. */
  isOfMember({ url, address }: Endpoint): boolean {
    return [hostOf(url), address].some((host) => this.#memberAddresses.has(`${host} ${url.port}`));
  }

  moveTo(endpoint: Endpoint): void {
    this.current = endpoint;
    for (const follower of this.followers) follower(endpoint);
  }

  follow(cluster: string): void {
    this.cluster = cluster;
    this.members = [];
    this.#index = undefined;
  }

  /** The value of the header `Rollcall-Members` in requests. */
  get listVersion(): string {
    return this.#index === undefined ? "none" : `${this.cluster}-${this.#index}`;
  }

  learn(list: unknown): void {
    const { cluster, index, addresses, tenant } = (list ?? {}) as MemberList;
    if (this.#settings.isFixed || cluster !== this.cluster || !Array.isArray(addresses)) return;
    if (tenant !== this.#settings.tenant || index <= (this.#index ?? -1)) return;
    this.#index = index;
    const { memberScheme } = this.#settings;
    const known = new Map(this.members.map((member) => [member.url.href, member]));
    const urls = addresses.map((address) => urlOf(String(address), memberScheme)).filter((text) => URL.canParse(text));
    this.members = urls
      .map((text) => new URL(text))
      .map((url) => known.get(url.href) ?? new Endpoint(url, hostOf(url), false));
    for (const { url, address } of this.members) {
      const mark = (host: string): unknown => this.#memberAddresses.add(`${host} ${url.port}`);
      mark(address);
      lookup(address, { all: true }).then(
        (found) => found.map((each) => mark(each.address)),
        () => {},
      );
    }
  }
}
