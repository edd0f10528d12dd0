// The one event stream of this tab. Events only say that something has changed. The view then reads it from the node,
// which sorts, groups and counts.

import { STATUSES, retryMs, send } from "./common.js";

/** A stream that is silent for longer is dead, because a node sends a bookmark every 8 s. */
const SILENCE_MS_MAX = 30_000;
/** How often the view reads if the node has no stream for it, and how often before the page asks again. */
const POLL_MS = 5000;
const POLLS = 12;

let running = null;
/** Where the last stream ended, and its filters. */
let [ended, last] = ["", ""];

/** Ends the stream. The next one with the same filters continues there. */
export function closeStream() {
  running?.abort();
}

/** Starts the stream, and ends any other. `from` returns the epoch and revision that the view shows. */
export async function openStream({ filters, from, changed, polls }) {
  closeStream();
  const { signal } = (running = new AbortController());
  const search = new URLSearchParams(filters);
  // Otherwise an instance that becomes offline would only leave the stream.
  if (!search.has("status")) search.set("status", STATUSES);
  if (ended !== String(search)) [ended, last] = [String(search), from()];
  for (let failures = 0; !signal.aborted; failures += 1) {
    try {
      const response = await send("GET", `api/services/watch?${search}`, { signal, headers: { "Last-Event-ID": last } });
      if (failures) changed();
      failures = 0;
      polls(false);
      for await (const [event, id] of events(response, signal)) {
        if (id) last = id;
        if (event === "change") changed();
      }
    } catch ({ status }) {
      if (signal.aborted || status === 401) return;
      // The node no longer has these changes, or never had them, so the view reads everything again.
      if (status === 410 || status === 504) last = from();
      // Too many watchers, or a token that allows none.
      const isRefused = status === 429 || status === 403;
      if (isRefused) polls(true);
      for (let poll = 0; isRefused && poll < POLLS; poll += 1) {
        await wait(POLL_MS, signal);
        if (!signal.aborted) changed();
      }
    }
    await wait(retryMs(failures), signal);
  }
}

const wait = (ms, signal) => new Promise((resolve) => {
  setTimeout(resolve, ms);
  signal.addEventListener("abort", resolve, { once: true });
});

/** The names and ids of the events, one by one. */
async function* events(response, signal) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = ""; !signal.aborted; ) {
    const silent = setTimeout(() => reader.cancel(), SILENCE_MS_MAX);
    const { value, done } = await reader.read().finally(() => clearTimeout(silent));
    if (done) return;
    const parts = (rest + value).split("\n\n");
    rest = parts.pop();
    // Nothing here needs the data, which can have 64 KiB.
    for (const part of parts) yield ["event", "id"].map((name) => part.slice(0, 99).match(`(?:^|\\n)${name}: (.*)`)?.[1]);
  }
}
