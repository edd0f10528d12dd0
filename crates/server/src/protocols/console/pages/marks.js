// Status as a shape, a word and a colour, and charts of marks: one for each instance, check or minute. Marks of problems
// are tall and come first.

import { count, h, number } from "./common.js";

const HEIGHTS = { error: 20, degraded: 14, offline: 14, maintenance: 10, active: 6 };
const HEIGHT = 20;
/** Fewer changes in a minute do not stand out. */
const QUIET = 12;

/** Worst first. */
export const STATUSES = Object.keys(HEIGHTS);

const RING = { cx: 6, cy: 6, r: 4, fill: "none", stroke: "currentColor", "stroke-width": 1.8 };

/** Not SVG symbols, which a browser copies for each use. */
const SHAPES = {
  active: [["circle", { cx: 6, cy: 6, r: 3.5 }]],
  degraded: [["path", { d: "M6 1 11.6 11H.4Z" }]],
  error: [["rect", { width: 12, height: 12, rx: 2 }], ["path", { d: "m3.6 3.6 4.8 4.8m0-4.8-4.8 4.8", stroke: "var(--paper)", "stroke-width": 1.7, "stroke-linecap": "round" }]],
  maintenance: [["path", { d: "M3.5 1.5v9m5-9v9", stroke: "currentColor", "stroke-width": 2.6, "stroke-linecap": "round" }]],
  offline: [["circle", RING]],
  suspect: [["circle", { ...RING, r: 4.4, "stroke-dasharray": "2.6 2" }]],
};

export const shape = (status) => h("svg.ico", { viewBox: "0 0 12 12", "aria-hidden": "true" }, SHAPES[status]?.map(([tag, props]) => h(tag, props)));

export const state = (status, words = status) => h(`span.s.${status}`, shape(status), words);

const present = (statuses) => STATUSES.filter((status) => statuses[status]);
/** "2 error". */
const amount = (statuses, status) => `${number(statuses[status])} ${status}`;

export const counts = (statuses) => present(statuses).map((status) => state(status, amount(statuses, status)));

/** One mark for each instance. Above `max` a mark stands for a share, and each status has at least one. */
export function strip(statuses, max = 40) {
  const all = present(statuses);
  const total = all.reduce((sum, status) => sum + statuses[status], 0);
  const marks = Math.min(max, total);
  const sizes = all.map((status) => Math.max(1, Math.floor((statuses[status] * marks) / total)));
  // Rounding leaves or takes some marks. They belong to the most frequent status.
  sizes[sizes.indexOf(Math.max(...sizes))] += marks - sizes.reduce((sum, size) => sum + size, 0);
  return chart(all.map((status, at) => [status, HEIGHTS[status], sizes[at]]), all.map((status) => amount(statuses, status)).join(", "));
}

/** Marks have a status, a height and a number. All of a status are one element, because a page can have 40,000 marks. */
export function chart(marks, label, width = 4, gap = 2) {
  const shapes = {};
  let at = 0;
  for (const [status, height, count = 1] of marks) {
    // The outline of a hollow mark is 1 wide, otherwise 2, which rounds the corners.
    const edge = status === "maintenance" || status === "offline" ? 1 : 2;
    const box = `h${width - edge}v${height - edge}h${edge - width}z`;
    shapes[status] = `${shapes[status] ?? ""}M${(at * (width + gap) + edge / 2).toFixed(1)} ${HEIGHT - height + edge / 2}${box}${`m${width + gap} 0${box}`.repeat(count - 1)}`;
    at += count;
  }
  const all = at * (width + gap);
  return h("svg.strip", { width: all, height: HEIGHT, viewBox: `0 0 ${all} ${HEIGHT}`, role: "img", "aria-label": label }, Object.entries(shapes).map(([status, d]) => h(`path.${status}`, { key: status, d })));
}

/** Changes by minute. A square root shows few changes beside many. */
export function hour(minutes) {
  const most = Math.max(...minutes.map(({ changes }) => changes), QUIET);
  const total = minutes.reduce((sum, { changes }) => sum + changes, 0);
  const height = (changes) => (changes ? Math.max(4, Math.round(Math.sqrt(changes / most) * HEIGHT)) : 2);
  return chart(minutes.map(({ changes, problems }) => [problems ? "error" : "active", height(changes)]), `${count(total, "change")} in the last hour`, 3.6, 2.2);
}

/** A part of a whole, from 0 to 1. */
export const bar = (share, props) =>
  h("svg.bar", { viewBox: "0 0 100 6", preserveAspectRatio: "none", ...(props ?? { "aria-hidden": "true" }) }, h("rect", { width: Math.round(Math.min(1, Math.max(0, share)) * 1000) / 10, height: 6 }));
