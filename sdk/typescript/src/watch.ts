// Rules 12 and 13: one sequence of changes, over any number of streams and nodes.

import type { IncomingMessage } from "node:http";
import { addAbortSignal } from "node:stream";
import type { Endpoint } from "./endpoints.js";
import { asError, hasCode, RefusedError } from "./errors.js";
import { EventSplitter } from "./event-splitter.js";
import { type InstanceEvent, type Known, MissingBase } from "./known.js";
import { EVENT_BYTES_MAX, TooLarge } from "./limits.js";
import { type Answer, STALE_MS } from "./nodes.js";
import type { Requests } from "./requests.js";
import { backoff, now, Scope, sleep } from "./time.js";
import type { Instance } from "./types.js";

/** A node sends a bookmark at least every 8 s. */
const SILENCE_MS = 10_000;
const PAUSE_MS_MAX = 2_000;

/** The instance now matches, or has changed. */
type Present = "registered" | "updated" | "status_changed";
/** The instance no longer matches, or no longer exists. */
type Absent = "left" | "deregistered" | "expired";

/** The first event is a snapshot. A later snapshot replaces all that you know, because some changes are lost. */
export type WatchEvent =
  | { type: "snapshot"; instances: Instance[] }
  | { type: Present; instance: Instance; isGone: false }
  | { type: Absent; instance: Instance; isGone: true };

class Silence extends Error {}

/** The last event that was delivered. */
interface Position {
  cluster: string | undefined;
  epoch: number;
  revision: number;
}

/** Delivers each change once and in order. Once it has begun, it outlasts every failure until you close it. */
export class Watch implements AsyncIterable<WatchEvent> {
  readonly #requests: Requests;
  readonly #path: string;
  readonly #scope: Scope;
  readonly #signal: AbortSignal | undefined;
  readonly #events = this.#run();
  /** Only a directory's watch has it. */
  #known: Known | undefined;
  #position: Position | undefined;
  #release: AbortSignal | undefined;
  #isAwaited = true;
  #onFailure: (() => void) | undefined;
  #canResume = false;
  #failures = 0;
  #error: Error | undefined;
  /** When the instances were last known to be current, unless they are now. */
  #currentAt: number | undefined = now();

  /** @internal */
  constructor(requests: Requests, query: URLSearchParams, signal?: AbortSignal) {
    this.#requests = requests;
    this.#path = `/api/services/watch?${query}`;
    this.#signal = signal;
    this.#scope = new Scope([requests.nodes.closing, signal]);
  }

  /** How old your instances may be, if that is more than 3 s: no node answers, or none has a leader. */
  get stalenessMs(): number | undefined {
    const ms = now() - (this.#currentAt ?? Infinity);
    return ms > STALE_MS ? Math.round(ms) : undefined;
  }

  /** Why the watch has no stream at present. */
  get error(): Error | undefined {
    return this.#error;
  }

  /** @internal Once this signal has aborted and the snapshot is there, the watch no longer keeps the process alive. */
  releaseProcessAt(signal: AbortSignal): void {
    this.#release = signal;
  }

  /** @internal Asks for short events, and completes them from this table. An instance that is gone arrives in part. */
  keepIn(known: Known): void {
    this.#known = known;
  }

  /** @internal No program waits for the snapshot, so the release needs none. Reports each stream that fails. */
  runInBackground(onFailure: () => void): void {
    this.#isAwaited = false;
    this.#onFailure = onFailure;
  }

  [Symbol.asyncIterator](): AsyncIterator<WatchEvent> {
    return this.#events;
  }

  /** Ends the loop over the events without an error. Leaving that loop closes the watch too. */
  close(): void {
    this.#scope.abort();
  }

  get #keepsProcess(): boolean {
    return !this.#release?.aborted || (this.#isAwaited && !this.#position);
  }

  async *#run(): AsyncGenerator<WatchEvent> {
    const { signal } = this.#scope;
    const { log } = this.#requests.nodes.settings;
    let hasWarned = false;
    try {
      while (!signal.aborted) {
        try {
          yield* this.#follow(await this.#open());
        } catch (error) {
          if (signal.aborted) break;
          // Later, a refusal may pass: a token file gets renewed, or an operator raises a quota.
          if ((error instanceof RefusedError || error instanceof TooLarge) && !this.#position) throw error;
          if (error instanceof MissingBase) this.#canResume = false;
          this.#error = asError(error);
          this.#onFailure?.();
          if (error instanceof Silence) this.#currentAt ??= now() - SILENCE_MS;
        }
        this.#currentAt ??= now();
        hasWarned &&= this.#failures > 0;
        if (this.#error && this.stalenessMs && !hasWarned) {
          hasWarned = true;
          log(`the watch of ${this.#path} is interrupted, and keeps trying: ${this.#error.message}`);
        }
        await sleep(backoff(++this.#failures, PAUSE_MS_MAX), signal, this.#keepsProcess);
      }
      this.#signal?.throwIfAborted();
    } finally {
      this.close();
    }
  }

  async #open(): Promise<Answer> {
    const from = this.#canResume ? this.#position : undefined;
    try {
      return await this.#requests.read({
        method: "GET",
        path: this.#path,
        headers: {
          accept: "text/event-stream",
          ...(this.#known && { "rollcall-events": "short" }),
          ...(from && { "last-event-id": `${from.epoch}-${from.revision}` }),
        },
        expects: "events",
        isUrgent: true,
        cluster: from?.cluster,
        // The node that the watch has just lost comes first, and may be frozen.
        patienceMs: this.#position && 1_500,
        timeoutMs: Math.min(this.#requests.nodes.settings.timeoutMs, SILENCE_MS),
        signal: this.#scope.signal,
      });
    } catch (error) {
      if (!from || !hasCode(error, "revision_compacted", "other_cluster")) throw error;
      this.#canResume = false;
      return await this.#open();
    }
  }

  /** Delivers the events of one stream. */
  async *#follow(answer: Answer): AsyncGenerator<WatchEvent> {
    const { endpoints } = this.#requests.nodes;
    const { cluster } = answer;
    const stream = new Scope([this.#scope.signal]);
    const follower = (to: Endpoint): void => {
      if (to !== answer.endpoint || (cluster && cluster !== endpoints.cluster)) stream.abort();
    };
    let snapshot: Instance[] | undefined = this.#canResume ? undefined : [];
    if (snapshot) this.#known?.clear();
    const release = (): unknown => this.#keepsProcess || answer.events?.socket?.unref();
    this.#release?.addEventListener("abort", release);
    endpoints.followers.add(follower);
    try {
      const events = readEvents(addAbortSignal(stream.signal, answer.events as IncomingMessage));
      for await (const { name, id, data } of events) {
        if (stream.signal.aborted) return;
        if (name === "members") endpoints.learn(JSON.parse(data));
        if (name === "snapshot") snapshot?.push(this.#whole(JSON.parse(data)));
        if (!["synced", "change", "bookmark"].includes(name) || (snapshot && name !== "synced")) continue;
        const [epoch = NaN, revision = NaN] = id.split("-").map(Number);
        const last = this.#position;
        const isSameHistory = !!last && last.epoch === epoch && (!cluster || !last.cluster || cluster === last.cluster);
        const progress = isSameHistory ? revision - last.revision : 1;
        if (snapshot && progress < 0) throw new Error(`${answer.endpoint} knows less than the watch`);
        this.#canResume = !!snapshot || isSameHistory;
        if (!this.#canResume) return;
        if (progress > 0) this.#position = { cluster, epoch, revision };
        release();
        const message = JSON.parse(data);
        this.#note({ ...answer, revision }, name, message.staleness_ms);
        if (snapshot) yield { type: "snapshot", instances: snapshot };
        else if (name === "change" && progress > 0) yield this.#toEvent(message.update_type, message);
        snapshot = undefined;
      }
    } catch (error) {
      if (!stream.signal.aborted) throw error;
    } finally {
      this.#release?.removeEventListener("abort", release);
      endpoints.followers.delete(follower);
      stream.abort();
    }
  }

  #whole(event: InstanceEvent): Instance {
    return this.#known?.put(event) ?? event.service;
  }

  #toEvent(type: Present | Absent, event: InstanceEvent): WatchEvent {
    if (type !== "left" && type !== "deregistered" && type !== "expired")
      return { type, instance: this.#whole(event), isGone: false };
    this.#known?.delete(event.service.id);
    return { type, instance: event.service, isGone: true };
  }

  /** The stream works. The head of its response and its bookmarks say whether the node is stale. */
  #note(answer: Answer, event: string, bookmarkMs = 0): void {
    this.#failures = 0;
    this.#error = undefined;
    if (event === "change") return;
    const stalenessMs = event === "bookmark" ? bookmarkMs : answer.stalenessMs;
    this.#currentAt = stalenessMs > STALE_MS ? now() - stalenessMs : undefined;
    if (stalenessMs > STALE_MS) void this.#requests.leaveStale({ ...answer, stalenessMs });
  }
}

interface ServerEvent {
  name: string;
  id: string;
  data: string;
}

function parseEvent(text: string): ServerEvent {
  const event = { name: "", id: "", data: "" };
  for (const line of text.split(/\r?\n/)) {
    const [, field, value = ""] = /^(event|id|data): ?(.*)$/s.exec(line) ?? [];
    if (field === "event") event.name = value;
    else if (field === "id") event.id = value;
    else if (field === "data") event.data += value;
  }
  return event;
}

/** Parses Server-Sent Events. The time in which the consumer is busy does not count as silence. */
async function* readEvents(stream: IncomingMessage): AsyncGenerator<ServerEvent> {
  const watchdog = (): ReturnType<typeof setTimeout> =>
    setTimeout(() => stream.destroy(new Silence("the stream is silent")), SILENCE_MS).unref();
  let timer = watchdog();
  const splitter = new EventSplitter(EVENT_BYTES_MAX);
  try {
    for await (const chunk of stream) {
      clearTimeout(timer);
      for (const { content } of splitter.split(chunk)) yield parseEvent(content.toString());
      timer = watchdog();
    }
  } finally {
    clearTimeout(timer);
  }
}
