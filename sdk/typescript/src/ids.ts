// The id of an instance that was given none.

import { randomBytes, randomUUID } from "node:crypto";
import { RefusedError } from "./errors.js";

/** An id has up to 256 bytes, of which the hyphen and the digits take 13. */
const NAME_BYTES_MAX = 256 - 13;

const ID_FIELDS = ["id", "registration.id"];

/** Returns an id that no other instance has, and that people recognize. An agent's card may not have told its name yet. */
export function newId(name: unknown): string {
  if (typeof name !== "string" || name === "") return randomUUID();
  const { read } = new TextEncoder().encodeInto(name, new Uint8Array(NAME_BYTES_MAX));
  return `${name.slice(0, read)}-${randomBytes(6).toString("hex")}`;
}

/** Registers with a generated id. If the cluster's `name_bytes_max` is too low for it, a UUID takes its place. */
export async function withFittingId<T>(id: string, register: (id: string) => Promise<T>): Promise<T> {
  try {
    return await register(id);
  } catch (error) {
    if (!(error instanceof RefusedError && error.fields.some((field) => ID_FIELDS.includes(field)))) throw error;
    return register(randomUUID());
  }
}
