// One service: whether a version or a zone is bad, and all its instances.

import {
  Problem, STATUSES, address, age, bar, brief, briefState, button, capital, count, counts, dismissal, downCause, duration, filters, h, here, learn, link, log,
  many, may, mayDeregister, moment, more, noMatch, none, now, number, oneValue, part, readChanges, readDown, reason, rest, rowsOf, section, shown, state, strip,
  table, to,
} from "./common.js";
import { orders } from "./orders.js";

const CHANGES_MAX = 4;
const HISTORY_MAX = 20;
const PARTS_MAX = 6;
const PART_MARKS_MAX = 15;

export default {
  state: () => ({ selected: new Set(), known: null, asked: "" }),
  every: 5000,
  watch: (params) => new URLSearchParams({ name: oneValue(params.get("name") ?? "") }),

  async load({ params, state, signal }) {
    const name = oneValue(params.get("name") ?? "");
    const search = filters(params);
    if (!search.has("status")) search.set("status", STATUSES);
    for (const [key, value] of Object.entries({ name, sort: "worst", limit: state.limit, include_federated: true })) search.set(key, value);
    const [groups, found, changes, down] = await Promise.all([
      part("api/groups", { name, limit: 1 }, signal), many("api/services", search, "services", short, signal), readChanges({ name, limit: HISTORY_MAX }, signal), readDown({ name }, signal),
    ]);
    if (found instanceof Problem) return { groups, found, changes, down };
    const { services } = found;
    // An operator who reads or selects rows does not want others to appear between them.
    if (state.asked !== String(search)) Object.assign(state, { asked: String(search), known: new Set(services.map(({ id }) => id)) });
    state.selected = new Set(services.flatMap(({ id }) => (state.selected.has(id) ? id : [])));
    learn(services, signal);
    return { groups, found: { total: found.total_count, services }, changes, down, readAt: now() };
  },

  draw(context) {
    const { params, data: { groups, found, changes, down } } = context;
    const name = params.get("name");
    const group = groups.groups?.[0];
    const isForeign = !group && found.total > 0;
    const outage = down.services?.[0];
    const summary = outage ? ["Down since ", moment(outage.since), ", for ", age(outage.since), ". ", h("b", downCause(outage)), "."]
      : group ? diagnosis(group, found.services) : isForeign && "Only other clusters have instances.";
    const head = [
      h("div.head", h("h1", name), outage && state("error", "down"), group && counts(group.statuses), outage && h("span.push", dismissal(outage)), summary && h("p", summary)),
      down instanceof Problem && shown(down),
    ];
    if (!group && !isForeign) {
      return [head, shown(groups, () => h("p.soft.cause", `No instance of ${name} is registered. `, link(to("services"), "All services"))),
        section("History", more(to("changes", { name }), "All changes"), shown(changes, ({ changes }) => (changes.length ? log(changes) : none("The node knows no change of it."))))];
    }
    return [
      head,
      group && h("div.three", parts("Versions", "version", group.versions), parts("Zones", "zone", group.zones),
        section("Changes", more(to("changes", { name }), "All"), shown(changes, ({ changes }) => log(changes.slice(0, CHANGES_MAX))))),
      section("Instances", [found.services && h("span.soft", `${number(found.total)}, worst first`),
        [...filters(params)].map(([name, value]) => link(here({ [name]: null }), `${capital(name)} ${value}: show all`, name))], shown(found, (found) => instances(context, found))),
    ];
  },
};

function instances({ params, state: view, data, redraw, reload }, { total, services }) {
  const rows = services.filter(({ id }) => view.known.has(id));
  const news = services.length - rows.length;
  const selected = rows.filter(({ id }) => view.selected.has(id));
  const names = [params.get("name")];
  const mayAct = may("operate", names) || mayDeregister(names);
  const pick = (label, chosen, more) => chosen.length > 0 && h("label", h("input", { type: "checkbox", "aria-label": label, checked: chosen.every(({ id }) => view.selected.has(id)), ...more, onchange: ({ target }) => {
    for (const { id } of chosen) view.selected[target.checked ? "add" : "delete"](id);
    redraw();
  } }));
  // Only the other clusters can change theirs.
  const own = rows.filter(({ origin }) => !origin);
  const row = (service) => {
    const { id, origin, url, suspect, version, zone, weight, lease, status_since = "", registered_at } = service;
    const left = Math.max(0, lease.expires_in_ms - (now() - data.readAt));
    return [id, mayAct && !origin && pick(`Select ${id}`, [service]), [link(to("instance", { id }), address(url)), h("small", id), origin && h("small", `Cluster ${origin}`)],
      [briefState(service), suspect && state("suspect")], capital(reason(service)), version, zone, number(weight),
      !origin && bar(left / lease.ttl_ms), !origin && duration(left), age(status_since > registered_at ? status_since : registered_at)];
  };
  return [
    selected.length > 0 && h("div.tools.note", { role: "group", "aria-label": "Selected instances" }, h("span", `${number(selected.length)} selected`), orders(selected),
      h("button.plain", { onclick: () => (view.selected.clear(), redraw()) }, "Clear selection")),
    news > 0 && h("p.note", button(count(news, "new instance"), () => ((view.known = new Set(services.map(({ id }) => id))), redraw()))),
    rows.length > 0 && table("Instances.long", ".pick|Instance.row|Status.state|Reason.soft.reason|Version.wide.short|Zone.wide.short|Weight.num.wide|Lease.wide.bars|Time left.num.wide|Changed.num.wide.soft", rowsOf(view, "Instances", rows, ({ id, revision }) => [id, revision], row), {
      "": { text: mayAct && pick("Select all shown instances", own, { indeterminate: selected.length > 0 && selected.length < own.length }) },
      Status: { order: "descending" },
    }),
    services.length === 0 && noMatch(params, "instances"),
    rest(services.length, total, "instance", view, reload),
  ];
}

const short = (service) => ({ ...brief(service), zone: service.locality?.zone });

/** Versions or zones, with their share of new work. */
function parts(title, filter, all) {
  const total = all.reduce((sum, { weight }) => sum + weight, 0);
  return section(title, "instances, share of new work", table(title, "||.num|.bars|.num", all.slice(0, PARTS_MAX).map(({ name, instances, statuses, weight }) => {
    const share = total ? weight / total : 0;
    return [name ?? "", name ? link(here({ [filter]: filter === "version" ? name : oneValue(name) }), name) : "none", strip(statuses, PART_MARKS_MAX), number(instances), bar(share), `${Math.round(share * 100)} %`];
  })), all.length > PARTS_MAX && h("p.soft.note", `and ${number(all.length - PARTS_MAX)} more`));
}

const troubled = ({ statuses }) => statuses.error + statuses.degraded + statuses.offline;

/** Whether a version or a zone is bad as a whole. */
function diagnosis({ versions, zones, instances, statuses }, services = []) {
  const all = troubled({ statuses });
  const { maintenance } = statuses;
  if (maintenance === instances) return "All instances are in maintenance, so the service gets no work.";
  const changing = services.filter(({ phase, origin }) => phase && !origin).length;
  if (all && changing >= all) return `${count(changing, "instance is", "instances are")} starting or stopping. None has a problem.`;
  if (!all) return maintenance ? `${count(maintenance, "instance is", "instances are")} in maintenance. All others work.` : "All instances work.";
  for (const [kind, parts] of [["version", versions], ["zone", zones]]) {
    const bad = parts.filter((part) => troubled(part));
    const good = parts.filter((part) => !troubled(part));
    const [{ name, instances, statuses }] = bad;
    if (!name || bad.length !== 1 || !good.length || troubled(bad[0]) < instances) continue;
    const [who, be] = instances === 1 ? ["The only instance", "is"] : [instances === 2 ? "Both instances" : `All ${number(instances)} instances`, "are"];
    const status = STATUSES.find((status) => statuses[status] === instances) ?? "bad";
    return `${who} of ${kind} ${name} ${be} ${status === "error" ? "in error" : status}. ${good.length === 1 && good[0].name ? `${capital(kind)} ${good[0].name} is` : `The other ${kind}s are`} healthy.`;
  }
  return `${number(all - changing)} of ${count(instances, "instance")} ${all - changing === 1 ? "has a problem" : "have problems"}.`;
}
