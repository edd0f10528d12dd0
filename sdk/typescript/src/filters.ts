import type { Kind, Protocol, Status, Visibility } from "./types.js";

type Some<T> = T | readonly T[] | undefined;

/** An instance must have all `tags` and `capabilities`, and match all selectors. In other lists, one value is enough. */
export interface Filters {
  name?: Some<string>;
  type?: Some<Kind>;
  tags?: Some<string>;
  capabilities?: Some<string>;
  /** By default, every status but `offline`. */
  status?: Some<Status>;
  /** An exact version, or a range such as `^1.2`. */
  version?: Some<string>;
  /** Conditions on the metadata, such as `env=prod` or `tier in (a,b)`. */
  selector?: Some<string>;
  owner?: Some<string>;
  protocol?: Some<Protocol>;
  visibility?: Some<Visibility>;
  region?: Some<string>;
  zone?: Some<string>;
  host?: Some<string>;
  consumed_event?: Some<string>;
  produced_event?: Some<string>;
}

/** The values of these have a grammar of their own, or are single texts. In all others, a comma would begin another value. */
const LITERAL = ["version", "selector", "task"];

/** The node refuses unknown names, so a misspelled filter never matches everything. */
export function toQuery(filters: Filters & { task?: string }): URLSearchParams {
  if (typeof filters !== "object" || filters === null) {
    throw new TypeError(`filters are an object such as { name: "web" }, not ${JSON.stringify(filters)}`);
  }
  const query = new URLSearchParams();
  for (const [name, given] of Object.entries(filters)) {
    if (given === undefined) continue;
    const values: string[] = [given].flat().map(String);
    if (values.length === 0 && !["tags", "capabilities", "selector"].includes(name)) {
      throw new TypeError(`the filter ${name} is an empty list, which nothing can match`);
    }
    for (const value of values) {
      query.append(name, LITERAL.includes(name) ? value : value.replace(/[\\,]|^\s|\s$/g, "\\$&"));
    }
  }
  return query;
}
