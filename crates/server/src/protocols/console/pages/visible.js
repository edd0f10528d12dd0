// Long views and tables. A task draws only some rows, so that the page answers in between. In the end the document has all.

/** How many rows one task changes, besides those that the user sees. A new row counts as four. */
const ROOM = 24;
const NEW = 4;

/** `what` to draw: `all` rows after an action of the user, the `seen` ones later, the `rest` in further tasks, or `print`. */
export const drawing = { what: "all", action: 0, isUnfinished: false };

export function begin(what) {
  Object.assign(drawing, { what, action: drawing.action + Number(what === "all"), isUnfinished: false });
}

/** Returns a function for the parts of a view. Each task draws one, and leaves the others as `view.parts` has them. */
export function inTurn(view) {
  if (drawing.what !== "rest") view.drawn = 0;
  const { parts, drawn } = view;
  let at = 0;
  return (draw) => {
    if (at === drawn) {
      parts[at] = draw();
      // A long table takes several tasks.
      view.drawn += Number(!drawing.isUnfinished);
    }
    drawing.isUnfinished ||= at > drawn;
    return parts[at++];
  };
}

/**
 * The rows of a table or list, from its items. `view` keeps them. `identify` returns an item's key and version, and
 * `row` its cells. `price` is what a new row takes.
 */
export function rowsOf(view, name, items, identify, row, price = NEW) {
  const { what, action } = drawing;
  const body = document.querySelector(`[aria-label="${name}"] :is(tbody, .names)`);
  const known = (body && view.rows) ?? new Map();
  // Without rows the user sees none, so the first task draws only what is around them.
  const { top, height } = (what !== "rest" && body?.getBoundingClientRect()) || {};
  const one = height / known.size;
  const isSeen = (at) => what === "print" || ((at + 1) * one > -top && at * one < innerHeight - top);
  let room = what === "print" ? Infinity : ROOM;
  view.rows = new Map();
  items.forEach((item, at) => {
    const [key, version] = identify(item);
    let shown = known.get(key);
    const isOld = () => shown?.action !== action || shown.version !== version;
    const cost = shown ? Number(what === "rest") : price;
    if ((what === "rest" ? isOld() : isSeen(at)) && room >= cost) {
      room -= cost;
      shown = { action, version, cells: row(item, key) };
    }
    if (shown) view.rows.set(key, shown);
    drawing.isUnfinished ||= isOld();
  });
  return Array.from(view.rows.values(), ({ cells }) => cells);
}
