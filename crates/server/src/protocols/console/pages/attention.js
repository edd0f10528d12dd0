// The things that need an operator, worst first. Each has a level, which is a status.

import { BAD, CONDITIONS, DAY_MS, LAG_MAX, LOCKS, Problem, STATUSES, ago, capital, clip, connection, count, downCause, downElsewhere, duration, isCurrent, list, may, mayOperateCluster, nodeName, now, number, order, quoted, rarely, readSources, reason, recent, scopeOf, staleMs, to, toScope, unwellElsewhere, warning, when } from "./common.js";

const MAINTENANCE_MS_MAX = 7 * DAY_MS;
const QUOTA_SHARE_MAX = 0.9;
/** Nodes shows the other warnings too, which a cluster can have for ever. */
const URGENT = ["disk_hangs", "audit_hangs", "state_differs", "disk_space", "clock_offset", "tls_expiry", "tls_files", "peer_tls_expiry", "peer_tls_files"];

/** What changes rarely, if the user may read it. */
export async function readOthers() {
  const paths = ["orders", ...(may("operate") ? ["protection", "alerts", "quota"] : []), ...(mayOperateCluster() ? ["federation"] : [])];
  const asked = [...paths.map((path) => [path, recent(`api/${path}`)]), ["sync", rarely("sources", () => readSources(100))]];
  return Object.fromEntries(await Promise.all(asked.map(async ([name, answer]) => [name, await answer])));
}

/** `groups` are the other services with problems, and `worst` has the worst instance of each. `hidden` has an order for each service's name. `paused` are
 * the other services whose instances are all out of service. */
export function attention({ down, hidden, paused, groups, unread, others, elsewhere }, worst) {
  const sources = ofSources(others);
  // The service of the locks would say the same again.
  const services = groups.filter(({ name }) => name !== LOCKS || !sources.length);
  const items = [...sources, ...services.map((group) => ofService(group, worst.get(group.name)?.instance)), ...ofNodes(connection.status), ...ofOrders(others), ...ofTenant(others), ...ofClusters(others), ...ofUnread(others, unread),
    ...unwellElsewhere(elsewhere)];
  // Suspects come before maintenance.
  const rank = ({ level }) => (level === "suspect" ? 2.5 : STATUSES.indexOf(level));
  return [...ofDown(down), ...downElsewhere(elsewhere), ...Array.from(hidden, ofHidden), ...paused.map(ofPaused), ...items.sort((a, b) => rank(a) - rank(b))];
}

const ofDown = (answer) => answer.services?.map((down) => ({ level: "error", down, name: down.name, href: to("service", { name: down.name }), what: `down since ${when(down.since)}`, why: downCause(down), since: down.since }))
  ?? [{ level: "degraded", href: to("services"), name: "Services that are down", what: "cannot be read", why: capital(answer.message) }];

const ofHidden = ([name, filter]) => ({
  level: "maintenance", name, href: to("service", { name }), what: "has no instance in service", why: capital(order("ordered", "maintenance", { filter, reason: filter.reason })), since: filter.since,
});

const ofPaused = ({ name, statuses }) => ({
  level: "maintenance", name, statuses, href: to("service", { name }), what: "has no instance in service", why: "Its instances are drained or in maintenance",
});

function ofService({ name, instances, statuses, faults = {}, suspects }, instance) {
  const level = BAD.find((status) => faults[status]) ?? "suspect";
  const affected = faults[level] ?? suspects;
  const why = instance && (affected > 1 && instance.removed_at ? `their leases expired; removal in ${duration(-ago(instance.removed_at))}` : reason(instance));
  return {
    level, name, statuses, href: to("service", { name }), what: `${number(affected)} of ${number(instances)} ${level === "error" ? "in error" : level}`,
    why: why && capital(why), since: instance?.status_since,
  };
}

const ofSources = ({ sync }) => (sync.sources ?? []).filter(({ condition }) => condition !== "ok").map(({ name, condition, notes, since }) => ({
  level: CONDITIONS[condition][0], kind: condition, href: to("sources"), name: `Source ${name}`, what: `is ${condition}`, why: clip(notes[0] ?? "Its log says why"), since,
}));

/** A refusal does not say that all is well. A node that is not current has its own item. */
const ofUnread = ({ sync, orders }, services) => [["Sources", "sources", sync], ["Services", "services", services], ["Orders", "services", orders.status !== 403 && orders]]
  .filter(([, , answer]) => answer instanceof Problem && isCurrent())
  .map(([name, view, { message }]) => ({ level: "degraded", href: to(view), name, what: "cannot be read", why: capital(message) }));

function ofNodes({ members, node_id, leader_id, autopilot }) {
  const silent = members.filter(({ reachable }) => !reachable).map(({ node_id }) => node_id);
  const items = members.flatMap(({ node_id: node, lag_entries, warnings = [], reachable }) => {
    const at = { level: "degraded", href: to("nodes", { node }) };
    const urgent = warnings.filter(({ name }) => URGENT.includes(name)).map(({ name: kind, detail }) => ({ ...at, kind, name: warning(kind, node), what: "reports a warning", why: capital(detail) }));
    return reachable && lag_entries > LAG_MAX ? [{ ...at, name: `Node ${nodeName(node)}`, what: `${count(lag_entries, "log entry", "log entries")} behind`, why: "It is catching up" }, ...urgent] : urgent;
  });
  if (silent.length) {
    const [name, verb] = silent.length > 1 ? ["Nodes", "do"] : ["Node", "does"];
    const why = leader_id === null ? `The network of node ${nodeName(node_id)} may be cut off` : "It has ended, or its network is cut off";
    const since = autopilot?.findings.find(({ node_id }) => node_id === silent[0])?.silent_ms ?? staleMs();
    items.push({ level: "error", href: to("nodes", { node: silent[0] }), name: `${name} ${list(silent.map(nodeName))}`, what: `${verb} not answer node ${nodeName(node_id)}`, why, since: since && new Date(now() - since).toISOString() });
  } else if (!isCurrent()) items.push({ level: "error", href: to("nodes", { node: node_id }), name: `Node ${nodeName(node_id)}`, what: "is not current", why: "This page may miss other problems" });
  return items;
}

/** An order with a filter is one item, however many instances it covers. */
const ofOrders = ({ orders: { orders = [], filters = [] } }) => [
  ...filters.flatMap((order) => ofOldOrder(order, "maintenance", capital(scopeOf(order)), toScope(order))),
  ...orders.flatMap(({ service_id: id, operator: { maintenance, drain } }) => (maintenance?.filter ? [] : ofOldOrder(maintenance ?? drain, maintenance ? "maintenance" : "drain", id))),
];

const ofOldOrder = ({ since, reason }, kind, name, href) => (ago(since) > (kind === "drain" ? DAY_MS : MAINTENANCE_MS_MAX)
  ? [{ level: "maintenance", href: href ?? to("instance", { id: name }), name, what: `in ${kind} for ${duration(ago(since))}`, why: reason && quoted(reason), since }] : []);

function ofTenant({ protection, alerts, quota }) {
  const items = [];
  if (protection?.in_force) {
    const what = `keeps ${count(protection.suspects, "suspect")} registered`;
    items.push({ level: "suspect", href: to("alerts"), name: "Protection", what, why: "Too many instances fell silent at once", since: protection.since });
  }
  for (const { name, last_error, last_success_at = "" } of alerts?.targets ?? []) {
    if (last_error?.at > last_success_at) items.push({ level: "error", href: to("alerts"), name: `Alert target ${name}`, what: "gets no alerts", why: capital(last_error.detail), since: last_error.at });
  }
  for (const [name, limit] of Object.entries(quota?.limits ?? {})) {
    const used = quota.used[name];
    if (used >= limit * QUOTA_SHARE_MAX) items.push({ level: used < limit ? "degraded" : "error", href: to("access"), name: `Quota of ${name}`, what: `${number(used)} of ${number(limit)} used` });
  }
  return items;
}

const ofClusters = ({ federation }) => (federation?.peers ?? []).filter(({ receiving, paused }) => receiving?.stale && !paused).map(({ name, receiving }) => ({
  level: "degraded", href: to("clusters"), name: `Cluster ${name}`, what: "is silent", why: `Its instances are removed in ${duration(receiving.expires_in_ms)}`, since: receiving.heard_at,
}));
