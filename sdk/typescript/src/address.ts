import { isIP } from "node:net";
import type { Outline } from "./outline.js";

export interface Address {
  protocol: string;
  /** With the port. */
  host: string;
  isUsable: boolean;
}

/** Each call looks at all instances, so each URL is parsed once. */
const parsed = new WeakMap<Outline, Address>();

export function addressOf(instance: Outline): Address {
  let address = parsed.get(instance);
  if (!address) {
    const url = URL.parse(instance.url);
    address = { protocol: url?.protocol ?? "", host: url?.host ?? "", isUsable: !!url && isUsable(url) };
    parsed.set(instance, address);
  }
  return address;
}

/** The rule in `docs/reference/discovery.md`. A URL without a host is no mistake: its callers know another way. */
function isUsable({ hostname, port }: URL): boolean {
  if (port === "0") return false;
  if (hostname.startsWith("[")) return !/^\[(::\]|ff..:|::ffff:(0:0\]|e...:|ffff:ffff))/.test(hostname);
  if (isIP(hostname)) return !/^(0\.0\.0\.0$|255\.255\.255\.255|(22[4-9]|23\d)\.)/.test(hostname);
  const name = hostname.replace(/\.$/, "");
  const isName = name.length <= 253 && name.split(".").every((part) => /^(?!-)[\w-]{1,63}(?<!-)$/.test(part));
  return hostname === "" || (isName && !/(^|\.)\d+$/.test(name));
}
