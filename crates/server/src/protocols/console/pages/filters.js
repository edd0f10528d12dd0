// The search field and the filters of Services and Changes. Each is a part of the URL.

import { FILTERS, STATUSES, choice, go, h, here, link, number, state } from "./common.js";

const TYPES = "agent tool service api device node gateway validator".split(" ");
const MORE = { host: "Host", tags: "Tags", capabilities: "Capabilities", selector: "Labels", owner: "Owner", version: "Version", zone: "Zone" };
const EXAMPLES = { host: "10.0.0.7", tags: "gpu,canary", selector: "env=prod,!old", version: "^1.4" };

const change = (name, value) => go(here({ [name]: value }), { replace: true });

export function toolbar(params, view, redraw, counts) {
  const chosen = (params.get("status") ?? "").split(",");
  const used = ["type", ...Object.keys(MORE)].filter((name) => params.get(name)).length;
  const isOpen = view.isOpen ?? used > 0;
  const toggle = (status) => change("status", STATUSES.filter((each) => chosen.includes(each) !== (each === status)).join(","));
  return h("form.filters", { role: "search", autocomplete: "off", onsubmit: (event) => event.preventDefault() },
    h("div.tools",
      h("input", { type: "search", "aria-label": "Find services", placeholder: "Name begins with…", value: params.get("q") ?? "",
        oninput: ({ target }) => change("q", target.value) }),
      h("fieldset.tools", { "aria-label": "Status" }, STATUSES.map((status) => h("label.choice", { key: status },
        h("input", { type: "checkbox", "aria-label": status, checked: chosen.includes(status), onchange: () => toggle(status) }), state(status), counts && h("span.soft", number(counts[status]))))),
      h("button.plain.push", { type: "button", "aria-expanded": String(isOpen), onclick: () => ((view.isOpen = !isOpen), redraw()) }, used && !isOpen ? `More filters (${used})` : "More filters")),
    isOpen && h("div.tools.more", choice("Type", params.get("type") ?? "", [["", "any"], ...TYPES.map((type) => [type, type])], (type) => change("type", type)),
      // A filter that is half typed may be invalid, so it applies once it is complete.
      Object.entries(MORE).map(([name, title]) => h("label", { key: name }, title,
        h("input", { value: params.get(name) ?? "", placeholder: EXAMPLES[name], onchange: ({ target }) => change(name, target.value.trim()) })))));
}

/** Which filters to remove if nothing matches. */
export function noMatch(params, things) {
  const given = [...FILTERS, "since", "until"].filter((name) => params.get(name));
  return h("p.none", `No ${things} match ${given.map((name) => `${name} = ${params.get(name)}`).join(" and ")}. `, given.map((name) => [link(here({ [name]: null }), `Remove ${name}`, name), " "]));
}
