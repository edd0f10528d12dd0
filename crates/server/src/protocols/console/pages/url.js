// What the page shows is in the query of its URL, so operators can send each other what they see.

/** The filters of `GET /api/services`. `q` is the text in the search field. */
export const FILTERS =
  "q status type host version zone region tags capabilities selector owner protocol visibility consumed_event produced_event suspect".split(" ");

/** These belong to one view. Links to other views keep all others, such as `tenant` and those that a proxy needs. */
const OWN = [...FILTERS, "view", "name", "id", "sort", "task", "node", "raw", "check", "since", "until"];

/** The directory of the page. A proxy may serve it below a path. */
export const BASE = new URL("..", import.meta.url);

export const query = () => new URLSearchParams(location.search);

/** This URL with other values. `null` removes one. */
export function here(values, params = query()) {
  for (const [name, value] of Object.entries(values)) {
    if (value === null || value === "") params.delete(name);
    else params.set(name, value);
  }
  return params.size ? `?${params}` : "./";
}

/** The URL of a view. */
export function to(view, values) {
  const others = query();
  for (const name of OWN) others.delete(name);
  return here({ ...(view !== "overview" && { view }), ...values }, others);
}

/** The filters of this URL, as parameters for the API. */
export function filters(params) {
  const given = new URLSearchParams();
  for (const name of FILTERS) for (const value of params.getAll(name)) if (value.trim()) given.append(name, value);
  return given;
}

/** Any text as one value of a filter, which may contain commas otherwise. */
export const oneValue = (text) => text.replace(/^\s|\s$|[\\,]/g, "\\$&");

/** Shows another URL of this page. */
export function go(href, { replace = false } = {}) {
  const url = new URL(href, location.href);
  if (url.href === location.href) return;
  history[replace ? "replaceState" : "pushState"](null, "", url);
  dispatchEvent(new CustomEvent("navigate", { detail: { replace } }));
}

/** Follows a link within the page without loading it again. */
export function follow(event) {
  const link = event.target.closest("a");
  if (!link || event.defaultPrevented || event.button || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
  if (link.origin !== location.origin || link.pathname !== location.pathname) return;
  event.preventDefault();
  // A choice within a view keeps the focus and the scroll position.
  go(link.href, { replace: link.matches(".choose") });
}
