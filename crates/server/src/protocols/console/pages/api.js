// Requests to the node that serves this page.

import { BASE, currentToken, isCurrent, query, setClock } from "./common.js";

const READ_MS_MAX = 10_000;
const WRITE_MS_MAX = 20_000;
/** A browser has six connections to a node. Reads that wait for a lost leader must free one before the status is overdue. */
const LEADER_MS_MAX = 3000;
const STALE_LEADER_MS_MAX = 300;
const PAGE = 100;

const FOREIGN = "The proxy in front of this node changes `Host`, so this page cannot change anything.";

/** Continues in another task. The browser answers the user only between two, so each must be short. */
export const pause = () => globalThis.scheduler?.yield?.() ?? new Promise((done) => setTimeout(done));

/** Answers for which `early.js` has asked. Each is for one request. */
export const early = window.early ?? new Map();

/** What the node refuses, in its own words. */
export class Problem extends Error {
  constructor(status, body, requestId) {
    const faults = (body.errors ?? []).map((fault) => (fault.field ? `${fault.field}: ${fault.message}` : fault.message));
    const detail = body.code === "foreign_origin" ? FOREIGN : (body.detail ?? `The answer has status ${status}.`);
    super(faults.length && !faults.every((fault) => detail.includes(fault)) ? `${detail}: ${faults.join("; ")}` : detail);
    this.status = status;
    this.code = String(body.code ?? status);
    this.requestId = body.request_id ?? requestId;
    this.isUnknown = body.code === "outcome_unknown" || body.outcome === "unknown";
  }
}

/** The node did not answer, or a proxy answered in its place. */
export class NoAnswer extends Error {}

/**
 * Sends a request, and returns the successful answer.
 * @param {string} method @param {string} path
 * @param {{ signal?: AbortSignal, headers?: Record<string, string>, body?: any, waitMs?: number }} [options]
 */
export async function send(method, path, { signal, headers = {}, body, waitMs } = {}) {
  const sent = new Headers(headers);
  const [token, tenant] = [currentToken(), query().get("tenant")];
  if (token && !sent.has("Authorization")) sent.set("Authorization", `Bearer ${token}`);
  if (tenant) sent.set("X-Tenant-ID", tenant);
  if (body !== undefined) sent.set("Content-Type", "application/json");
  // A view sends up to forty requests at once.
  await pause();
  // An event stream has no time limit.
  const ends = [signal, waitMs && AbortSignal.timeout(waitMs)].filter(Boolean);
  const known = early.get(path);
  early.delete(path);
  try {
    const response = await (known ?? fetch(new URL(path, BASE), { method, headers: sent, body: JSON.stringify(body), signal: AbortSignal.any(ends), cache: "no-store" }));
    setClock(response.headers.get("Date"));
    if (response.ok) return response;
    const problem = await response.json().catch(() => null);
    // A proxy whose node is away answers for it.
    if (!problem?.code && response.status >= 502) throw new NoAnswer(`status ${response.status}`);
    throw new Problem(response.status, problem ?? {}, response.headers.get("X-Request-ID"));
  } catch (error) {
    if (error instanceof Problem || error instanceof NoAnswer || signal?.aborted) throw error;
    throw new NoAnswer(String(error));
  }
}

/** Reads JSON. */
export async function read(path, params = {}, signal, headers) {
  const search = String(new URLSearchParams(params));
  const response = await send("GET", search ? `${path}?${search}` : path, { signal, headers, waitMs: READ_MS_MAX });
  return response.json().catch((error) => {
    throw signal?.aborted ? error : new NoAnswer(String(error));
  });
}

/** As `read`, but returns a problem instead of throwing it, so that the rest of the view stays. */
export async function part(path, params, signal, headers) {
  try {
    return await read(path, params, signal, headers);
  } catch (error) {
    if (error instanceof Problem && error.status !== 401) return error;
    throw error;
  }
}

/** As `part`, for a long list. `keep` returns what the page needs of an item. The browser stands still while it parses, so it reads pages. */
export async function many(path, params, name, keep, signal) {
  const given = new URLSearchParams(params);
  const wanted = Number(given.get("limit"));
  for (let items = [], whole; ; ) {
    given.set("limit", Math.min(PAGE, wanted - items.length));
    const answer = await part(path, given, signal);
    // The node may forget the revision that the first parts show.
    if (answer instanceof Problem) return whole ?? answer;
    items = [...items, ...answer[name].map((item) => keep(item))];
    whole = { ...answer, [name]: items };
    const { next_cursor: cursor, next_before_revision: before } = answer;
    if (items.length >= wanted || !(cursor || before)) return whole;
    given.set(cursor ? "cursor" : "before_revision", cursor ?? before);
  }
}

const kept = new Map();

/** As `part`, but at most once in 10 s, for what changes rarely. For settings a node asks its leader, and a stale one would wait in vain. */
export const recent = (path, params = {}) =>
  rarely(`${path} ${JSON.stringify(params)}`, () => part(path, params, undefined, { "X-Request-Timeout-Ms": isCurrent() ? LEADER_MS_MAX : STALE_LEADER_MS_MAX }));

/** Calls `ask` at most once in 10 s for each name. */
export function rarely(name, ask) {
  const key = `${query().get("tenant")} ${isCurrent()} ${name}`;
  const known = kept.get(key);
  if (known && performance.now() - known.at < 10_000) return known.answer;
  const answer = ask();
  answer.catch(() => kept.delete(key));
  kept.set(key, { at: performance.now(), answer });
  return answer;
}

/** The next reads ask the node again. */
export const forget = () => kept.clear();

addEventListener("identity", () => (kept.clear(), early.clear()));

/** Changes something, and returns the answer. */
export async function write(method, path, body) {
  try {
    const response = await send(method, path, { body, waitMs: WRITE_MS_MAX });
    const text = await response.text();
    return text ? JSON.parse(text) : null;
  } finally {
    kept.clear();
  }
}

/** A text as a segment of a path. Browsers remove `.` and `..`, so nodes accept these behind a mark. */
export const segment = (text) => encodeURIComponent(text).replace(/^\.\.?$/, "%1F$&");

/** A path with texts of the registry. */
export const path = (parts, ...texts) => String.raw({ raw: parts }, ...texts.map(segment));
