// Cuts a stream of Server-Sent Events into its events, and changes no byte of them.

import { TooLarge } from "./limits.js";

/** The line breaks that end an event have up to four characters, so three of them may wait for the next chunk. */
const TAIL_LENGTH = 3;

export interface RawEvent {
  content: Buffer;
  /** The line breaks after the content. */
  ending: Buffer;
}

/** Holds only the event that has not ended, and searches each byte once. */
export class EventSplitter {
  readonly #bytesMax: number;
  /** These two are in Latin-1, in which each byte is one character, wherever a chunk ends. */
  #held = "";
  #tail = "";

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  /** Returns the events that end in this chunk. Drops one that is too large, and fails with `TooLarge`. */
  split(chunk: Buffer): RawEvent[] {
    const text = this.#tail + chunk.toString("latin1");
    const events: RawEvent[] = [];
    let start = 0;
    for (const { 0: ending, index } of text.matchAll(/\r?\n\r?\n/g)) {
      this.#hold(text.slice(start, index));
      events.push({ content: Buffer.from(this.#held, "latin1"), ending: Buffer.from(ending) });
      this.#held = "";
      start = index + ending.length;
    }
    const rest = text.slice(start);
    this.#tail = rest.slice(-TAIL_LENGTH);
    this.#hold(rest.slice(0, -TAIL_LENGTH));
    return events;
  }

  #hold(text: string): void {
    this.#held += text;
    if (this.#held.length <= this.#bytesMax) return;
    this.#held = "";
    throw new TooLarge("an event", this.#bytesMax);
  }
}
