// Rule 18: what a directory follows.

import { nobodyFits } from "./errors.js";
import { type Filters, toQuery } from "./filters.js";
import { hasSameTraits, isReplica, servesTask } from "./provider.js";
import type { Instance, Match } from "./types.js";

export type Wanted = (Filters & { task?: string }) | Instance;

/** The filters of a directory's watch, and which of the watch's instances it takes. */
export interface Target {
  filters: Filters;
  /** `admitted` is the state of the instance before a change, if the directory took that. */
  admits(instance: Instance, admitted: Instance | undefined): boolean;
}

/** Fails with a `TypeError` if no later attempt could work either. */
export function checkWanted(wanted: Wanted): void {
  if (typeof wanted !== "object") throw new TypeError(`filters are an object such as { name: "${wanted}" }`);
  if ("lease" in wanted) return;
  // An environment variable that is not set would otherwise send the calls, and their credentials, to all services.
  const unset = (["name", "task"] as const).find((key) => key in wanted && !wanted[key]);
  if (unset) throw new TypeError(`the ${unset} of a directory is ${JSON.stringify(wanted[unset])}`);
  toQuery(wanted);
}

/** The filters that are known before any search. */
export function filtersOf(wanted: Wanted): Filters {
  if ("lease" in wanted) return { name: wanted.name };
  const { task: _task, ...filters } = wanted;
  return filters;
}

export async function findTarget(
  wanted: Wanted,
  search: (task: string, filters: Filters) => Promise<Match[]>,
): Promise<Target> {
  const filters = filtersOf(wanted);
  if ("lease" in wanted)
    return { filters, admits: (each, admitted) => hasSameTraits(each, admitted) || isReplica(each, wanted) };
  if (wanted.task === undefined) return { filters, admits: () => true };
  const [match] = await search(wanted.task, filters);
  if (!match || match.weak) {
    throw nobodyFits(`no instance can do "${wanted.task}"${match ? `; ${match.name} fits only weakly` : ""}`);
  }
  return {
    filters: { ...filters, name: match.name },
    admits: (each, admitted) => hasSameTraits(each, admitted) || servesTask(each, match),
  };
}
