/**
 * The TypeScript SDK of Rollcall: register instances, keep them registered, and find and call others.
 *
 * The numbers of rules mean those of `docs/reference/client-rules.md`. Read in this order:
 *
 * - `client` is what programs call, and `settings` what they configure.
 * - `endpoints`, `nodes`, `race` and `requests` bring a request to a node (rules 1 to 9).
 * - `registration` keeps an instance registered (rules 10 and 11), and `described` adds its tools or its card.
 * - `shutdown`, `drain` and `cancellations` end it (rules 19 and 20). `server-monitor` notices if nobody can call it.
 *   `session-calls`, `task-subscription` and `request-body` tell `drain` what a request of MCP or A2A is.
 * - `watch` follows changes (rules 12 and 13).
 * - `directory`, `balancer`, `routes` and `call` call instances (rules 14 to 17 and 24), which `target` and `provider`
 *   select (rule 18). `a2a` and `mcp` hold conversations (rules 21 to 23), and guide a call by the types of `exchange`.
 */

export { type CallOptions, Client, type DirectoryOptions, type FindOptions, type PickOptions } from "./client.js";
export type { Directory } from "./directory.js";
export { RefusedError, RollcallError, SettingsError, UnavailableError } from "./errors.js";
export type { Filters } from "./filters.js";
export type { LeaseState, RegisterOptions, Registration, Report } from "./registration.js";
export type { ClientOptions } from "./settings.js";
export type { StopOptions, Stoppable } from "./shutdown.js";
export type * from "./types.js";
export type { Watch, WatchEvent } from "./watch.js";
