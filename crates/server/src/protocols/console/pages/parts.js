// What several views show in the same way.

import { BASE, Problem, ago, clip, count, duration, full, h, identity, number, query, shape, to, when } from "./common.js";

export const brand = () =>
  h("a.brand", { key: "brand", href: to("overview") },
    h("svg", { width: 20, height: 18, viewBox: "0 0 20 18", "aria-hidden": "true" }, h("path", { d: "M3.5 3v12M8 3v12M12.5 3v12M17 3v12M1 13 19 5" })), "Rollcall");

/** Lets "Skip to content" work without a change of the URL. */
export function skip() {
  document.getElementById("skip").onclick = (event) => {
    event.preventDefault();
    document.getElementById("main").focus();
  };
}

const time = (words) => (at) => at && h("time", { datetime: at, title: full(at) }, words(at));

/** A moment: "14:05:58" or "14 Dec". */
export const moment = time(when);

/** How long ago a moment was. */
export const age = time((at) => duration(ago(at)));

/** A part of a view. A text as `aside` stands at the right of its head. */
export const section = (title, aside, ...content) =>
  h("section", { key: title, "aria-label": title }, h("header", h("h2", title), typeof aside === "string" ? h("span.soft.push", aside) : aside), content);

export const trouble = ({ message, code, requestId }) => h("div.notice", h("span", message), h("span.soft.mono", `${code} · request ${requestId}`));

/** Shows data, or why it is missing. */
export const shown = (data, draw) => (data instanceof Problem ? trouble(data) : data && draw(data));

export const none = (...words) => h("p.none", words);

/** A text of any length, with its lines. A long one shows its beginning until the user opens it. */
export const folded = (text) => text.length > 240 || text.split("\n").length > 4
  ? h("details.folded", h("summary", h("span", clip(text, 160), " ")), h("span.lines", text)) : h("span.lines", text);

/** What to do while no instance is registered: a first request, for this node. */
export function first() {
  const example = {
    id: "ocr-1", name: "ocr", type: "agent", version: "1.4.2", url: "http://10.0.0.7:9000", capabilities: ["read-text"], metadata: { env: "prod" },
    ttl_ms: 15_000,
  };
  const token = identity()?.auth ? " -H \"Authorization: Bearer $ROLLCALL_TOKEN\"" : "";
  const named = query().get("tenant")?.match(/^(?!default$)[\w.:-]+$/)?.[0];
  const command = `curl -s ${BASE}api/services/register -H 'content-type: application/json'${token}${named ? ` -H 'X-Tenant-ID: ${named}'` : ""} -d '${JSON.stringify(example)}'`;
  return section("Register an instance", h("span.push", copier(command, "the command")),
    named && h("p.note", `The tenant ${named} has no instance. Is its name right?`, identity()?.tenant === "*" && [" ", link(to("access"), "All tenants")]), h("pre.code", command),
    h("p.soft.note", "It appears here at once, and expires after 15 s without a heartbeat. ", link(new URL("docs", BASE), "The API"), " has the rest."));
}

export const button = (text, onclick, label) => h("button", { key: text, type: "button", "aria-label": label, onclick }, text);

export const link = (href, text, key) => h("a", { href, key }, text);

/** The link from a part of a view to the view that has all of it. */
export const more = (href, text) => h("a.push", { href }, text);

/** `hear` gets what the user types. */
export const field = (title, value, hear, more) =>
  h("label", { key: title }, title, h("input", { value, autocomplete: "off", oninput: (event) => hear(event.target.value), ...more }));

/** A list of `[value, text]` to choose from. */
export const choice = (title, value, options, hear) =>
  h("label", { key: title }, title, h("select", { value, onchange: (event) => hear(event.target.value) }, options.map(([value, text]) => h("option", { value }, text))));

/** Terms with their facts, without the empty ones. */
export const facts = (rows) =>
  h("dl.facts", rows.filter(([, fact]) => (Array.isArray(fact) ? fact.length : fact)).map(([term, fact, style]) => [
    h("dt", { key: term }, term), h("dd", { key: `${term}.`, class: style }, fact)]));

/**
 * A table. `columns` is a text such as "Node|Behind.num.wide". The words after a dot are classes, as in `name`, and `row`
 * marks the cell that names the row. Each row is its key, or its properties, and its cells. `heads` has other texts for heads,
 * and the `order` of the rows.
 */
export function table(name, columns, rows, heads = {}) {
  const all = columns.split("|").map((column) => column.split("."));
  const subject = Math.max(0, all.findIndex((column) => column.includes("row")));
  const kinds = all.map(([, ...style], at) => [at === subject ? "th" : "td", ...style].join("."));
  const describe = ([key, ...cells]) =>
    h("tr", typeof key === "object" ? key : { key }, cells.map((cell, at) => h(kinds[at], at === subject ? { scope: "row" } : {}, cell)));
  const [label, kind] = name.split(".");
  // Skipped rows have no `innerText`.
  return h("table", { "aria-label": label, class: rows.length > 200 ? `${kind} skips` : kind },
    all.some(([title]) => title) && h("thead", h("tr", all.map(([title, ...style]) => {
      const { text = title, order } = heads[title] ?? {};
      return h([text ? "th" : "td", ...style].join("."), { scope: title ? "col" : null, "aria-sort": order }, text);
    }))),
    // Long tables draw most of their rows only once.
    h("tbody", rows.map((row) => (row.described ??= describe(row)))));
}

/** The button for another 100 rows. `view` is the state of the view. */
export const longer = (view, reload, max = 1000) => view.limit < max && button("Show more", () => ((view.limit += 100), reload()));

/** Below a table: how much it shows, and the button for more. */
export const rest = (shown, total, one, view, reload) =>
  (shown < total || shown > 100) && h("p.tools", h("span.soft", `${number(shown)} of ${count(total, one)}`), shown < total && longer(view, reload));

export const copier = (text, what) =>
  h("button.plain.copy", { type: "button", "aria-label": `Copy ${what}`, onclick: (event) => copy(text, event.currentTarget) }, "Copy");

async function copy(text, button) {
  try {
    await navigator.clipboard.writeText(text);
  } catch {
    // Without TLS, browsers let a page copy only what is selected.
    const field = document.createElement("textarea");
    field.value = text;
    button.after(field);
    field.select();
    document.execCommand("copy");
    field.remove();
    button.focus();
  }
  say("Copied.");
}

/** The result of an action, which screen readers announce. */
export function say(text) {
  const said = document.getElementById("said");
  said.textContent = text;
  setTimeout(() => said.textContent === text && (said.textContent = ""), 6000);
}

/** The mark before a name. `word` says what it means if no text beside it does. */
export const mark = (status, word) => h(`span.mark.${status}`, word ? { role: "img", "aria-label": word } : {}, shape(status));
