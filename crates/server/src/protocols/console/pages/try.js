// A request of the API that the user fills in and sends.

import { BASE, NoAnswer, Problem, copier, currentToken, h, segment, send, table } from "./common.js";
import { example, typeOf } from "./schema.js";

const ANSWER_CHARS_MAX = 100_000;
const ANSWER_MS_MAX = 60_000;

/** What the user fills in, before the first request. */
export function attempt(method, path, { parameters = [], requestBody }, schemas) {
  const schema = requestBody?.content?.["application/json"]?.schema;
  const body = schema ? JSON.stringify(example(schema, schemas) ?? {}, null, 2) : null;
  return { method: method.toUpperCase(), path, parameters, body, values: {}, answer: null, isBusy: false };
}

function request({ path, parameters, values }) {
  const given = (place) => parameters.filter((each) => each.in === place && values[each.name]).map(({ name }) => [name, values[name]]);
  const search = String(new URLSearchParams(given("query")));
  return { path: path.slice(1).replace(/\{(\w+)\}/g, (_, name) => segment(values[name] ?? "")) + (search && `?${search}`), headers: Object.fromEntries(given("header")) };
}

const quote = (text) => `'${text.replaceAll("'", "'\\''")}'`;

function curl(attempt) {
  const { path, headers } = request(attempt);
  return [
    "curl", attempt.method !== "GET" && `-X ${attempt.method}`, quote(new URL(path, BASE).href), currentToken() && '-H "Authorization: Bearer $ROLLCALL_TOKEN"',
    ...Object.entries(headers).map(([name, value]) => `-H ${quote(`${name}: ${value}`)}`), attempt.body?.trim() && `-H 'Content-Type: application/json' -d ${quote(attempt.body)}`,
  ].filter(Boolean).join(" ");
}

async function run(attempt, redraw) {
  Object.assign(attempt, { isBusy: true, answer: null });
  redraw();
  try {
    const { path, headers } = request(attempt);
    const body = attempt.body?.trim() ? JSON.parse(attempt.body) : undefined;
    const response = await send(attempt.method, path, { headers, body, waitMs: ANSWER_MS_MAX });
    const type = response.headers.get("Content-Type") ?? "";
    const text = type.includes("event-stream") ? await beginning(response) : await response.text();
    attempt.answer = { status: response.status, text: type.includes("json") ? JSON.stringify(JSON.parse(text), null, 2) : text };
  } catch (error) {
    attempt.answer = { status: error instanceof Problem ? `${error.status} ${error.code}` : error instanceof NoAnswer ? "no answer" : "not sent", text: error.message, isProblem: true };
  }
  attempt.isBusy = false;
  redraw();
}

/** The first events, because a stream never ends. */
async function beginning({ body }) {
  const reader = body.getReader();
  const { value } = await reader.read();
  reader.cancel();
  return new TextDecoder().decode(value);
}

export function form(attempt, redraw, prose) {
  const { parameters, values, answer, body, isBusy, method } = attempt;
  const isReady = !isBusy && parameters.every(({ name, required }) => !required || values[name]);
  const onsubmit = (event) => {
    event.preventDefault();
    if (isReady) run(attempt, redraw);
  };
  const hear = (keep) => ({ target }) => (keep(target.value), redraw());
  return h("form.try", { onsubmit },
    parameters.length > 0 && table("Parameters", "Parameter.mono|Value|Type.wide|.wide.soft", parameters.map(({ name, required, schema, description, in: place }) => [
      `${place} ${name}`, name, h("input", { "aria-label": name, placeholder: required ? "required" : place, autocomplete: "off", oninput: hear((value) => (values[name] = value)) }),
      typeOf(schema), prose(description)])),
    body !== null && h("label", "Body", h("textarea", { rows: Math.min(16, body.split("\n").length + 1), value: body, oninput: hear((value) => (attempt.body = value)) })),
    h("div.tools", h("button.first", { disabled: !isReady }, "Send"), copier(curl(attempt), "as curl"), method !== "GET" && h("span.soft", "This request can change the cluster.")),
    answer && h("div", { role: "status" }, h(answer.isProblem ? "p.s.error" : "p.soft", answer.status),
      h("pre.code", { tabindex: 0 }, answer.text.slice(0, ANSWER_CHARS_MAX), answer.text.length > ANSWER_CHARS_MAX && "\n…")));
}
