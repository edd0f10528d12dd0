// Which services have a problem. The node counts instances by status, and so also those that only start or stop.

import { Problem, many, oneValue, part, phaseOf } from "./common.js";

export const BAD = ["error", "degraded", "offline"];
export const TROUBLED_MAX = 20;

/** A registration can have 64 KiB. Further instances count by their status. */
const EXAMINED_MAX = 300;
/** Proxies take 8 KiB in a URL. */
const [BATCH_MAX, BATCH_CHARS_MAX] = [50, 4000];

/** Those of these services that have a matching instance, by name. */
export async function readGroups(names, params, signal) {
  const batches = [];
  for (const name of new Set(names)) {
    if (!batches.length || batches[0].length === BATCH_MAX || encodeURIComponent(batches[0].join()).length > BATCH_CHARS_MAX) batches.unshift([]);
    batches[0].push(oneValue(name));
  }
  const answers = await Promise.all(batches.map((batch) => part("api/groups", [...params, ["name", batch], ["limit", BATCH_MAX]], signal)));
  return new Map(answers.flatMap(({ groups = [] }) => groups.map((group) => [group.name, group])));
}

/** The worst `groups`, each with its `faults` by status, and the `total` of such services. `includes` says whether a group is among all of them.
 * `changing` are those whose instances only start or stop. */
export async function readTroubled(signal) {
  const worst = await part("api/groups", { status: BAD, limit: TROUBLED_MAX }, signal);
  if (!worst.total_count) return { groups: [], changing: [], total: 0, includes: () => false, problem: worst instanceof Problem && worst };
  const keep = (service) => ({ id: service.id, name: service.name, status: service.status, isFault: !phaseOf(service) && !service.operator?.maintenance });
  const { services = [], total_count } = await many("api/services", { status: BAD, sort: "worst", limit: EXAMINED_MAX }, "services", keep, signal);
  const isWhole = services.length === total_count;
  const examined = Map.groupBy(services, ({ name }) => name);
  const judge = (group) => {
    const own = examined.get(group.name) ?? [];
    const counted = (status, isFault) => own.filter((each) => each.status === status && each.isFault === isFault).length;
    // A start may have ended between the two answers, so a whole list decides alone.
    const faults = BAD.map((status) => [status, isWhole ? counted(status, true) : Math.max(0, group.statuses[status] - counted(status, false))]);
    return { ...group, faults: Object.fromEntries(faults), worstId: own.find(({ isFault }) => isFault)?.id };
  };
  const includes = (group) => Object.values(judge(group).faults).some(Boolean);
  const kept = worst.groups.filter(includes);
  const names = new Set(services.filter(({ isFault }) => isFault).map(({ name }) => name));
  // Services that start can fill the node's list of the worst.
  const missing = [...names].filter((name) => !kept.some((group) => group.name === name)).slice(0, TROUBLED_MAX - kept.length);
  const groups = [...kept, ...(await readGroups(missing, [], signal)).values()].map(judge);
  return { groups, changing: worst.groups.filter((group) => !includes(group)), includes, total: isWhole ? names.size : worst.total_count - worst.groups.length + kept.length };
}
