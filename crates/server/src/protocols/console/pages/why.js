// Why an instance has its status. The lease, operators, the instance and checks decide in this order (docs/guides/status.md).

import { ago, duration, part, path } from "./common.js";

/** An instance whose renewing check cannot run is offline, but has no time of removal. */
export const hasLapsed = ({ removed_at, status, lease }) => Boolean(removed_at) || (status === "offline" && lease?.expires_in_ms === 0);

/** What the instance says about itself. An object has this member only beside other sources. */
export const reported = (service) => service.reported_status ?? (hasLapsed(service) ? null : service.status);

/** Which source decides the status. None does if the instance is active. */
export function decides(service) {
  const { operator, health } = service;
  const said = reported(service);
  if (hasLapsed(service)) return "Lease";
  if (operator?.maintenance || operator?.drain) return "Operators";
  if (["offline", "maintenance", "error"].includes(said)) return "Instance";
  if (health?.verdict === "error") return "Checks";
  return said === "degraded" ? "Instance" : health?.verdict === "degraded" ? "Checks" : null;
}

export const quoted = (text) => `“${text}”`;

/** "an operator ordered a drain: “new disk”". */
export const order = (verb, kind, reason, by) => `${by ? "a client" : "an operator"} ${verb} ${kind === "drain" ? "a drain" : kind}${reason ? `: ${quoted(reason)}` : ""}`;

/** A clause such as "checks report HTTP code 503". Empty if the instance is active. */
export function reason(service) {
  const source = decides(service);
  const { maintenance, drain } = service.operator ?? {};
  if (source === "Lease" && !service.removed_at) return "its lease expired, and its check cannot run";
  if (source === "Lease") return `its lease expired; removal in ${duration(-ago(service.removed_at))}`;
  if (source === "Operators") return order("ordered", maintenance ? "maintenance" : "drain", (maintenance ?? drain).reason, maintenance?.by);
  if (source === "Instance") return `the instance reports ${reported(service)}`;
  const bad = service.checks?.filter(({ state }) => state !== "passing") ?? [];
  if (source === "Checks" && bad.length) return bad.map(({ id, state }) => `check ${quoted(id)} is ${state}`).join(", ");
  if (source === "Checks") return `checks report ${issue(service) ?? service.health.verdict}`;
  return service.suspect ? "it fell silent, but protection keeps it registered" : "";
}

// Only the verdict is replicated. The node that checks an instance knows what it found.
const issues = new Map();
const ISSUES_MAX = 500;
const REQUESTS_MAX = 12;

const verdictOf = ({ id, health }) => `${id} ${health.verdict} ${health.since}`;

/** "HTTP code 503", once `learn` has asked. */
export const issue = (service) => issues.get(verdictOf(service));

/** "endpoint: HTTP code 503" without the part of the check. */
export const found = (result) => result?.issues?.[0]?.replace(/^[a-z_ ]+: /, "");

/** Asks what checks found at the first of these instances, once for each verdict. */
export async function learn(services, signal) {
  const unknown = services.filter((service) => decides(service) === "Checks" && !issues.has(verdictOf(service)));
  if (issues.size > ISSUES_MAX) issues.clear();
  const asked = unknown.slice(0, REQUESTS_MAX).map(async (service) => {
    const answer = await part(path`api/services/${service.id}/checks`, {}, signal);
    issues.set(verdictOf(service), found(answer.results?.find((result) => result.result !== "healthy")));
  });
  await Promise.allSettled(asked);
  if (asked.length) dispatchEvent(new Event("redraw"));
}

/** What tables show of an instance. A registration can have 64 KiB. */
export const brief = ({ metadata, endpoints, capabilities, tags, consumed_events, produced_events, ...rest }) => rest;
