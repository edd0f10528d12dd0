// A view describes what it shows, and `render` changes the page's elements into that, one by one.
// So focus, selection and scroll position stay. Texts of the registry become text nodes and attributes, never markup.

/**
 * @typedef {{ tag: string, props: Record<string, any>, children: Described[], node?: any }} Described
 * @typedef {Described | string | number | false | null | undefined | Content[]} Content
 */

const SVG = "http://www.w3.org/2000/svg";

/** These change while a user works, so the page sets their properties. `data` is the text of a text node, whose tag is empty. */
const PROPERTIES = new Set(["value", "checked", "indeterminate", "open", "data"]);

/**
 * Describes an element. "td.num" has the class `num`. `key` names it among its siblings, and `onclick` … are its handlers.
 * @param {string} name
 * @param {...(Content | Record<string, any>)} rest Its properties, if any, and its children.
 * @returns {Described}
 */
export function h(name, ...rest) {
  const [tag, ...classes] = name.split(".");
  const [first] = rest;
  const hasProps = first?.constructor === Object && !("tag" in first);
  const props = hasProps ? rest.shift() : {};
  if (classes.length) props.class = classes.join(" ");
  return { tag, props, children: contents(rest) };
}

function contents(children, into = []) {
  for (const child of children) {
    if (Array.isArray(child)) contents(child, into);
    else if (typeof child === "object" && child) into.push(child);
    else if (typeof child === "string" || typeof child === "number") into.push({ tag: "", props: { data: String(child) }, children: [] });
  }
  return into;
}

/** What each element shows. */
const contentOf = new WeakMap();

/**
 * Shows this content in an element, and nothing else.
 * @param {Element} root @param {...Content} content
 */
export function render(root, ...content) {
  const focused = document.activeElement;
  const next = contents(content);
  patchChildren(root, contentOf.get(root) ?? [], next);
  contentOf.set(root, next);
  // A browser takes the focus from an element that moves.
  if (focused && focused !== document.activeElement && root.contains(focused)) focused.focus({ preventScroll: true });
}

function create(described, parent) {
  const { tag, props, children } = described;
  const inSvg = tag === "svg" || parent.namespaceURI === SVG;
  const node = !tag ? new Text() : inSvg ? document.createElementNS(SVG, tag) : document.createElement(tag);
  described.node = node;
  for (const child of children) node.append(create(child, node));
  // After the children, because a list must have an option before it can select it.
  patchProps(node, {}, props);
  return node;
}

function patch(old, next) {
  next.node = old.node;
  if (old === next) return;
  patchChildren(next.node, old.children, next.children);
  patchProps(next.node, old.props, next.props);
}

function patchProps(node, old, next) {
  for (const name in next) if (old[name] !== next[name]) setProp(node, name, next[name]);
  for (const name in old) if (!(name in next)) setProp(node, name);
}

function setProp(node, name, value) {
  if (name === "key") return;
  if (name.startsWith("on")) node[name] = value;
  else if (PROPERTIES.has(name) && name in node) node[name] = value ?? (name === "value" ? "" : false);
  else if (value === null || value === undefined || value === false) node.removeAttribute(name);
  else node.setAttribute(name, value === true ? "" : String(value));
}

/** Two descriptions with the same name are of the same element. */
const nameOf = ({ tag, props }) => `${tag} ${props.key ?? ""}`;

function patchChildren(parent, old, next) {
  // Most elements stay where they are, such as the rows above new ones.
  let kept = 0;
  while (kept < old.length && old[kept].tag === next[kept]?.tag && old[kept].props.key === next[kept].props.key) patch(old[kept], next[kept++]);
  if (kept === old.length && kept === next.length) return;
  const others = next.slice(kept);
  const known = Map.groupBy(old.slice(kept), nameOf);
  const before = others.map((child) => known.get(nameOf(child))?.shift());
  for (const gone of known.values()) for (const { node } of gone) node.remove();
  let at = kept ? next[kept - 1].node.nextSibling : parent.firstChild;
  others.forEach((child, index) => {
    const previous = before[index];
    if (previous) patch(previous, child);
    const node = previous ? child.node : create(child, parent);
    // One element has moved down: it moves instead of all that follow it.
    if (at && at !== node && at.nextSibling === node) {
      parent.append(at);
      at = node;
    }
    if (at === node) at = node.nextSibling;
    else parent.insertBefore(node, at);
  });
}
