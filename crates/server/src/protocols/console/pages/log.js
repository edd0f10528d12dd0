// Changes of instances in words.

import { brief, h, link, many, moment, order, reason, to } from "./common.js";

const VALUE_CHARS_MAX = 60;

/** Members of an instance that follow from its status, which `reason` explains. */
export const EXPLAINED = "status reported_status operator health suspect status_since status_since_or_earlier removed_at".split(" ");

function text(value) {
  const whole = typeof value === "string" ? value : JSON.stringify(value) ?? "none";
  return whole.length > VALUE_CHARS_MAX ? `${whole.slice(0, VALUE_CHARS_MAX)}…` : whole;
}

/** "active → error", "updated" … */
export function happened({ update_type, previous_status, service }) {
  if (update_type !== "status_changed") return update_type;
  if (previous_status !== service.status) return `${previous_status} → ${service.status}`;
  return service.suspect ? "suspect" : "no longer suspect";
}

/** What an operator has just ordered or ended. */
function orderOf(before, after, reason) {
  const kind = ["maintenance", "drain"].find((kind) => JSON.stringify(before?.[kind]) !== JSON.stringify(after?.[kind]));
  return after?.[kind] ? order("ordered", kind, after[kind].reason, after[kind].by) : order("ended", kind, reason);
}

/** Why it happened, or what changed: "version 2.4.1 → 2.5.0, weight 4 → 1". */
export function because({ update_type, previous_status, service, changed, order, isChecked }) {
  if (update_type === "expired") return "its lease expired";
  if (order || update_type !== "status_changed") return order || changed;
  const { health, status } = service;
  const isBack = previous_status === "offline" || previous_status === status;
  return reason(service) || (isChecked ? (health ? "checks find it healthy" : "nobody checks it any more") : isBack ? "a heartbeat arrived" : `the instance reports ${status}`);
}

/** What the page shows of a change. */
function short({ service, changed, reason, ...rest }) {
  const members = Object.entries(changed).filter(([name]) => !EXPLAINED.includes(name));
  return {
    ...rest, service: brief(service), order: "operator" in changed && orderOf(changed.operator, service.operator, reason), isChecked: "health" in changed,
    changed: members.map(([name, before]) => `${name} ${text(before ?? undefined)} → ${text(service[name])}`).join(", "),
  };
}

/** Reads changes, and keeps what the page shows of them. */
export const readChanges = (params, signal) => many("api/changes", params, "changes", short, signal);

/** A short list of changes, with links to the instances. */
export const log = (changes) => h("ol.log", changes.map((change) => h("li", { key: change.revision }, moment(change.timestamp),
  h("span", link(to("instance", { id: change.service.id }), change.service.id), ` ${happened(change)}`,
    h("small", [because(change), change.principal && `by ${change.principal}`].filter(Boolean).join(", "))))));
