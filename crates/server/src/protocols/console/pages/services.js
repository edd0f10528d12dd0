// All services, the worst first. The node groups, counts and sorts them.

import {
  age, count, counts, filters, first, h, here, link, many, noMatch, number, rest, rowsOf, shown, state, strip, table, to, toolbar,
} from "./common.js";
import { loadMatches, matches, taskField, taskOf } from "./search.js";

const PARTS_MAX = 3;
const SORTS = { Service: "name", Instances: "size", Status: "worst", Changed: "changed" };

export default {
  every: 30_000,
  watch: filters,

  load({ params, state, signal }) {
    if (taskOf(params)) return loadMatches(params, state.limit, signal);
    const search = filters(params);
    search.set("sort", params.get("sort") ?? "worst");
    search.set("limit", state.limit);
    return many("api/groups", search, "groups", (group) => group, signal);
  },

  draw: ({ params, data, state: view, redraw, reload }) => [
    h("div.head", h("h1", "Services"),
      data.instances && h("span.soft", `${count(data.total_count, "service")}, ${count(Object.values(data.instances).reduce((sum, each) => sum + each), "instance")}`),
      h("div.tools.push", taskField(params))),
    h("div.stack.close", toolbar(params, view, redraw, data.groups && data.services), data.search ? matches(data, view, reload) : shown(data, ({ groups, total_count }) => [
      groups.length ? table("Services.long", "Service|Instances.num.wide|One mark per instance, up to 40.wide.broad|Status.broad|Versions.wide.soft.short|Zones.wide.soft.short|Changed.num.soft", rowsOf(view, "Services", groups, versionOf, row), heads(params))
        : [...filters(params)].length ? noMatch(params, "services") : first(),
      rest(groups.length, total_count, "service", view, reload),
    ])),
  ],
};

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

const versionOf = ({ name, changed_revision, statuses }) => [name, `${changed_revision} ${Object.values(statuses)}`];

const row = ({ name, instances, statuses, suspects, versions, zones, changed_at }) => [
  name, link(to("service", { name }), name), number(instances), strip(statuses), [counts(statuses), suspects > 0 && state("suspect", `${number(suspects)} suspect`)],
  names(versions), names(zones), age(changed_at),
];
