// The latest changes, live.

import {
  address, capital, clock, filters, full, go, h, happened, here, levelOf, link, longer, moment, noMatch, none, oneValue, readChanges, rowsOf, shown, state,
  table, to, toolbar, when,
} from "./common.js";

const ROWS_MAX = 500;
const TIMES = ["since", "until"];

function selected(params) {
  const found = filters(params);
  const name = params.get("name");
  if (name) found.set("name", oneValue(name));
  return found;
}

export default {
  state: () => ({ isPaused: false }),
  // The menu's counts can change without an event.
  every: 10_000,
  watch: selected,

  load({ params, state, signal }) {
    const found = selected(params);
    found.set("limit", state.limit);
    for (const name of TIMES) if (params.get(name)) found.set(name, params.get(name));
    return readChanges(found, signal);
  },

  draw({ params, data, state: view, redraw, reload }) {
    const name = params.get("name");
    const pause = () => ((view.isPaused = !view.isPaused), view.isPaused ? redraw() : reload());
    return [
      h("div.head", h("h1", "Changes"), h("span.soft", name && `of ${name}, `, view.isPaused ? "paused" : "newest first"), name && link(here({ name: null }), "All services"),
        h("button.push", { "aria-pressed": String(view.isPaused), onclick: pause }, "Pause")),
      h("div.stack.close", toolbar(params, view, redraw), h("div.tools.more.times", TIMES.map((name) => timeField(name, params))), shown(data, ({ changes, next_before_revision, known_since }) => [
        changes.length ? table("Changes.long", "Time.soft.time|Service.wide|Instance.row|Change.broad|Reason.wide.soft.widest|By.wide.soft.mono.short", rowsOf(view, "Changes", changes, ({ revision }) => [revision], row))
          : [...filters(params)].length || TIMES.some((name) => params.get(name)) ? noMatch(params, "changes") : none("Nothing has changed yet."),
        next_before_revision && h("p.tools", h("span.soft", `The last ${changes.length} changes`), longer(view, reload, ROWS_MAX)),
        !next_before_revision && known_since && !(Date.parse(params.get("since")) >= Date.parse(known_since)) && h("p.soft", `The history of this node begins on ${full(known_since)}.`),
      ])),
    ];
  },
};

/** The field has local time. The URL has UTC, so that a link means the same everywhere. */
function timeField(name, params) {
  const at = new Date(params.get(name) ?? NaN);
  const value = new Date(at - at.getTimezoneOffset() * 60_000).toJSON()?.slice(0, 16) ?? "";
  // A time that is half typed has no value, and must stay in the field.
  const onchange = ({ target }) => void (target.validity.valid && go(here({ [name]: new Date(target.value).toJSON() }), { replace: true }));
  return h("label", { key: name }, capital(name), h("input", { type: "datetime-local", min: "1971-01-01T00:00", max: "9998-12-31T23:59", value, onchange }));
}

function row(change) {
  const { service: { id, name, url }, revision, timestamp, principal, why } = change;
  return [revision, [moment(timestamp), when(timestamp) !== clock(timestamp) && h("small", clock(timestamp))], link(to("service", { name }), name), [h("small.narrow", name), link(to("instance", { id }), address(url)), h("small.wide", id)],
    [state(levelOf(change), happened(change)), why && h("small.narrow", capital(why))], why && capital(why), principal];
}
