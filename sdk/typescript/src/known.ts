// Rule 13: the instances that a directory's watch has delivered. They complete its short events, and share equal tools.

import { hash } from "node:crypto";
import type { Instance } from "./types.js";

type Tools = Instance["capabilities"];

/** The data of an event `snapshot` or `change`. */
export interface InstanceEvent {
  service: Instance;
  /** An instance whose `members` the event does not repeat. */
  base?: { id: string; revision: number; members: (keyof Instance)[] };
}

/** The watch must start again without a resume point. */
export class MissingBase extends Error {}

export class Known {
  readonly #instances = new Map<string, Instance>();
  /** By the digest of their JSON. A node need not send a `base`, so the directory also finds equal tools by itself. */
  readonly #tools = new Map<string, WeakRef<Tools>>();
  readonly #unused = new FinalizationRegistry((digest: string) => {
    // The same tools may have come back meanwhile.
    if (!this.#tools.get(digest)?.deref()) this.#tools.delete(digest);
  });

  /** Adds or replaces the instance of an event, and returns it whole. Fails with `MissingBase`. */
  put({ service, base }: InstanceEvent): Instance {
    if (base) this.#complete(service, base);
    if (!base?.members.includes("capabilities")) service.capabilities = this.#shared(service.capabilities);
    this.#instances.set(service.id, service);
    return service;
  }

  delete(id: string): void {
    this.#instances.delete(id);
  }

  /** A new snapshot begins. */
  clear(): void {
    this.#instances.clear();
  }

  #complete(service: Instance, { id, revision, members }: NonNullable<InstanceEvent["base"]>): void {
    const known = this.#instances.get(id);
    if (known?.revision !== revision) throw new MissingBase("an event builds on an instance that this client lacks");
    for (const member of members) {
      if (member === "metadata") service.metadata = { ...known.metadata, ...service.metadata };
      else if (Object.hasOwn(known, member)) Object.assign(service, { [member]: known[member] });
    }
  }

  #shared(tools: Tools): Tools {
    const digest = hash("sha256", JSON.stringify(tools), "base64");
    const equal = this.#tools.get(digest)?.deref();
    if (equal) return equal;
    this.#tools.set(digest, new WeakRef(tools));
    this.#unused.register(tools, digest);
    return tools;
  }
}
