import { statSync } from "node:fs";
import { isIP, type ListenOptions } from "node:net";
import { resolve } from "node:path";
import { createSecureContext } from "node:tls";
import { asError, SettingsError } from "./errors.js";
import { PEM_BYTES_MAX, readFile, TOKEN_FILE_BYTES_MAX } from "./limits.js";
import { type DefaultScheme, defaultScheme, schemeForMembers, withScheme } from "./scheme.js";

/** What you leave out comes from the variable that the command line and the other SDKs read. */
export interface ClientOptions {
  /**
   * The nodes, as a list or separated by commas. `ROLLCALL_ENDPOINTS`, or else `127.0.0.1:7900`.
   * Without a scheme, an endpoint means https with `ca`, or with a token beyond loopback.
   */
  endpoints?: string | readonly string[] | undefined;
  /** Uses only the given endpoints, in their order. `ROLLCALL_FIXED_ENDPOINTS`. */
  fixedEndpoints?: boolean | undefined;
  /** `ROLLCALL_TENANT`, or else the token's tenant. */
  tenant?: string | undefined;
  /** `ROLLCALL_TOKEN`. */
  token?: string | undefined;
  /** A file with the token, which another program may renew. `ROLLCALL_TOKEN_FILE`. */
  tokenFile?: string | undefined;
  /** The file of the authority that signs the nodes' certificates. `ROLLCALL_CA`. */
  ca?: string | undefined;
  /** The file of the client's certificate. `ROLLCALL_CLIENT_CERT`. */
  clientCert?: string | undefined;
  /** The file of that certificate's key. `ROLLCALL_CLIENT_KEY`. */
  clientKey?: string | undefined;
  /** The time for one request to the registry, with all its retries. By default 10,000. */
  timeoutMs?: number | undefined;
  /**
   * Hears of trouble in the background, such as heartbeats that fail. By default, it writes to standard error.
   * A message begins with `ERROR:` if an instance gets no calls until you mend the cause.
   */
  log?: ((message: string) => void) | undefined;
}

/** Certificates and a key, as PEM. */
export interface Tls {
  ca?: string | undefined;
  cert?: string | undefined;
  key?: string | undefined;
}

export interface Settings {
  endpoints: URL[];
  /** The scheme for the addresses that the cluster reports. */
  memberScheme: DefaultScheme;
  isFixed: boolean;
  tenant: string | undefined;
  token: () => string | undefined;
  tls: Tls;
  timeoutMs: number;
  startupPort: ListenOptions | undefined;
  log: (message: string) => void;
  /** For trouble that keeps callers away until somebody mends it. */
  logError: (message: string) => void;
}

export function readSettings(options: ClientOptions): Settings {
  if (typeof options !== "object" || Array.isArray(options)) {
    throw new TypeError('a client takes an object, such as { endpoints: "10.0.0.1:7900" }');
  }
  const tls = readTls(options);
  const given = options.endpoints ?? variable("ENDPOINTS") ?? "127.0.0.1:7900";
  const texts = (typeof given === "string" ? given.split(",") : given).map((text) => text.trim()).filter(Boolean);
  if (texts.length === 0) throw new SettingsError("there is no endpoint");
  const { timeoutMs = 10_000, tenant = variable("TENANT") } = options;
  if (!(timeoutMs > 0)) throw new SettingsError(`timeoutMs must be more than 0, not ${timeoutMs}`);
  const token = tokenSource(options);
  const scheme = defaultScheme({ hasCa: tls.ca !== undefined, hasToken: token() !== undefined });
  return {
    endpoints: texts.map((text) => parseEndpoint(text, scheme)),
    memberScheme: schemeForMembers(scheme, texts),
    isFixed: options.fixedEndpoints ?? readSwitch("FIXED_ENDPOINTS"),
    tenant: tenant === undefined ? undefined : checkHeader("the tenant", tenant),
    token,
    tls,
    timeoutMs,
    startupPort: readStartupPort(),
    log: options.log ?? ((message) => console.warn(`rollcall: ${message}`)),
    logError: (message) =>
      options.log ? options.log(`ERROR: ${message}`) : console.error(`rollcall: ERROR: ${message}`),
  };
}

/** A blank variable is not set. `docker run --env-file` leaves quotes in place. */
function variable(name: string): string | undefined {
  const text = process.env[`ROLLCALL_${name}`]?.trim().replace(/^(["'])(.*)\1$/s, "$2");
  return text?.trim() || undefined;
}

function readSwitch(name: string): boolean {
  const text = variable(name) ?? "false";
  if (/^(true|yes|on|1|t|y|enabled)$/i.test(text)) return true;
  if (/^(false|no|off|0|f|n|disabled)$/i.test(text)) return false;
  throw new SettingsError(`ROLLCALL_${name} must be true or false, not "${text}"`);
}

function readStartupPort(): ListenOptions | undefined {
  const text = variable("STARTUP_PORT");
  if (text === undefined) return undefined;
  const [, host, digits] = /^(?:\[?(.+?)\]?:)?(\d+)$/.exec(text) ?? [];
  const port = Number(digits);
  if (port > 0 && port < 2 ** 16 && (host === undefined || isIP(host))) return host ? { host, port } : { port };
  throw new SettingsError(`ROLLCALL_STARTUP_PORT must be a port, or an IP address with a port, not "${text}"`);
}

function parseEndpoint(text: string, scheme: DefaultScheme): URL {
  const invalid = (why: string): Error => new SettingsError(`the endpoint "${text}" is not the URL of a node: ${why}`);
  if (text.startsWith("mdns:")) throw invalid("this SDK does not search the local network");
  const url = URL.parse(withScheme(text, scheme));
  if (!url) throw invalid("it has no valid host and port");
  if (!/^https?:$/.test(url.protocol)) throw invalid("the scheme is neither https nor http");
  // Otherwise a missing `s` would send the token in clear text.
  if (scheme === "https" && url.protocol === "http:") throw invalid("a certificate authority is given, so use https");
  if (url.username || url.password || url.search || url.hash) {
    throw new SettingsError(`the endpoint at ${url.host} must have no user, query or fragment`);
  }
  return url;
}

function readTls(options: ClientOptions): Tls {
  const read = (what: string, path?: string): string | undefined => {
    const text = path === undefined ? undefined : readText(what, path, PEM_BYTES_MAX);
    if (text?.includes("-----BEGIN ") === false) throw new SettingsError(`${what} ${path} is not a PEM file`);
    return text;
  };
  const tls = {
    ca: read("the certificate authority", options.ca ?? variable("CA")),
    cert: read("the client certificate", options.clientCert ?? variable("CLIENT_CERT")),
    key: read("the client's key", options.clientKey ?? variable("CLIENT_KEY")),
  };
  if (!tls.cert !== !tls.key) throw new SettingsError("a client certificate and its key belong together: give both");
  try {
    if (tls.cert) createSecureContext(tls);
  } catch (error) {
    throw new SettingsError(`cannot use the client certificate with its key: ${asError(error).message}`);
  }
  return tls;
}

function tokenSource(options: ClientOptions): () => string | undefined {
  if (options.token !== undefined && options.tokenFile) throw new SettingsError("give token or tokenFile, not both");
  const given = options.tokenFile ? undefined : (options.token ?? variable("TOKEN"));
  const file = options.tokenFile ?? variable("TOKEN_FILE");
  if (given !== undefined || !file) {
    const token = given === undefined ? undefined : checkHeader("the token", given);
    return () => token;
  }
  const path = resolve(file);
  const read = (): string =>
    checkHeader(`the token in ${path}`, readText("the token file", path, TOKEN_FILE_BYTES_MAX));
  let last = read();
  return () => {
    try {
      // A pipe can be read only once.
      if (statSync(path).isFile()) last = read();
    } catch {
      // While another program replaces the file, the last token stays.
    }
    return last;
  };
}

/** The error does not repeat the text, which may be a secret. */
function checkHeader(what: string, text: string): string {
  if (/^[!-~]+$/.test(text.trim())) return text.trim();
  throw new SettingsError(`${what} is empty, or has characters that a header cannot carry`);
}

/** Notepad begins UTF-8 with a byte order mark, and `>` in Windows PowerShell writes UTF-16. */
function readText(what: string, path: string, bytesMax: number): string {
  try {
    const bytes = readFile(path, bytesMax);
    return new TextDecoder(bytes[0] === 0xff ? "utf-16le" : bytes[0] === 0xfe ? "utf-16be" : "utf-8").decode(bytes);
  } catch (error) {
    throw new SettingsError(`cannot read ${what} ${path}: ${asError(error).message}`);
  }
}
