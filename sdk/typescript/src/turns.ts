/** Lets a limited number of jobs run at once, and the others wait in order. */
export class Turns {
  #free: number;
  readonly #waiting = new Set<() => void>();

  constructor(count: number) {
    this.#free = count;
  }

  /** Returns when it is the caller's turn, or when the signal aborts. The turn lasts until the signal aborts. */
  async take(signal: AbortSignal): Promise<void> {
    if (signal.aborted) return;
    const turn = new Promise<void>((resolve) => {
      this.#waiting.add(resolve);
      signal.addEventListener("abort", () => {
        if (!this.#waiting.delete(resolve)) this.#free++;
        this.#admit();
        resolve();
      });
    });
    this.#admit();
    await turn;
  }

  #admit(): void {
    for (const begin of this.#waiting) {
      if (this.#free === 0) return;
      this.#free--;
      this.#waiting.delete(begin);
      begin();
    }
  }
}
