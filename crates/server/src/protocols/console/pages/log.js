// Changes of instances in words.

import { MARKS, address, brief, cause, copyOf, crashOf, differences, failing, finding, h, link, many, moment, ofLock, order, report, some, to } from "./common.js";

/** Members of an instance that follow from its status, which `reason` explains. */
export const EXPLAINED = "status reported_status operator health suspect status_since status_since_or_earlier phase phase_ends_at removed_at".split(" ");

export const isRemoval = ({ update_type }) => ["left", "deregistered", "expired"].includes(update_type);

/** A new registration is an update, and can change the status too. */
export const hasNewStatus = (change) => !isRemoval(change) && Boolean(change.previous_status) && change.previous_status !== change.service.status;

export const isCrash = ({ update_type, service }) => update_type === "deregistered" && Boolean(crashOf(service));

/** The status whose mark a change has. */
export const levelOf = (change) => (isCrash(change) ? "error" : isRemoval(change) || change.service.phase ? "offline" : change.service.status);

/** "active → error", "updated" … */
export function happened(change) {
  const { update_type, previous_status, service, wasSuspect, previous_phase } = change;
  if (isCrash(change)) return "crashed";
  const [before, after] = [previous_phase ?? previous_status, service.phase ?? service.status];
  if (hasNewStatus(change)) return before === after ? `still ${after}` : `${before} → ${after}`;
  if (update_type === "registered" && service.phase) return `registered, ${service.phase}`;
  if (update_type !== "status_changed") return update_type;
  return service.suspect ? "suspect" : wasSuspect ? "no longer suspect" : `still ${service.phase ?? service.status}`;
}

/** What was just ordered or ended. The end of one maintenance can reveal another. */
function orderOf(before, after, reason) {
  const kind = ["maintenance", "drain"].find((kind) => JSON.stringify(before?.[kind]) !== JSON.stringify(after?.[kind]));
  return after?.[kind] ? order("ordered", kind, after[kind]) : order("ended", kind, { ...before[kind], reason });
}

/** A failed check can remove an instance too. Such an instance has a `reap_after_ms`, so its lease would have made it offline first. */
function expiry({ service }) {
  const worst = failing(service).find(({ state, machine }) => state !== "warning" && !machine);
  const why = worst && service.reap_after_ms && service.status !== "offline" ? "a check failed for too long" : "its lease expired";
  return worst ? `${why}; at the end, ${finding(worst)}` : why;
}

/** Once the lease is renewed or gone, the history does not say why an instance without checks or orders was offline. */
export const pastCause = (service) =>
  (service.status === "offline" && service.reap_after_ms && !service.removed_at && !service.reported_status ? "its lease expired, or it reported offline" : cause(service));

/** What changed besides the status. */
function changedMembers({ service, changed }) {
  // The marks of copies, stops and crashes, and the state of locks have sentences of their own.
  const source = "metadata" in changed && ofLock(service);
  if (source) return [[`the source is ${source.condition}`, ...source.notes.slice(0, 1)].join(": ")];
  const isSaid = (key) => (copyOf(service) ? [MARKS.cause, MARKS.starting, "rollcall-digest"] : "reported_status" in changed || "status" in changed ? ["rollcall-stopping", "rollcall-crashed"] : []).includes(key);
  const valueOf = (name, value) => (name === "metadata" ? Object.fromEntries(Object.entries(value ?? {}).filter(([key]) => !isSaid(key))) : value);
  const members = Object.entries(changed).filter(([name]) => !EXPLAINED.includes(name));
  return members.flatMap(([name, before]) => some(differences(name, valueOf(name, before), valueOf(name, service[name]))));
}

/** Why it happened, or what changed. */
function because(change) {
  const { update_type, previous_status, service, changed, reason } = change;
  const { health, status } = service;
  if (update_type === "expired") return expiry(change);
  if (isCrash(change)) return `its program crashed: ${crashOf(service)}`;
  if (update_type === "deregistered") return `${{ starting: "it did not start, and ", stopping: "it has stopped, and " }[service.phase] ?? ""}a client deregistered it`;
  if (update_type === "left") return "you may no longer see it";
  if (update_type === "registered") return cause(service);
  if ("operator" in changed) return orderOf(changed.operator, service.operator, reason);
  const verdict = "health" in changed && (health ? `checks find it ${health.verdict === "error" ? "in error" : health.verdict}` : "it has no result of a check any more");
  if (update_type === "updated" && !hasNewStatus(change)) {
    const hasReported = "reported_status" in changed || ("metadata" in changed && copyOf(changed)?.cause !== copyOf(service)?.cause);
    return [...(hasReported ? [report(service)] : []), ...changedMembers(change)].join("; ") || verdict;
  }
  const isBack = (previous_status === "offline" && !("reported_status" in changed)) || previous_status === status;
  const checks = "checks" in changed ? some(differences("checks", changed.checks, service.checks)) : [];
  const first = pastCause(service) || (!checks.length && (verdict || (isBack ? "its lease was renewed" : report(service))));
  return [...new Set([...(first ? [first] : checks), ...(update_type === "updated" ? changedMembers(change) : [])])].join("; ");
}

/** What the page shows of a change. */
const short = (change) => ({ ...change, service: brief(change.service, Date.parse(change.timestamp)), changed: null, wasSuspect: change.changed?.suspect, why: because(change) });

/** Reads changes, and keeps what the page shows of them. */
export const readChanges = (params, signal) => many("api/changes", params, "changes", short, signal);

/** A short list of changes, with links to the instances. */
export const log = (changes) => h("ol.log", changes.map((change) => h("li", { key: change.revision }, moment(change.timestamp),
  h("span", h("a", { href: to("instance", { id: change.service.id }), title: change.service.id }, `${change.service.name} at ${address(change.service.url)}`), ` ${happened(change)}`,
    h("small", [change.why, change.principal && `by ${change.principal}`].filter(Boolean).join(", "))))));
