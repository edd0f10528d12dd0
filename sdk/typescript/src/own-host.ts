import { createSocket } from "node:dgram";
import { once } from "node:events";
import { isIPv6 } from "node:net";
import { UnavailableError } from "./errors.js";

/** Addresses that are reserved for documentation, so the route to them is the machine's default route. */
const ELSEWHERE = ["192.0.2.1", "2001:db8::1"];

/** Returns the address from which this machine reaches these nodes, as the host of a URL. Sends nothing. */
export async function ownHost(nodes: string[]): Promise<string> {
  // More servers listen on IPv4 alone than on IPv6 alone.
  for (const target of [...nodes.filter((each) => !isIPv6(each)), ...nodes.filter(isIPv6), ...ELSEWHERE]) {
    const socket = createSocket(isIPv6(target) ? "udp6" : "udp4");
    try {
      // For UDP, this only chooses the route.
      socket.connect(9, target);
      await once(socket, "connect");
      const { address } = socket.address();
      return isIPv6(address) ? `[${address.replace(/%.*/, "")}]` : address;
    } catch {
      // The next target may have a route.
    } finally {
      socket.close();
    }
  }
  throw new UnavailableError("this machine has no route to the nodes");
}
