// Schemas of openapi.json in words, and examples of them.

import { link } from "./common.js";

const refName = (schema) => schema?.$ref?.split("/").pop();

const choices = (schema) => (schema.oneOf ?? schema.anyOf ?? schema.allOf)?.filter(({ type }) => type !== "null");
const types = ({ type = "object" }) => [type].flat().filter((each) => each !== "null");

/** A schema in a few words. Named ones are links. */
export function typeOf(schema = {}) {
  const name = refName(schema);
  if (name) return link(`#schema-${name}`, name);
  const parts = choices(schema);
  if (parts) return parts.map((part, at) => [at > 0 && (schema.allOf ? " and " : " or "), typeOf(part)]);
  if (schema.enum) return schema.enum.join(" | ");
  if (types(schema).includes("array")) return ["list of ", typeOf(schema.items)];
  const { minimum, maximum } = schema;
  return `${types(schema).join(" or ")}${minimum === undefined || maximum === undefined ? "" : `, ${minimum} to ${maximum}`}`;
}

/** Values that work on a new cluster, by the names of members. */
const EXAMPLES = { id: "ocr-1", name: "ocr", url: "http://10.0.0.7:9000", ttl_ms: 60_000, reason: "new disk", description: "deploy pipeline" };
const DEPTH_MAX = 5;

/** An example with the required members, so that a user can send it as it is. */
export function example(schema, schemas, depth = 0) {
  if (!schema || depth >= DEPTH_MAX) return null;
  if (schema.$ref) return example(schemas[refName(schema)], schemas, depth + 1);
  const parts = choices(schema);
  if (parts) return example(parts[0], schemas, depth + 1);
  const [type] = types(schema);
  if (type !== "object") return schema.enum?.[0] ?? { array: [], string: "", boolean: false }[type] ?? schema.minimum ?? 0;
  const { properties = {}, required = [] } = schema;
  const names = Object.keys(properties).filter((name) => required.includes(name) || (depth <= 1 && name in EXAMPLES));
  return Object.fromEntries(names.map((name) => [name, EXAMPLES[name] ?? example(properties[name], schemas, depth + 1)]));
}
