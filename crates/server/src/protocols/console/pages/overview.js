// The first view: what needs attention, and what there is.

import {
  BAD, STATUSES, TROUBLED_MAX, age, attention, brief, capital, clock, connection, count, countDownElsewhere, dismissal, duration, first, forget, h, health, hour, inTurn, learn,
  link, log, mark, more, nodeTitle, number, oneValue, orderList, part, path, quorum, readChanges, readDown, readGroups, readOthers, readTenantsTrouble, readTroubled,
  role, rowsOf, section, shown, staleMs, state, strip, table, to,
} from "./common.js";

const SERVICES_MAX = 24;
const CHANGES_MAX = 6;
const ITEMS_MAX = 100;
const PAGE_MAX = 1000;

export default {
  state: () => ({ worst: new Map(), parts: [], names: {} }),
  every: 10_000,
  watch: () => new URLSearchParams(),
  prepare: readOthers,
  counted: ({ down, all }) => ({ down, services: all }),
  explain,

  async load({ state, signal }) {
    const [down, services, troubled, suspects, changes, counted, elsewhere] = await Promise.all([
      readDown({}, signal), part("api/groups", { sort: "name", limit: SERVICES_MAX }, signal), readTroubled(signal),
      part("api/groups", { suspect: true, limit: TROUBLED_MAX }, signal), readChanges({ limit: CHANGES_MAX }, signal), part("api/changes/minutes", {}, signal),
      readTenantsTrouble(signal), readOthers(),
    ]);
    // Orders and alerts are read rarely, but have probably changed with these numbers.
    const sign = `${services.instances?.maintenance} ${down.services?.length}`;
    if (sign !== (state.sign ?? sign)) forget();
    state.sign = sign;
    const others = await readOthers();
    return { ...(await tally({ down, services, troubled, suspects, others }, signal)), down, services, changes, counted, others, elsewhere, unread: troubled.problem };
  },

  draw({ data, state }) {
    const { services, all, unlisted, changes, counted, others } = data;
    const items = attention(data, state.worst);
    const total = items.length + unlisted;
    const later = inTurn(state);
    return [
      h("div.head", h("h1", total ? `${count(total, "thing needs", "things need")} attention` : "Nothing needs attention"), h("p", summary(data))),
      h("div.cols",
        h("div.stack",
          later(() => items.length > 0 && section("Needs attention", null, table("Needs attention", "|.wide|.cause|.num.soft", rowsOf(state, "Needs attention", items.slice(0, ITEMS_MAX), versionOf, row)),
            items.length > ITEMS_MAX && h("p.soft.note", `and ${number(items.length - ITEMS_MAX)} more`),
            unlisted > 0 && h("p.note", link(to("services", { status: BAD }), count(unlisted, "more service"))))),
          all === 0 ? first() : shown(services, ({ instances }) => figures(instances)),
          later(() => all > 0 && section("Services", [
            h("span.soft", `${number(data.named.length)} of ${number(all)}, with the number of instances`), more(to("services"), "All services")],
            h("ul.names", rowsOf(state.names, "Services", data.named, ({ name, instances, level }) => [name, `${instances} ${level}`], service, 2))))),
        h("div.stack", later(() => [orderList(others.orders.filters), nodes(connection.status),
          section("Changes", more(to("changes"), "All changes"), counted.minutes?.length > 0 && minutes(counted.minutes), shown(changes, ({ changes }) => log(changes)))]))),
    ];
  },
};

/** Counts each service once: as down, as hidden by an order, or by its instances. One without an offered instance is never healthy. */
async function tally({ down, services, troubled, suspects, others }, signal) {
  const dead = new Set(down.services?.map(({ name }) => name));
  const ordered = new Map(others.orders.filters?.flatMap((order) => order.hidden_services.map((name) => [name, order])));
  const [present, inMaintenance] = await Promise.all([
    readGroups([...dead, ...ordered.keys()], [], signal), services.instances?.maintenance > 0 && part("api/groups", { status: "maintenance", limit: PAGE_MAX }, signal),
  ]);
  // The orders can be some seconds old.
  const serves = (group) => group?.statuses.active + group?.statuses.degraded > 0;
  const hidden = new Map([...ordered].filter(([name]) => !dead.has(name) && !serves(present.get(name))));
  const isOther = ({ name }) => !dead.has(name) && !hidden.has(name);
  const faulty = troubled.groups.filter(isOther);
  const groups = [...faulty, ...(suspects.groups ?? []).filter((group) => isOther(group) && !troubled.includes(group))];
  const isIdle = (group) => isOther(group) && !serves(group) && !troubled.includes(group);
  const starting = troubled.changing.filter(isIdle);
  const paused = (inMaintenance.groups ?? []).filter((group) => isIdle(group) && group.statuses.maintenance === group.instances);
  const unlisted = Math.max(0, troubled.total - faulty.length - [...present.values()].filter((group) => !isOther(group) && troubled.includes(group)).length);
  const levelOf = (group) => (troubled.includes(group) ? BAD.find((status) => group.statuses[status]) : serves(group) ? "active" : group.statuses.maintenance ? "maintenance" : "offline");
  const named = [
    ...Array.from(dead, (name) => ({ name, instances: present.get(name)?.instances ?? 0, level: "error" })),
    ...(services.groups ?? []).filter(({ name }) => !dead.has(name)).map((group) => ({ ...group, level: levelOf(group) })),
  ];
  const all = services.groups && services.total_count + [...dead, ...hidden.keys()].filter((name) => !present.has(name)).length;
  return { hidden, paused, groups, unlisted, all, named: named.slice(0, SERVICES_MAX), affected: dead.size + hidden.size + paused.length + starting.length + groups.length + unlisted };
}

function summary(data) {
  const others = countDownElsewhere(data.elsewhere);
  return [others > 0 && h("b", `${count(others, "service of another tenant is", "services of other tenants are")} down. `), ownSummary(data)];
}

function ownSummary({ all, affected, down, unread }) {
  const stale = staleMs();
  const nodes = quorum(connection.status);
  if (!down.services || unread) return `It is unknown how many services are healthy. ${nodes}`;
  if (!all) return `${all === 0 ? "No instance is registered. " : ""}${nodes}`;
  const healthy = `${number(Math.max(0, all - affected))} of ${count(all, "service")}`;
  if (stale !== null) return `${nodes} ${capital(duration(stale))} ago, ${healthy} ${all === 1 ? "was" : "were"} healthy.`;
  return [down.services.length > 0 && h("b", `${count(down.services.length, "service is", "services are")} down. `), `${healthy} ${all === 1 ? "is" : "are"} healthy. ${nodes}`];
}

const minutes = (counted) => [
  hour(counted), h("p.axis", h("span", clock(new Date(counted[0].start)).slice(0, 5)), h("span", "one mark per minute"), h("span", "now")),
];

/** Finds the worst instance of each service, which has the reason. Asks again only after a change. */
async function explain({ state: { worst }, data: { groups }, signal }) {
  for (const name of worst.keys()) if (!groups.some((group) => group.name === name)) worst.delete(name);
  const stateOf = ({ changed_revision, statuses, worstId }) => JSON.stringify([changed_revision, statuses, worstId]);
  const changed = groups.filter((group) => worst.get(group.name)?.state !== stateOf(group));
  await Promise.all(changed.map(async (group) => {
    const { name, worstId } = group;
    const found = worstId ? await part(path`api/services/${worstId}`, {}, signal)
      : (await part("api/services", { name: oneValue(name), status: STATUSES, sort: "worst", limit: 1 }, signal)).services?.[0];
    worst.set(name, { state: stateOf(group), instance: found?.id && brief(found) });
  }));
  if (changed.length) dispatchEvent(new Event("redraw"));
  learn([...worst.values()].flatMap(({ instance }) => instance ?? []), signal);
}

const figures = (instances) => h("ul.figures", { "aria-label": "Instances by status" }, STATUSES.map((status) =>
  h("li", { key: status }, link(to("services", { status }), [h("b", number(instances[status])), " ", state(status)]))));

const versionOf = (item) => [`${item.href} ${item.name} ${item.kind}`, JSON.stringify(item)];

const row = ({ level, href, name, what, why, since, statuses, down }, key) =>
  [key, [mark(level), link(href, name), h("small", what)], statuses && strip(statuses), down ? h("span.beside", h("span", why), dismissal(down)) : why, age(since)];

const service = ({ name, instances, level }) => h("li", { key: name }, mark(level, level), link(to("service", { name }), name), h("small", number(instances)));

const nodes = (status) => section("Nodes", more(to("nodes"), "Membership"), table("Nodes", "||", status.members.map((member) => [
  member.node_id, [link(to("nodes", { node: member.node_id }), nodeTitle(member.node_id)), h("small", member.api_address)], role(member, status), state(...health(member, status))])));
