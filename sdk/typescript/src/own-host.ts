import { createSocket } from "node:dgram";
import { once } from "node:events";
import { createConnection, isIPv6 } from "node:net";
import { networkInterfaces } from "node:os";
import type { Endpoint } from "./endpoints.js";
import { UnavailableError } from "./errors.js";
import { portOf } from "./http.js";

/** Addresses that are reserved for documentation, so the route to them is the machine's default route. */
const ELSEWHERE = ["192.0.2.1", "2001:db8::1"];

const CONNECT_MS = 1_000;

/** The scheme with any credentials, and then the host. `URL` would also rewrite the other parts. */
const URL_START = /^([a-z][\w+.-]*:\/\/(?:[^/?#]*@)?)(\[[^\]]*\]|[^:/?#]*)/i;

/** Returns the address from which this machine reaches the given nodes, as the host of a URL. */
export async function ownHost(endpoints: Endpoint[]): Promise<string> {
  const given = endpoints.filter(({ isGiven }) => isGiven);
  // More servers listen on IPv4 alone than on IPv6 alone.
  const nodes = given.sort((a, b) => Number(isIPv6(a.address)) - Number(isIPv6(b.address)));
  const ways = [
    ...nodes.map((node) => () => sourceOfRoute(node.address)),
    // In Deno, a UDP socket does not tell its address.
    ...nodes.map((node) => () => sourceOfConnection(node)),
    ...ELSEWHERE.map((target) => () => sourceOfRoute(target)),
    async () => (nodes.some(({ address }) => isLoopback(address)) ? "127.0.0.1" : firstOutwardAddress()),
  ];
  for (const way of ways) {
    const address = await way().catch(() => undefined);
    if (!address) continue;
    const host = isIPv6(address) ? `[${address.replace(/%.*/, "")}]` : address;
    if (!isUnspecified(host)) return host;
  }
  throw new UnavailableError("this machine has no route to the nodes");
}

/** Whether the host of a URL is 0.0.0.0 or [::]. A server can listen there, but no caller can connect to it. */
export function hasUnspecifiedHost(url: string): boolean {
  return isUnspecified(URL_START.exec(url)?.[2] ?? "");
}

export function withHost(url: string, host: string): string {
  return url.replace(URL_START, `$1${host}`);
}

export function isOfThisMachine(address: string): boolean {
  const interfaces = Object.values(networkInterfaces()).flat();
  return isLoopback(address) || interfaces.some((each) => each?.address === address);
}

function isLoopback(address: string): boolean {
  return address === "::1" || address.startsWith("127.");
}

function isUnspecified(host: string): boolean {
  // `URL` gives all spellings of an address one form.
  const url = URL.parse(`http://${host}`);
  return url !== null && ["0.0.0.0", "[::]", "[::ffff:0:0]"].includes(url.hostname);
}

/** Sends nothing: for UDP, `connect` only chooses the route. */
async function sourceOfRoute(target: string): Promise<string> {
  const socket = createSocket(isIPv6(target) ? "udp6" : "udp4");
  try {
    socket.connect(9, target);
    await once(socket, "connect");
    return socket.address().address;
  } finally {
    socket.close();
  }
}

async function sourceOfConnection({ url, address }: Endpoint): Promise<string | undefined> {
  const socket = createConnection(portOf(url), address);
  try {
    await once(socket, "connect", { signal: AbortSignal.timeout(CONNECT_MS) });
    return socket.localAddress;
  } finally {
    socket.destroy();
  }
}

function firstOutwardAddress(): string | undefined {
  const interfaces = Object.values(networkInterfaces()).flat();
  return interfaces.find((each) => each?.family === "IPv4" && !each.internal)?.address;
}
