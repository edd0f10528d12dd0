// The checks of an instance, the worst first. The node that runs a check keeps its last results.

import {
  CHECK_STATES, ago, capital, chart, copyOf, count, duration, failing, finding, folded, found, h, here, issue, moment, nodeName, none, number,
  ownVerdict, part, path, period, quoted, section, shown, state, table, worstFirst,
} from "./common.js";

const LEVELS = { healthy: ["active", 6], degraded: ["degraded", 14], error: ["error", 20] };
const STATES = { healthy: "passing", degraded: "warning", error: "critical" };
const TYPES = { grpc: "gRPC", client: "set by a client" };

/** The key of the check that has no name. Those of the others have a prefix. */
const OWN = "health_check";

/** Without such a check, `check` describes a named one. */
const hasOwn = ({ check, health_check, metadata }) => !check?.id && (health_check || metadata.health_check_endpoint || check);

/** All checks in one form. Those that nodes run have the route of their `results`. `answers` has these by key. */
function checksOf(service, answers) {
  const at = path`api/services/${service.id}/checks`;
  const all = (service.checks ?? []).map((check) => ({
    ...check, key: `${check.machine ? "machine" : "named"}:${check.id}`, results: !check.machine && !["ttl", "client"].includes(check.type) && at + path`/${check.id}`,
  }));
  if (hasOwn(service)) {
    const { type, interval_ms, prober, obstacle, target } = service.check ?? {};
    const latest = answers.get(OWN)?.results?.[0];
    // A worse named check hides its verdict.
    const { verdict = latest?.result, since } = ownVerdict(service) ?? {};
    all.push({
      key: OWN, id: OWN, type, target, interval_ms, node: prober && nodeName(prober), results: at, state: obstacle ? "cannot run" : (STATES[verdict] ?? "unknown"),
      since: obstacle?.since ?? since, output: obstacle?.detail ?? latest?.issues?.join("; "),
    });
  }
  return worstFirst(all);
}

const chosenOf = (all, params) => all.find(({ key }) => key === params.get("check")) ?? all[0];

/** Reads the results that the view shows into `answers`. */
export function readResults(service, answers, params) {
  const all = checksOf(service, answers);
  const wanted = all.filter((check) => check.results && (check.key === OWN || check === chosenOf(all, params)));
  return Promise.all(wanted.map(async ({ key, results }) => answers.set(key, await part(results))));
}

/** What the checks say, and the details. */
export function verdict(service) {
  const { health, check } = service;
  const [worst, ...others] = failing(service);
  if (worst) return [finding(worst), others.length > 0 && `${count(others.length, "other check does", "other checks do")} not pass either.`];
  if (check?.obstacle) return [["cannot run since ", moment(check.obstacle.since)], check.obstacle.detail];
  if (health) return [[health.verdict === "healthy" ? "find it healthy since " : `report ${health.verdict} since `, moment(health.since)], issue(service)];
  return [hasOwn(service) ? "have no result" : copyOf(service) ? "the nodes leave them to its source" : "nobody checks this instance", null];
}

export function checkTable(service, answers, params) {
  const all = checksOf(service, answers);
  const chosen = chosenOf(all, params);
  return chosen && [
    section("Checks", all.length > 1 && "worst first", table("Checks.prose", "Check|State and output|Since.soft.wide|Node.wide", all.map(row))),
    chosen.results && section(`Results of ${quoted(chosen.id)}`, null, shown(answers.get(chosen.key), (answer) => results(chosen, answer))),
  ];
}

function row(check) {
  const { key, id, type, interval_ms, ttl_ms, machine, node, output, since, target } = check;
  const kind = type && `${TYPES[type] ?? type.toUpperCase()}${interval_ms ? ` every ${period(interval_ms)}` : ttl_ms ? ` of ${period(ttl_ms)}` : ""}`;
  return [key,
    [check.results ? h("a.choose", { href: here({ check: key }) }, id) : h("strong", id),
      h("small", [check.name !== id && check.name, kind, machine && `of the machine ${machine}`].filter(Boolean).join(", "))],
    [state(CHECK_STATES[check.state] ?? "offline", check.state), h("div", folded(output || (check.state === "expired" ? "No report came within its TTL." : ""))),
      target && !output?.includes(target) && h("small.mono", target), h("small.narrow", since && ["since ", moment(since), " "], node && `at node ${node}`)], moment(since), node];
}

function results({ key }, { check, results }) {
  if (!results.length) return none(check ? "There is no result yet." : "No node is known to run this check.");
  const [{ checked_at, response_time_ms, issues = [], parts = [] }] = results;
  const failed = results.filter(({ result }) => result !== "healthy").length;
  const last = `The last ${count(results.length, "result")}: ${failed ? `${number(failed)} failed` : "all healthy"}`;
  const took = Number.isInteger(response_time_ms) && `${number(response_time_ms)} ms`;
  return [
    chart(results.map(({ result }) => LEVELS[result]).reverse(), last),
    h("p.axis", `${last}. The latest came ${duration(ago(checked_at))} ago${took ? ` and took ${took}` : ""}.`),
    // The score decides no named check.
    key === OWN && parts.length > 0 && table("Parts of the latest check", "Part|Result|Score.num", parts.map(({ part, score }) => {
      const name = part.replace("_", " ");
      const issue = issues.find((each) => each.startsWith(`${name}:`) || each.startsWith(`${part}:`));
      return [part, capital(name), state(issue || score < 1 ? (score < 0.5 ? "error" : "degraded") : "active", issue ? found({ issues: [issue] }) : part === "response_time" ? took : "OK"), score.toFixed(1)];
    })),
  ];
}
