// Where an instance runs. Its URL can be any text, so the page never links to it.

import { clip, link, oneValue, to } from "./common.js";

const authority = (url) => url.match(/^(?:[a-z][\w+.-]*:\/\/)?(?:[^/?#]*@)?((\[[^\]]+\]|[^/?#:\s]+)(?::\d+)?)(?:[/?#]|$)/i) ?? [];

/** "10.0.0.7:9000". */
export const address = (url) => clip(authority(url)[1] ?? url, 100);

export const hostOf = (url) => authority(url)[2]?.replace(/^\[|\]$/g, "");

export const toHost = (host) => to("services", { host: oneValue(host) });

/** The address, which leads to all instances of its host. */
export const hostLink = (url) => (hostOf(url) ? link(toHost(hostOf(url)), address(url)) : address(url));
