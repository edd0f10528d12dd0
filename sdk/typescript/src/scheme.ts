// What an endpoint without a scheme means, so that no token travels in plain text unless the user wrote `http://`.
// The Rust SDK has the same rule (`crates/api/src/scheme.rs`).

import { isIPv4, isIPv6 } from "node:net";

export type DefaultScheme = "http" | "https beyond loopback" | "https";

/** For the endpoints that the user gives. */
export function defaultScheme({ hasCa, hasToken }: { hasCa: boolean; hasToken: boolean }): DefaultScheme {
  if (hasCa) return "https";
  return hasToken ? "https beyond loopback" : "http";
}

/** For the addresses that the cluster reports. `given` has the endpoints as the user wrote them. */
export function schemeForMembers(scheme: DefaultScheme, given: readonly string[]): DefaultScheme {
  if (given.some((endpoint) => /^https:\/\//i.test(withScheme(endpoint, scheme)))) return "https";
  return given.some((endpoint) => /^http:\/\//i.test(endpoint)) ? "http" : scheme;
}

/** A scheme that the user wrote stays. */
export function withScheme(endpoint: string, scheme: DefaultScheme): string {
  return endpoint.includes("://") ? endpoint : urlOf(endpoint, scheme);
}

/** A member's address cannot choose its own scheme, because the user has not written it. */
export function urlOf(address: string, scheme: DefaultScheme): string {
  const isPlain = scheme === "https beyond loopback" ? isLoopback(address) : scheme === "http";
  return `${isPlain ? "http" : "https"}://${address}`;
}

/** Judges only the text, because a name may lead elsewhere at the next lookup. */
function isLoopback(endpoint: string): boolean {
  const host = endpoint.replace(/\/.*/s, "").replace(/:\d*$/, "");
  if (host.startsWith("[")) return isIPv6(host.slice(1, -1)) && URL.parse(`http://${host}`)?.hostname === "[::1]";
  return host.toLowerCase() === "localhost" || (isIPv4(host) && host.startsWith("127."));
}
