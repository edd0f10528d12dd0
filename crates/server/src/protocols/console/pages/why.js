// Why an instance has its status. The lease, operators, the instance and checks decide in this order (docs/guides/status.md).

import { MARKS, ago, clip, copyOf, count, duration, now, part, path, period, plain, scopeOf, state } from "./common.js";

/** An instance whose renewing check cannot run is offline, but has no time of removal. Nor has one in the history, whose `lease` is today's. */
export const hasLapsed = ({ removed_at, status, reported_status, lease, health_check }) =>
  status === "offline" && Boolean(removed_at || (reported_status ? reported_status !== "offline" : health_check?.renews && lease.expires_in_ms === 0));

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

/** "exit code 1", if the instance's program has crashed. */
export const crashOf = ({ crash, metadata }) => crash ?? clip(plain(metadata?.["rollcall-crashed"]));

/** "starting" or "stopping", if that explained a bad status at this time. Such an instance needs no attention. */
export const phaseOf = ({ phase, phase_ends_at }, at = now()) => (phase && !(at >= Date.parse(phase_ends_at)) ? phase : null);

export const quoted = (text) => `“${text}”`;

/** "an operator ordered a drain: “new disk”". */
export function order(verb, kind, { reason, by, filter }, machine) {
  const what = by === "machine" ? `its machine ${machine ? `${machine} ` : ""}${verb === "ended" ? "has left" : "is in"} maintenance`
    : by && verb === "ended" ? "a client’s maintenance has ended" : `${by ? "a client" : "an operator"} ${verb} ${kind === "drain" ? "a drain" : kind}`;
  return `${what}${filter ? ` for ${scopeOf(filter)}` : ""}${reason ? `: ${quoted(reason)}` : ""}`;
}

/** The status for each state of a check, the worst first. */
export const CHECK_STATES = { critical: "error", expired: "error", unchecked: "error", warning: "degraded", "cannot run": "offline", unknown: "offline", passing: "active" };

export function worstFirst(checks) {
  const rank = ({ state }) => Object.keys(CHECK_STATES).indexOf(state);
  return checks.toSorted((a, b) => rank(a) - rank(b));
}

/** The named checks that do not pass. None if the check without a name is worse. */
export function failing({ checks = [], health }) {
  const bad = worstFirst(checks.filter(({ state }) => state !== "passing"));
  return health?.verdict === "error" && bad[0]?.state === "warning" ? [] : bad;
}

/** `health` is the worst result of all checks. If no named one has it, it is of the check without a name. */
export const ownVerdict = ({ checks = [], health }) => (checks.some(({ since, state }) => since === health?.since && CHECK_STATES[state] === health.verdict.replace("healthy", "active")) ? undefined : health);

/** "the check “database” is critical: HTTP code 503". */
export function finding({ id, machine, state, output, ttl_ms }) {
  const what = { expired: `has expired: no report came within its TTL${ttl_ms ? ` of ${period(ttl_ms)}` : ""}`, unchecked: "has no result", warning: "has a warning", passing: "passes" }[state] ?? `is ${state}`;
  return `the check ${quoted(id)}${machine ? " of its machine" : ""} ${what}${output && state !== "passing" ? `: ${clip(output.replace(/^\w+ check by the nodes failed: /, ""))}` : ""}`;
}

const ownReason = ({ note, metadata }) => note ?? plain(metadata?.[MARKS.cause]);

/** "the instance reports error". For a copy, its cluster or its source speaks. */
export function report(service) {
  if (crashOf(service) && reported(service) === "error") return `its program crashed: ${crashOf(service)}`;
  if (service.phase === "stopping") return "its program is stopping";
  const { source, cause = reported(service) === "error" && ownReason(service) } = copyOf(service) ?? {};
  return `${service.origin ? `the cluster ${service.origin}` : source ? `its source ${clip(source)}` : "the instance"} reports ${reported(service)}${cause ? `: ${clip(cause, 400)}` : ""}`;
}

/** Whether the check without a name has the worst result, and does not pass. */
const ownFails = (service) => service.health && service.health.verdict !== "healthy" && !failing(service).length;

/** A clause such as "checks report HTTP code 503". Empty if the instance is active. */
export function cause(service) {
  const source = decides(service);
  const { maintenance, drain } = service.operator ?? {};
  const [worst, ...others] = failing(service);
  const checks = worst ? finding(worst) : ownFails(service) && `checks report ${issue(service) ?? service.health.verdict}`;
  if (source === "Lease") return `its lease expired${checks ? `, and ${checks}` : service.check?.obstacle ? ", and its check cannot run" : ""}`;
  if (source === "Operators") return order("ordered", maintenance ? "maintenance" : "drain", maintenance ?? drain, service.machine);
  if (source === "Instance" || service.phase === "stopping") return report(service);
  if (source === "Checks") return `${checks}${others.length ? `; ${count(others.length, "other check does", "other checks do")} not pass` : ""}`;
  return service.suspect ? "it fell silent, but protection keeps it registered" : "";
}

/** The cause of the present status, and what follows. */
export const reason = (service) => `${cause(service)}${service.removed_at ? `; removal in ${duration(-ago(service.removed_at))}` : ""}`;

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
  const unknown = services.filter((service) => ownFails(service) && !issues.has(verdictOf(service)));
  if (issues.size > ISSUES_MAX) issues.clear();
  const asked = unknown.slice(0, REQUESTS_MAX).map(async (service) => {
    const answer = await part(path`api/services/${service.id}/checks`, {}, signal);
    issues.set(verdictOf(service), found(answer.results?.find((result) => result.result !== "healthy")));
  });
  await Promise.allSettled(asked);
  if (asked.length) dispatchEvent(new Event("redraw"));
}

/** What tables show of an instance. A registration can have 64 KiB. */
export function brief(service, at) {
  const { metadata, endpoints, capabilities, tags, consumed_events, produced_events, ...rest } = service;
  return { ...rest, copy: copyOf({ metadata }), crash: crashOf(service), note: clip(ownReason(service), 400), phase: phaseOf(service, at) };
}

/** The status of such an instance. A start or a stop has no colour. */
export const briefState = ({ status, phase }) => (phase ? state("offline", phase) : state(status));
