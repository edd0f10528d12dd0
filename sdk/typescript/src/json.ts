// Reads JSON that belongs to others: it may be malformed, of any size, and in any number of chunks.

/** Deeper members are the program's own data. */
const DEPTH_MAX = 3;

/** No name and no id is longer. */
const TEXT_BYTES_MAX = 4_096;

const [QUOTE, BACKSLASH, COMMA, OPEN_OBJECT, CLOSE_OBJECT, OPEN_LIST, CLOSE_LIST] = Buffer.from('"\\,{}[]');

export type JsonObject = Record<string, unknown>;

/** Anything else becomes an empty object. */
export function asObject(value: unknown): JsonObject {
  return typeof value === "object" && value !== null ? (value as JsonObject) : {};
}

export function parseObject(bytes: Uint8Array | undefined): JsonObject {
  const text = new TextDecoder().decode(bytes?.subarray(0, 64));
  // An upload of another kind may be large, so it is not even decoded.
  if (!/^\s*(\{|$)/.test(text)) return {};
  try {
    return asObject(JSON.parse(new TextDecoder().decode(bytes)));
  } catch {
    return {};
  }
}

export interface JsonListener {
  /** `path` has the names that lead to this text, as in `result.task.id`. Nothing within a list is reported. */
  onText?(path: string, text: string): void;
  /** A member of an outermost object begins. */
  onMember?(name: string): void;
  /** An outermost object is complete. */
  onEnd?(): void;
}

/** Follows the objects of a JSON body or of an event stream as the chunks pass, in constant memory. */
export class JsonScanner {
  readonly #listener: JsonListener;
  /** The current member's name in each open object, and `undefined` for a list. */
  readonly #names: (string | undefined)[] = [];
  #depth = 0;
  #expectsName = false;
  #isInText = false;
  #isEscaped = false;
  /** The bytes of the current text, if it is of interest. */
  #text: number[] | undefined;

  constructor(listener: JsonListener) {
    this.#listener = listener;
  }

  scan(chunk: Uint8Array): void {
    for (let index = 0; index < chunk.length; index++) {
      const byte = chunk[index] as number;
      if (this.#isInText) this.#continueText(byte);
      else if (byte === OPEN_OBJECT) this.#open("");
      else if (this.#depth === 0) continue;
      else if (byte === OPEN_LIST) this.#open(undefined);
      else if (byte === CLOSE_OBJECT || byte === CLOSE_LIST) this.#close();
      else if (byte === COMMA) this.#expectsName = true;
      else if (byte === QUOTE) this.#beginText();
    }
  }

  #open(name: string | undefined): void {
    if (++this.#depth <= DEPTH_MAX) this.#names.push(name);
    this.#expectsName = true;
  }

  #close(): void {
    if (this.#depth-- <= DEPTH_MAX) this.#names.pop();
    if (this.#depth === 0) this.#listener.onEnd?.();
  }

  #beginText(): void {
    this.#isInText = true;
    this.#text = this.#depth <= DEPTH_MAX && !this.#names.includes(undefined) ? [] : undefined;
  }

  #continueText(byte: number): void {
    this.#isInText = byte !== QUOTE || this.#isEscaped;
    this.#isEscaped = byte === BACKSLASH && !this.#isEscaped;
    if (!this.#isInText) this.#endText();
    else if (this.#text && this.#text.push(byte) > TEXT_BYTES_MAX) this.#text = undefined;
  }

  #endText(): void {
    const isName = this.#expectsName;
    this.#expectsName = false;
    if (!this.#text) return;
    const text = unquote(this.#text);
    if (isName) this.#names[this.#depth - 1] = text;
    else this.#listener.onText?.(this.#names.join("."), text);
    if (isName && this.#depth === 1) this.#listener.onMember?.(text);
  }
}

function unquote(bytes: number[]): string {
  try {
    return JSON.parse(`"${Buffer.from(bytes)}"`);
  } catch {
    return "";
  }
}
