/** The most sessions, and the most URLs, that a directory remembers. */
const ENTRIES_MAX = 10_000;

/** Forgets what was used least recently. */
export class Recent<T> extends Map<string, T> {
  readonly #sizeMax: number;

  constructor(sizeMax: number = ENTRIES_MAX) {
    super();
    this.#sizeMax = sizeMax;
  }

  override get(key: string): T | undefined {
    const value = super.get(key);
    if (value !== undefined) this.set(key, value);
    return value;
  }

  override set(key: string, value: T): this {
    this.delete(key);
    if (this.size >= this.#sizeMax) this.delete(this.keys().next().value as string);
    return super.set(key, value);
  }
}
