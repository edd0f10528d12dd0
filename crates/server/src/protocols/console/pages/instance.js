// One instance: its status and why it has it, its lease, checks, history and registration.

import {
  CONDITIONS, DAY_MS, Problem, ago, bar, capital, clock, copyOf, decides, duration, facts, h, happened, hasLapsed, hasNewStatus, hostLink, isCrash, isCurrent,
  isRemoval, learn, link, may, moment, more, now, number, ofLock, order, part, pastCause, path, period, phaseOf, query, quoted, readChanges, readSource, reason,
  recent, report, reported, section, shown, state, to,
} from "./common.js";
import { checkTable, readResults, verdict } from "./checks.js";
import { orders } from "./orders.js";
import { registration } from "./registration.js";
import { sourceState } from "./sources.js";
import { tools } from "./tools.js";

const HISTORY_MAX = 20;
const STATES = { error: "In error", maintenance: "In maintenance" };

export default {
  state: () => ({ answers: new Map(), isAsking: false, hasAllTools: false }),
  // Heartbeats cause no events.
  every: 2000,
  watch: (params) => new URLSearchParams({ q: params.get("id") ?? "" }),

  async load({ params, signal }) {
    const id = params.get("id") ?? "";
    const [service, changes, tokens] = await Promise.all([
      part(path`api/services/${id}`, { include_federated: true }, signal), readChanges({ id, limit: HISTORY_MAX }, signal), may("administer") && recent("api/tokens"),
    ]);
    const readAt = now();
    learn([service], signal);
    return { service, changes, tokens, readAt, source: service.id && (ofLock(service) ?? (await readSource(service, signal))) };
  },

  // Another node has the results, and the view does not wait for one that is away.
  async explain({ state, data: { service } }) {
    if (state.isAsking || !service.id || service.origin) return;
    state.isAsking = true;
    const read = await readResults(service, state.answers, query()).finally(() => (state.isAsking = false));
    if (read.length) dispatchEvent(new Event("redraw"));
  },

  draw({ params, data: { service, changes, tokens, readAt, source }, state: view, redraw }) {
    const id = params.get("id");
    if (service.status === 404) return [h("div.head", h("h1", id), h("p", `${id} is not registered${isCurrent() ? "" : ", as far as this node knows"}. `, gone(changes))), history(changes, tokens)];
    if (service instanceof Problem) return [h("h1", id), shown(service)];
    return [
      h("div.head", h("span.over.soft", link(to("service", { name: service.name }), service.name), " at ", hostLink(service.url)), h("h1", id), state(service.status), service.suspect && state("suspect"),
        h("span.tools.push", orders([service])), h("p", summary(service))),
      copyOf(service) && ["blind", "stopped"].includes(source?.condition) && h("p.notice", h("b", "This status may be old."), ` The source ${CONDITIONS[source.condition][1]}.`),
      h("div.cols",
        h("div.stack", !service.origin && [why(service), checkTable(service, view.answers, params)], tools(service, view, redraw), !service.origin && history(changes, tokens)),
        h("div.stack", origin(copyOf(service), source), !service.origin && lease(service, readAt), registration(service, params.has("raw")))),
    ];
  },
};

function summary(service) {
  const { origin, heartbeat, stale, status, status_since: since, status_since_or_earlier: earlier } = service;
  if (origin) return `This is a copy from the cluster ${origin}, ${duration(ago(heartbeat))} old${stale ? ", because that cluster is silent" : ""}. Only that cluster can change the instance.`;
  const why = reason(service);
  return [STATES[status] ?? capital(status), since && [" since ", moment(since), earlier && " or earlier", `, for ${duration(ago(since))}`], why && [", because ", h("b", why)], ".",
    phaseOf(service) === "starting" && " It is starting, so it needs no attention yet."];
}

/** When and why the instance went, while the history has that. */
function gone({ changes, known_since }) {
  const last = changes?.[0];
  if (!last) return known_since && ["The history of this node begins at ", moment(known_since), "."];
  if (!isRemoval(last)) return null;
  const before = last.update_type === "deregistered" && !isCrash(last) && pastCause(last.service);
  return ["Gone since ", moment(last.timestamp), `, for ${duration(ago(last.timestamp))}, because `, h("b", last.why), ".", before && ` Its last status was ${last.service.status}: ${before}.`];
}

function why(service) {
  const decisive = decides(service);
  const { suspect, health, heartbeat, machine, removed_at, lease, operator = {} } = service;
  const orders = ["maintenance", "drain"].filter((kind) => operator[kind]);
  const items = [
    ["Lease", removed_at ? `expired; the registry removes the instance in ${duration(-ago(removed_at))}` : !lease.expires_in_ms ? "expired" : "valid",
      suspect ? "Protection keeps the instance registered." : hasLapsed(service) && ["Last renewal: ", moment(heartbeat)], !hasLapsed(service) && !suspect],
    ["Operators", orders.length ? orders.map((kind) => [order("ordered", kind, operator[kind], machine), h("small", "since ", moment(operator[kind].since))]) : "no maintenance, no drain", null, !orders.length],
    ["Instance", !reported(service) ? "reports nothing" : copyOf(service) ? report(service) : `reports ${reported(service)}`, null, ["active", null].includes(reported(service))],
    ["Checks", ...verdict(service), health && health.verdict === "healthy"],
  ];
  return section("Why this status", decisive ? "The marked item decides" : "No item lowers it", h("ol.why", { role: "list", "aria-label": "Why this status" }, items.map(([source, text, more, isFine]) =>
    h(source === decisive ? `li.${service.status}` : "li", { key: source, "aria-current": source === decisive && "true" }, h("span", source), h("span", text, more && h("small", more)),
      source === decisive ? state(service.status, "decides") : isFine !== undefined && state(isFine ? "active" : "suspect", isFine ? "OK" : "not OK")))));
}

/** The source of a copy, or of a lock. */
const origin = (copy, source) => (copy || source) && section("Source", more(to("sources"), "All sources"), facts([
  ["Name", copy?.source ?? source.name], ["State", shown(source, sourceState)], ["Last read", source?.readAt && [moment(source.readAt), !source.lock && " or later"]], ["Command on", source?.host], ["Machine", copy?.machine],
  ["Pod", copy?.pod], ["Starting", Date.parse(copy?.starting) > 0 && ["since ", moment(copy.starting), ", so it raises no alert yet"]],
]));

/** What happened, and the reason. */
function sentences(change) {
  const { update_type, previous_status, service: { status }, why } = change;
  if (isCrash(change)) return ["Crashed", change.service.crash];
  if (hasNewStatus(change)) return [`The status changed from ${previous_status} to ${status}`, `because ${why}`];
  if (update_type === "updated") return [capital(why || "updated, without a visible change")];
  if (update_type !== "status_changed") return [`${capital(update_type)}${update_type === "registered" && why ? ` with the status ${status}` : ""}`, update_type !== "deregistered" && why];
  return [`It is ${happened(change)}`, `because ${why}`];
}

const history = (changes, tokens) => section("History", null, shown(changes, ({ changes }) => changes.length ? h("ol.log", changes.map((change) => {
  const { principal, revision, timestamp } = change;
  const purpose = tokens?.tokens?.find(({ id }) => principal === `token:${id}`)?.description;
  const [what, why] = sentences(change);
  return h("li", { key: revision }, moment(timestamp), h("span", what,
    why && h("small", why), principal && h("small", `by ${principal}${purpose ? `, ${quoted(purpose)}` : ""}`)));
})) : h("p.none", "The node knows no change of it.")));

/** What renews the lease. Nothing if the cluster does that by itself. */
function renewal(service) {
  const { renewed_by, health_check, checks = [] } = service;
  if (copyOf(service)) return [h("code", "rollcall sync"), " renews it while the source has the instance."];
  if (health_check?.renews) return "The nodes renew it whenever “health_check” passes, so it needs no heartbeats.";
  if (checks.some(({ ttl_ms, machine }) => ttl_ms <= service.lease.ttl_ms && !machine)) return "The reports for its TTL checks renew it.";
  return ["checks", "nothing"].includes(renewed_by) ? null : "Heartbeats renew it, and so does a new registration.";
}

function lease(service, readAt) {
  const { lease: { id, ttl_ms, expires_in_ms }, reap_after_ms } = service;
  const renews = renewal(service);
  const left = Math.max(0, expires_in_ms - (now() - readAt));
  const effect = reap_after_ms ? `The instance is then offline, and the registry removes it ${period(reap_after_ms)} later.` : "The registry then removes the instance.";
  const meter = { role: "meter", "aria-label": "Lease", "aria-valuemin": 0, "aria-valuemax": Math.ceil(ttl_ms / 1000), "aria-valuenow": Math.floor(left / 1000) };
  return section("Lease", `number ${number(id)}`, h("div.lease.note", h("span", h("b", duration(left)), " ", h("span.soft", `left of ${period(ttl_ms)}`)), bar(left / ttl_ms, meter),
    h("span.soft", !renews ? `The cluster renews it, so it needs no heartbeats. ${service.renewed_by === "checks" ? "Its checks decide whether the instance stays" : "The instance stays until it is deregistered"}.`
      : [renews, " ", !isCurrent() ? "This node cannot know of the latest renewals." : left ? `Without a renewal it expires ${left < DAY_MS ? `at ${clock(new Date(now() + left))}` : `in ${duration(left)}`}. ${effect}` : "It has expired."])));
}
