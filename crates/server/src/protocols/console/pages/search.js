// Services with a task: the instances that fit it, the best first.

import { address, count, filters, go, h, here, link, many, none, rest, rowsOf, state, table, to } from "./common.js";

export const taskOf = (params) => params.get("task")?.trim() ?? "";

/** Each search may cost a request to a model, so a task applies once it is complete. */
export function taskField(params) {
  const change = ({ target }) => go(here({ task: target.value.trim() }), { replace: true });
  return h("input", { key: "task", type: "search", "aria-label": "Search by task", placeholder: "Task, such as refund an invoice", value: taskOf(params),
    onchange: change, oninput: (event) => void (event.target.value || change(event)) });
}

export function loadMatches(params, limit, signal) {
  const keep = ({ id, name, url, status, score, weak, matched_skills, metadata: { description } }) =>
    ({ id, name, url, status, score, weak, matched_skills, description: typeof description === "string" ? description.replace(/^(.{120}).+/su, "$1…") : "" });
  return many("api/services", [...filters(params), ["task", taskOf(params)], ["limit", limit]], "services", keep, signal);
}

export const matches = ({ services, total_count, search }, view, reload) => [
  h("p.soft", { key: "method" }, `${count(total_count, "instance")}, searched by ${search.by}${search.detail ? `: ${search.detail}` : ""}.`),
  services.length ? table("Matches.long", "Instance|Score|Matched skills.broad.short|Service.wide.short|Status.wide|Description.wide.broad.soft", rowsOf(view, "Matches", services, versionOf, row))
    : none("No instance fits this task. Try other words, or fewer filters."),
  rest(services.length, total_count, "instance", view, reload),
];

const versionOf = (match) => [match.id, JSON.stringify(match)];

const row = ({ id, name, url, status, score, weak, matched_skills, description }) =>
  [id, [link(to("instance", { id }), `${name} at ${address(url)}`), h("small", id)], [score, weak && h("span.soft", " weak")], matched_skills.join(", "), link(to("service", { name }), name), state(status), description];
