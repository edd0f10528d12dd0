// One instance: its status and why it has it, its lease, checks, history and registration.

import {
  Problem, ago, bar, because, capital, clock, decides, duration, h, happened, learn, link, may, moment, now, number, part, path, quoted,
  readChanges, reason, recent, reported, section, shown, state, to,
} from "./common.js";
import { probes, verdict } from "./checks.js";
import { orders } from "./orders.js";
import { registration } from "./registration.js";

const HISTORY_MAX = 20;
const STATES = { error: "In error", maintenance: "In maintenance" };

export default {
  // Heartbeats cause no events.
  every: 2000,
  watch: (params) => new URLSearchParams({ q: params.get("id") ?? "" }),

  async load({ params, signal }) {
    const id = params.get("id") ?? "";
    const at = path`api/services/${id}`;
    const [service, checks, changes, tokens] = await Promise.all([
      part(at, { include_federated: true }, signal), part(`${at}/checks`, {}, signal), readChanges({ id, limit: HISTORY_MAX }, signal), may("administer") && recent("api/tokens"),
    ]);
    learn([service], signal);
    return { service, checks, changes, tokens, readAt: now() };
  },

  draw({ params, data: { service, checks, changes, tokens, readAt } }) {
    const id = params.get("id");
    if (service.status === 404) return [h("div.head", h("h1", id), h("p", `${id} is not registered.`)), history(changes, tokens)];
    if (service instanceof Problem) return [h("h1", id), shown(service)];
    return [
      h("div.head", h("span.over.soft", link(to("service", { name: service.name }), service.name)), h("h1", id), state(service.status), service.suspect && state("suspect"),
        h("span.tools.push", orders([service])), h("p", summary(service))),
      h("div.cols",
        h("div.stack", !service.origin && [why(service, checks), probes(service, checks), history(changes, tokens)]),
        h("div.stack", !service.origin && lease(service, readAt), registration(service, params.has("raw")))),
    ];
  },
};

function summary(service) {
  const { origin, heartbeat, stale, status, status_since: since, status_since_or_earlier: earlier } = service;
  if (origin) return `This is a copy from the cluster ${origin}, ${duration(ago(heartbeat))} old${stale ? ", because that cluster is silent" : ""}. Only that cluster can change the instance.`;
  const why = reason(service);
  return [STATES[status] ?? capital(status), since && [" since ", moment(since), earlier && " or earlier", `, for ${duration(ago(since))}`], why && [", because ", h("b", why)], "."];
}

function why(service, checks) {
  const decisive = decides(service);
  const { suspect, health, removed_at, lease, operator: { maintenance, drain } = {} } = service;
  const order = (name, order) => order && [`ordered ${name} since `, moment(order.since), order.reason && `: ${quoted(order.reason)}`];
  const items = [
    ["Lease", removed_at ? `expired; the registry removes the instance in ${duration(-ago(removed_at))}` : !lease.expires_in_ms ? "expired" : "valid",
      suspect && "Protection keeps the instance registered.", !removed_at && !suspect],
    ["Operators", maintenance || drain ? [order("maintenance", maintenance), maintenance && drain && ", and ", order("a drain", drain)] : "no maintenance, no drain", null, !maintenance && !drain],
    ["Instance", reported(service) ? `reports ${reported(service)}` : "reports nothing", null, ["active", null].includes(reported(service))],
    ["Checks", ...verdict(service, checks), !health || health.verdict === "healthy"],
  ];
  return section("Why this status", decisive ? "The marked item decides" : "Each item is OK", h("ol.why", { role: "list", "aria-label": "Why this status" }, items.map(([source, text, more, isFine]) =>
    h(source === decisive ? `li.${service.status}` : "li", { key: source, "aria-current": source === decisive && "true" }, h("span", source), h("span", text, more && h("small", more)),
      source === decisive ? state(service.status, "decides") : state(isFine ? "active" : "suspect", isFine ? "OK" : "not OK")))));
}

const history = (changes, tokens) => section("History", null, shown(changes, ({ changes }) => changes.length ? h("ol.log", changes.map((change) => {
  const { principal, update_type, revision, timestamp, changed } = change;
  const purpose = tokens?.tokens?.find(({ id }) => principal === `token:${id}`)?.description;
  const isNew = update_type === "updated" && changed;
  const why = !isNew && because(change);
  return h("li", { key: revision }, moment(timestamp), h("span", isNew ? `Registration changed: ${changed}` : update_type === "status_changed" ? happened(change) : capital(update_type),
    why && h("small", why), principal && h("small", `by ${principal}${purpose ? `, ${quoted(purpose)}` : ""}`)));
})) : h("p.none", "The node knows no change of it.")));

function lease({ lease: { id, ttl_ms, expires_in_ms }, reap_after_ms }, readAt) {
  const left = Math.max(0, expires_in_ms - (now() - readAt));
  const effect = reap_after_ms ? `The instance is then offline, and the registry removes it ${duration(reap_after_ms)} later.` : "The registry then removes the instance.";
  const meter = { role: "meter", "aria-label": "Lease", "aria-valuemin": 0, "aria-valuemax": Math.ceil(ttl_ms / 1000), "aria-valuenow": Math.floor(left / 1000) };
  return section("Lease", `number ${number(id)}`, h("div.lease.note", h("span", h("b", duration(left)), " ", h("span.soft", `left of ${duration(ttl_ms)}`)), bar(left / ttl_ms, meter),
    h("span.soft", left ? `Heartbeats are due every ${duration(ttl_ms / 3)}. Without one, it expires at ${clock(new Date(now() + left))}. ${effect}` : "It has expired.")));
}
