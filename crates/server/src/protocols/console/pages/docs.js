// The page that documents the API. It shows openapi.json of this node.

import { BASE, brand, h, link, read, render, skip, table } from "./common.js";
import { typeOf } from "./schema.js";
import { attempt, form } from "./try.js";

const [rail, main] = ["rail", "main"].map((id) => document.getElementById(id));

let contract = null;
let operations = [];
let search = "";
/** What the user fills in, by operation. */
const attempts = new Map();
/** The open parts. The page draws only these, because the document has megabytes. */
const open = new Set();

/** Texts of the document mark code, and nothing else. */
const prose = (text = "") => text.split("`").map((part, at) => (at % 2 ? h("code", part) : part));

/** A part that opens when the user wants it. */
function fold(id, summary, content) {
  const ontoggle = ({ target }) => {
    if (target.open === open.has(id)) return;
    if (target.open) open.add(id);
    else open.delete(id);
    draw();
  };
  return h("details", { key: id, id, open: open.has(id), ontoggle }, h("summary", summary), open.has(id) && h("div.stack.close", content()));
}

const media = (content = {}) => Object.entries(content).map(([type, { schema }]) => [type.includes("json") ? "" : `${type}: `, typeOf(schema), " "]);

function details({ id, method, path, operation }) {
  if (!attempts.has(id)) attempts.set(id, attempt(method, path, operation, contract.components.schemas));
  return [
    operation.description && h("p", prose(operation.description)), form(attempts.get(id), draw, prose),
    table("Answers", "Status.mono||Body", Object.entries(operation.responses).map(([status, { description, content }]) => [status, status, prose(description), media(content)])),
  ];
}

const schema = (name, { description, properties, required = [], ...rest }) => fold(`schema-${name}`, h("code", name), () => [
  description && h("p", prose(description)),
  properties ? table(name, "Member.mono|Type||.soft", Object.entries(properties).map(([member, value]) => [member, member, typeOf(value), required.includes(member) && "always", prose(value.description)]))
    : h("p", typeOf(rest)),
]);

function draw() {
  const matches = (text) => text.toLowerCase().includes(search.trim().toLowerCase());
  const found = operations.filter(({ method, path, operation }) => matches(`${method} ${path} ${operation.summary}`));
  const of = (name) => found.filter(({ tag }) => tag === name);
  const tags = (contract?.tags ?? []).filter(({ name }) => of(name).length);
  render(rail, brand(),
    h("nav", { "aria-label": "Parts of the API" }, h("ul", tags.map(({ name }) => h("li", { key: name }, link(`#tag-${name}`, [name, h("small", { "aria-hidden": "true" }, of(name).length)]))))),
    h("div.foot", link(new URL("openapi.json", BASE), "openapi.json"), contract && h("span.more", `Version ${contract.info.version}`)));
  if (!contract) return;
  const schemas = Object.entries(contract.components.schemas).filter(([name]) => matches(name));
  render(main, h("div.head", h("h1", "The API"), h("p", prose(contract.info.description))),
    h("div.tools", { role: "search" }, h("input", { type: "search", "aria-label": "Find requests", placeholder: "Path or words…", oninput: ({ target }) => ((search = target.value), draw()) }),
      h("span.soft", `${found.length} requests`)),
    tags.map(({ name, description }) => h("section", { key: name, id: `tag-${name}`, "aria-label": name }, h("header", h("h2", name), h("span.soft", prose(description))),
      of(name).map((each) => fold(each.id, [h("span.method", each.method.toUpperCase()), h("code", each.path), h("span.soft", prose(each.operation.summary))], () => details(each))))),
    schemas.length > 0 && h("section", { key: "schemas", "aria-label": "Schemas" }, h("header", h("h2", "Schemas")), schemas.map(([name, each]) => schema(name, each))));
}

/** Opens what the address names. */
function openNamed() {
  const id = decodeURIComponent(location.hash.slice(1));
  if (!id) return;
  open.add(id);
  draw();
  document.getElementById(id)?.scrollIntoView();
}

/** Replaces a reference to a common parameter or answer. */
function resolve(_, part) {
  const [, , kind, name] = part?.$ref?.split("/") ?? [];
  return /^[pr]/.test(kind) ? contract.components[kind][name] : part;
}

async function start() {
  draw();
  contract = await read("openapi.json");
  operations = Object.entries(JSON.parse(JSON.stringify(contract.paths), resolve)).flatMap(([path, item]) =>
    Object.entries(item).map(([method, operation]) => ({ id: operation.operationId, tag: operation.tags[0], method, path, operation })));
  main.replaceChildren();
  draw();
  openNamed();
}

addEventListener("hashchange", openNamed);
skip();
start().catch((error) => main.replaceChildren(`The description of the API could not be read: ${error.message}`));
