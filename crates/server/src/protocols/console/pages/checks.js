// What checks find at an instance. The node that checks it keeps the last results.

import { ago, capital, chart, count, duration, found, h, moment, number, section, shown, state, table } from "./common.js";

const LEVELS = { healthy: ["active", 6], degraded: ["degraded", 14], error: ["error", 20] };

/** What the checks say, and the details. */
export function verdict({ health, check }, { results: [latest] = [] }) {
  if (!check) return ["nobody checks this instance", null];
  if (check.obstacle) return [["cannot run since ", moment(check.obstacle.since)], check.obstacle.detail];
  const details = latest?.issues?.length > 0 && `${latest.issues.join("; ")}, ${latest.in_a_row === 1 ? "once" : `${number(latest.in_a_row)} times in a row`}`;
  return [health ? [health.verdict === "healthy" ? "find it healthy since " : `report ${health.verdict} since `, moment(health.since)] : "have no result yet", details];
}

export const probes = ({ check }, checks) => check && section("Checks", `Node ${check.prober} checks by ${check.type.toUpperCase()} every ${duration(check.interval_ms)}`, shown(checks, ({ results }) => {
  if (!results.length) return h("p.none", "There is no result yet.");
  const [{ checked_at, response_time_ms, issues = [], parts = [] }] = results;
  const failed = results.filter(({ result }) => result !== "healthy").length;
  const last = `The last ${count(results.length, "check")}`;
  return [
    chart(results.map(({ result }) => LEVELS[result]).reverse(), `${last}: ${failed ? `${number(failed)} failed` : "all healthy"}`),
    h("p.axis", `${last}. The latest ran ${duration(ago(checked_at))} ago and took ${number(response_time_ms)} ms.`),
    table("Parts of the latest check", "Part|Result|Score.num", parts.map(({ part, score }) => {
      const name = part.replace("_", " ");
      const issue = issues.find((each) => each.startsWith(`${name}:`) || each.startsWith(`${part}:`));
      return [part, capital(name), state(issue || score < 1 ? (score < 0.5 ? "error" : "degraded") : "active", issue ? found({ issues: [issue] }) : part === "response_time" ? `${number(response_time_ms)} ms` : "OK"), score.toFixed(1)];
    })),
  ];
}));
