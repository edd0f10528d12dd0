// Who uses the page, and what they may do.

import { part, query } from "./common.js";

let who = null;

export const identity = () => who;

addEventListener("identity", () => (who = null));

/** Asks the node. Throws if it wants a token. */
export async function identify() {
  const answer = await part("api/whoami");
  who = answer instanceof Error ? null : answer;
}

/** Whether the user may do this to services. */
export function may(verb, names = []) {
  if (!who?.verbs.includes(verb)) return false;
  const covers = (scope, name) => (who.exact_services?.includes(scope) ? name === scope : name.startsWith(scope));
  const allowed = (name) => who.services.some((scope) => covers(scope, name));
  return who.services.length === 0 || (names.length > 0 && names.every(allowed));
}

/** Agents may only remove what they registered themselves, and the page does not know what that is. */
export const mayDeregister = (names) => may("deregister", names) && (who.role !== "agent" || who.services.length > 0);

/** Whether the user may change nodes and peers, which belong to no tenant. */
export const mayOperateCluster = () => may("operate") && who.tenant === "*";

/** The tenant that the page shows. */
export const tenant = () => query().get("tenant") ?? (who && who.tenant !== "*" ? who.tenant : "default");
