// Where alerts go, what they report now, and the settings that decide about status.

import {
  age, ask, button, count, dismissal, downCause, duration, facts, h, link, longer, moment, none, number, path, readDown, recent, section, shown, state, table,
  to, write,
} from "./common.js";

const PROBLEMS = { protection_begun: ["suspect", "protection is in force"], expired: ["offline", "expired"], error: ["error", "in error"] };
const SCOPES = { none: "no instance", asked: "instances that ask for it", all: "all instances" };

export default {
  every: 5000,
  watch: () => new URLSearchParams(),
  counted: ({ alerts, down }) => ({ alerts, down }),

  async load({ signal }) {
    const [down, alerts, protection, checks] = await Promise.all([readDown({}, signal), ...["api/alerts", "api/protection", "api/checks"].map((path) => recent(path))]);
    return { down, alerts, protection, checks };
  },

  draw: ({ data: { down, alerts, protection, checks }, state: view, reload }) => [
    h("div.head", h("h1", "Alerts"), alerts.targets && h("p", alerts.targets.length
      ? `${count(alerts.targets.length, "target gets", "targets get")} an alert when a service or an instance fails.` : "Nobody gets an alert when a service or an instance fails.")),
    current(down, alerts, view, reload),
    section("Targets", null, shown(alerts, ({ targets }) => targets.length
      ? table("Targets", "Target|State|Last success.wide.soft|Waiting.num.wide|Sent up to revision.num.wide|.num", targets.map(target))
      : none("There is no target. ", h("code", "rollcall alerts set NAME --url URL"), " adds one."))),
    h("div.three",
      section("Protection from mass expiry", null, shown(protection, guard)),
      section("Checks", null, shown(checks, ({ scope, interval_ms, enabled }) => facts([
        ["Nodes check", SCOPES[scope]], ["Interval", interval_ms && duration(interval_ms)], ["This node", enabled === false && "checks nothing"]])))),
  ],
};

function target({ name, url, format, told_revision, waiting, last_success_at, last_error }) {
  const fails = last_error && last_error.at > (last_success_at ?? "");
  return [name, [name, h("small", `${url}, ${format}`)], fails ? [state("error", "fails"), h("small", last_error.detail)] : state("active", last_success_at ? "works" : "no alert yet"),
    moment(last_success_at), waiting !== undefined && number(waiting), told_revision !== undefined && number(told_revision),
    h("span.tools", button("Test", () => test(name), `Test ${name}`), button("Remove", () => remove(name), `Remove ${name}`))];
}

const test = (name) => ask({
  title: `Send a test alert to ${name}`, action: "Send", text: () => h("p", `The node sends one alert of the kind “test” to ${name}.`),
  run: async () => {
    const { delivered, status, error } = await write("POST", path`api/alerts/${name}/test`);
    return delivered ? `${name} has accepted the test alert.` : h("p.notice", { role: "alert" }, `${name} did not accept it: ${error ?? `status ${status}`}`);
  },
});

const remove = (name) => ask({
  title: `Remove the alert target ${name}`, action: "Remove", text: () => h("p", `${name} gets no further alerts. Those that wait for it are lost.`),
  run: async () => (await write("DELETE", path`api/alerts/${name}`), `${name} was removed.`),
});

/** Services that are down, then instances. Only operators get the latter. */
function current(down, { problems, problems_total = 0 }, view, reload) {
  const { services = [] } = down;
  const items = [...services.slice(0, view.limit).map(outage), ...(problems ?? []).map(problem)];
  const total = services.length + problems_total;
  return section("Current problems", down.services && h("span.soft", number(total)), shown(down, () => !total && none(problems ? "There is none." : "No service is down.")),
    items.length > 0 && h("ol.log", items),
    total > items.length && h("p.tools.note", h("span.soft", `and ${number(total - items.length)} more`), services.length > view.limit && longer(view, reload)));
}

const outage = (down) => h("li", { key: `down ${down.name}` }, age(down.since),
  h("span.beside", h("span", link(to("service", { name: down.name }), down.name), " ", state("error", "down"), h("small", downCause(down))), dismissal(down)));

function problem({ kind, service_id, service_name, since }) {
  const [status, words] = PROBLEMS[kind] ?? [kind, kind];
  return h("li", { key: `${kind} ${service_id}` }, age(since), h("span", service_id && [link(to("instance", { id: service_id }), service_name), " "], state(status, words),
    service_id && h("small", service_id)));
}

const guard = ({ protection, in_force, since, suspects, begun }) => facts([
  ["State", in_force ? [state("suspect", "in force"), " since ", moment(since)] : state("active", protection ? "ready" : "off")],
  ["Begins", protection && `if more than ${Math.round(protection.share * 100)} % of at least ${number(protection.leases_min)} leases would expire within ${duration(protection.window_ms)}`],
  ["Removes", protection && `${count(protection.release_per_minute, "suspect")} in a minute`], ["Suspects", suspects > 0 && number(suspects)], ["Begun", count(begun, "time")],
]);
