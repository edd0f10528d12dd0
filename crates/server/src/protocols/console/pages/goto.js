// `Ctrl+K` finds services, instances, hosts and views.

import { STATUSES, TITLES, count, go, h, oneValue, part, readDown, render, state, to, toHost } from "./common.js";

const FOUND_MAX = 6;
const TITLE = "Service, instance or view";

export function openGoTo() {
  if (document.querySelector("dialog[open]")) return;
  const dialog = document.createElement("dialog");
  let [text, targets, chosen, asked] = ["", [], 0, null];
  const leave = (target) => {
    if (!target) return;
    dialog.close();
    go(target.href);
  };
  const search = async (next) => {
    [text, chosen] = [next, 0];
    const mine = (asked = find(next.trim()));
    const found = await mine;
    if (mine !== asked) return;
    targets = found;
    draw();
  };
  const onkeydown = async (event) => {
    const step = { ArrowDown: 1, ArrowUp: -1, Enter: 0 }[event.key];
    if (step === undefined) return;
    event.preventDefault();
    // A quick user presses Enter before the answer is there.
    if (!step) return leave((await asked)[chosen]);
    chosen = (chosen + step + targets.length) % Math.max(1, targets.length);
    draw();
  };
  const isFound = () => targets.length > 0;
  const draw = () => render(dialog, h("div",
    h("input", {
      role: "combobox", "aria-label": TITLE, "aria-expanded": String(isFound()), "aria-controls": isFound() && "targets", "aria-activedescendant": isFound() && `target-${chosen}`,
      placeholder: TITLE, autocomplete: "off", oninput: ({ target }) => search(target.value), onkeydown,
    }),
    isFound() && h("ul", { id: "targets", role: "listbox", "aria-label": "Found" }, targets.map((target, at) =>
      h(at === chosen ? "li.chosen" : "li", { key: target.href, id: `target-${at}`, role: "option", "aria-selected": String(at === chosen), onclick: () => leave(target) },
        h("b", target.name), target.more, h("span.soft.push", target.kind)))),
    text && !isFound() && h("p.soft", "Nothing is found.")));
  dialog.className = "goto";
  dialog.ariaLabel = "Go to";
  dialog.onclose = () => dialog.remove();
  // A click beside the dialog closes it.
  dialog.onclick = ({ target }) => void (target === dialog && dialog.close());
  draw();
  document.body.append(dialog);
  dialog.showModal();
  search("");
}

/** Services first, then instances, hosts and views. */
async function find(text) {
  const matches = (name) => name.toLowerCase().startsWith(text.toLowerCase());
  const matching = Object.entries(TITLES).filter(([, title]) => matches(title)).map(([view, name]) => ({ kind: "view", name, href: to(view) }));
  if (!text) return matching;
  const [{ groups = [] }, { services = [] }, { total_count: hosted }, { services: down = [] }] = await Promise.all([
    part("api/groups", { q: text, sort: "name", limit: FOUND_MAX }), part("api/services", { q: text, limit: FOUND_MAX, status: STATUSES, include_federated: true }),
    part("api/services", { host: oneValue(text), limit: 1, status: STATUSES }), readDown({ q: text }),
  ]).catch(() => [{}, {}, {}, {}]);
  const dead = down.map(({ name }) => name).filter(matches).slice(0, FOUND_MAX);
  return [
    ...dead.map((name) => ({ kind: "service", name, href: to("service", { name }), more: state("error", "down") })),
    ...groups.filter(({ name }) => !dead.includes(name)).map(({ name, instances }) => ({ kind: "service", name, href: to("service", { name }), more: h("span.soft", count(instances, "instance")) })),
    ...services.filter(({ id }) => matches(id)).map(({ id, status }) => ({ kind: "instance", name: id, href: to("instance", { id }), more: state(status) })),
    ...(hosted ? [{ kind: "host", name: text, href: toHost(text), more: h("span.soft", count(hosted, "instance")) }] : []),
    ...matching,
  ];
}
