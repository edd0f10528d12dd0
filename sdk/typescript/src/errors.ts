/** Every error of the SDK is one of these, except the reason of an `AbortSignal` and a `TypeError` for a wrong argument. */
export class RollcallError extends Error {
  override name = "RollcallError";
}

/** An endpoint, token, certificate or other setting is not valid. */
export class SettingsError extends RollcallError {
  override name = "SettingsError";
}

/** No node answered, or no instance of a directory. The message has the reason for each address. */
export class UnavailableError extends RollcallError {
  override name = "UnavailableError";
  /** Whether the write or the call may have had its effect all the same. */
  readonly mayHaveBeenApplied: boolean;

  constructor(message: string, mayHaveBeenApplied = false, options?: ErrorOptions) {
    super(message, options);
    this.mayHaveBeenApplied = mayHaveBeenApplied;
  }
}

/** The members of a node's problem document that programs need. */
export interface Problem {
  status: number;
  code: string;
  detail: string;
  request_id?: string | undefined;
  outcome?: "not_applied" | "unknown";
  retry_after_ms?: number;
  quota?: { quota: string };
  errors?: { field: string }[];
}

/** A node refused the request, or no instance fits. */
export class RefusedError extends RollcallError {
  override name = "RefusedError";
  readonly status: number;
  /** One of the codes in `docs/reference/errors.md`, such as `token_invalid` or `nobody_fits`. */
  readonly code: string;
  /** Finds the request in the node's log. */
  readonly requestId: string | undefined;
  readonly retryAfterMs: number | undefined;
  /** With the code `quota_exceeded`, the quota's name, such as `bytes` or `requests_per_second`. */
  readonly quota: string | undefined;
  /** The members of the request that are not valid. */
  readonly fields: readonly string[];

  constructor(problem: Problem) {
    super(`${problem.code}: ${problem.detail}`);
    this.status = problem.status;
    this.code = problem.code;
    this.requestId = problem.request_id;
    this.retryAfterMs = problem.retry_after_ms ?? undefined;
    this.quota = problem.quota?.quota;
    this.fields = Array.isArray(problem.errors) ? problem.errors.map((fault) => fault?.field) : [];
  }
}

// A program may load the package both as an ES module and as CommonJS. `instanceof` then knows the errors of both.
for (const [name, errorClass] of Object.entries({ RollcallError, SettingsError, UnavailableError, RefusedError })) {
  const mark = Symbol.for(`rollcall-client.${name}`);
  Object.defineProperty(errorClass.prototype, mark, { value: true });
  Object.defineProperty(errorClass, Symbol.hasInstance, {
    value(this: unknown, candidate: unknown): boolean {
      // A program's own subclass inherits this method.
      if (this !== errorClass) return Function.prototype[Symbol.hasInstance].call(this, candidate);
      return mark in Object(candidate);
    },
  });
}

export function nobodyFits(detail: string): RefusedError {
  return new RefusedError({ status: 404, code: "nobody_fits", detail });
}

export function hasCode(error: unknown, ...codes: string[]): boolean {
  return error instanceof RefusedError && codes.includes(error.code);
}

export function asError(thrown: unknown): Error {
  return thrown instanceof Error ? thrown : new Error(String(thrown));
}
