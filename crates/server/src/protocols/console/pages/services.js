// All services, those that are down first. The node groups, counts and sorts the others.

import {
  Problem, STATUSES, age, brief, briefState, capital, count, counts, dismissal, downCause, filters, first, h, here, hostLink, link, many, noMatch, none, number,
  readDown, readGroups, reason, rest, rowsOf, section, shown, state, strip, table, to, toolbar, when,
} from "./common.js";
import { loadMatches, matches, taskField, taskOf } from "./search.js";

const PARTS_MAX = 3;
const SORTS = { Service: "name", Instances: "size", Status: "worst", Changed: "changed" };

export default {
  state: () => ({ hosted: {} }),
  every: 30_000,
  watch: filters,
  counted: ({ isFiltered, down, total_count }) => (down && !isFiltered ? { down, services: total_count } : {}),

  async load({ params, state, signal }) {
    if (taskOf(params)) return loadMatches(params, state.limit, signal);
    const search = filters(params);
    search.set("sort", params.get("sort") ?? "worst");
    search.set("limit", state.limit);
    const [found, down, hosted] = await Promise.all([
      many("api/groups", search, "groups", (group) => group, signal), matchingDown(params, signal), params.get("host") && readHosted(params, state.limit, signal),
    ]);
    if (found instanceof Problem) return found;
    const dead = new Map(down.services?.map((each) => [each.name, each]));
    const present = await readGroups(dead.keys(), filters(params), signal);
    const groups = [...Array.from(dead, ([name, down]) => ({ ...present.get(name), name, down })).slice(0, state.limit), ...found.groups.filter(({ name }) => !dead.has(name))];
    return { ...found, groups, down, hosted, total_count: found.total_count + dead.size - present.size, isFiltered: filters(params).size > 0 };
  },

  draw: ({ params, data, state: view, redraw, reload }) => [
    h("div.head", h("h1", "Services"),
      data.instances && h("span.soft", `${count(data.total_count, "service")}, ${count(Object.values(data.instances).reduce((sum, each) => sum + each), "instance")}`),
      h("div.tools.push", taskField(params))),
    h("div.stack.close", toolbar(params, view, redraw, data.groups && data.services), data.search ? matches(data, view, reload) : shown(data, ({ groups, total_count, down }) => [
      down instanceof Problem && [h("p", "It is unknown which services are down."), shown(down)],
      groups.length ? table("Services.long", "Service|Instances.num.wide|One mark per instance, up to 40.wide.broad|Status.broad|Versions.wide.soft.short|Zones.wide.soft.short|Changed.num.soft", rowsOf(view, "Services", groups, versionOf, row), heads(params))
        : [...filters(params)].length ? noMatch(params, "services") : first(),
      rest(groups.length, total_count, "service", view, reload),
    ])),
    data.hosted && section(`Instances on ${params.get("host")}`, null, shown(data.hosted, ({ services, total_count }) => services.length ? [
      table("Instances.long", "Service.row|Address|Instance.wide|Status.state|Reason.soft.wide.widest", rowsOf(view.hosted, "Instances", services, ({ id, revision }) => [id, revision], hostedRow)),
      rest(services.length, total_count, "instance", view, reload),
    ] : none("There is none."))),
  ],
};

/** An instance that expired was last active, but people look for its service under `error` and `offline`. */
function matchingDown(params, signal) {
  const search = filters(params);
  const isWanted = !search.has("status") || /error|offline/.test(search.getAll("status"));
  search.delete("status");
  return isWanted ? readDown(search, signal) : { services: [] };
}

function readHosted(params, limit, signal) {
  const search = filters(params);
  if (!search.has("status")) search.set("status", STATUSES);
  return many("api/services", [...search, ["sort", "worst"], ["limit", limit]], "services", brief, signal);
}

function hostedRow(service) {
  const { id, name, url } = service;
  return [id, link(to("service", { name }), name), hostLink(url), link(to("instance", { id }), id), briefState(service), capital(reason(service))];
}

/** The heads that change the order. */
const heads = (params) => Object.fromEntries(Object.entries(SORTS).map(([title, sort]) => {
  const order = (params.get("sort") ?? "worst") === sort && (sort === "name" ? "ascending" : "descending");
  return [title, { order, text: link(here({ sort: sort === "worst" ? null : sort }), [title, sort === "worst" && order && h("span.wide", ", worst first")]) }];
}));

/** "2.5.0, 2.4.1 and 3 more". */
function names(parts) {
  const named = parts.flatMap(({ name }) => name ?? []);
  const more = named.length - PARTS_MAX;
  return `${named.slice(0, PARTS_MAX).join(", ")}${more > 0 ? ` and ${number(more)} more` : ""}`;
}

const versionOf = ({ name, changed_revision, statuses = {}, down }) => [name, `${down?.revision} ${changed_revision} ${Object.values(statuses)}`];

const row = (group) => (group.down ? downRow(group) : groupRow(group));

const downRow = ({ name, down, instances = 0, versions = [], zones = [] }) => [
  name, link(to("service", { name }), name), number(instances), h("span.cause", downCause(down)),
  h("span.beside", h("span", state("error", `down since ${when(down.since)}`), h("small.narrow", downCause(down))), dismissal(down)), names(versions), names(zones), age(down.since),
];

const groupRow = ({ name, instances, statuses, suspects, versions, zones, changed_at }) => [
  name, link(to("service", { name }), name), number(instances), strip(statuses), [counts(statuses), suspects > 0 && state("suspect", `${number(suspects)} suspect`)],
  names(versions), names(zones), age(changed_at),
];
