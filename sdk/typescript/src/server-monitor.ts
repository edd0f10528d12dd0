// Notices that nobody can call an instance, because its server is closed or listens at another address.

import cluster from "node:cluster";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { lookup } from "node:dns/promises";
import { once } from "node:events";
import { type AddressInfo, createConnection, isIPv4, isIPv6, type Server } from "node:net";
import { hostOf, portOf } from "./http.js";
import { isOfThisMachine } from "./own-host.js";
import { REMINDER_MS, type Registration } from "./registration.js";
import { now } from "./time.js";

/** The event `close` does not come while a connection is open, so the monitor looks at the server this often. */
const LOOK_EVERY_MS = 200;

/** A program may register an instance just before its port opens. */
const OPENING_MS = 2_000;

const CONNECT_MS = 1_000;

/** Node names each server here that begins to listen. */
const LISTEN_CHANNEL = "tracing:net.server.listen:asyncEnd";

export interface Monitored {
  registrations(): Registration[];
  /** Whether `ownUrl` gave this origin. The program then says that this machine serves it. */
  isOwnOrigin(origin: string): boolean;
  log(message: string): void;
  logError(message: string): void;
}

export class ServerMonitor {
  readonly #owner: Monitored;
  readonly #onClosed: () => void;
  readonly #timer = setInterval(() => this.#look(), LOOK_EVERY_MS).unref();
  #server: Server;
  /** Where the server listens, or listened last. A text is the path of a socket. */
  #address: AddressInfo | string | null = null;
  #looksSinceClose = 0;
  #checkAt = new WeakMap<Registration, number>();

  /** `onClosed` hears that other code has closed the server, and that its instances stop. */
  constructor(owner: Monitored, server: Server, onClosed: () => void) {
    this.#owner = owner;
    this.#server = server;
    this.#onClosed = onClosed;
    if (server.listening) this.#onListening();
    server.on("listening", this.#onListening);
    subscribe(LISTEN_CHANNEL, this.#onAnyListening);
  }

  end(): void {
    clearInterval(this.#timer);
    this.#server.off("listening", this.#onListening);
    unsubscribe(LISTEN_CHANNEL, this.#onAnyListening);
  }

  get #port(): number | undefined {
    return typeof this.#address === "string" ? undefined : this.#address?.port;
  }

  readonly #onListening = (): void => {
    this.#address = this.#server.address() ?? this.#address;
    this.#looksSinceClose = 0;
    this.#checkAt = new WeakMap();
  };

  /** A program that reloads its settings may replace its server by a new one at the same port. */
  readonly #onAnyListening = (message: unknown): void => {
    const { server } = message as { server: Server };
    const { port } = Object(server.address());
    if (this.#server.listening || port === undefined || port !== this.#port) return;
    this.#server.off("listening", this.#onListening);
    this.#server = server.on("listening", this.#onListening);
  };

  #look(): void {
    // A worker that is disconnected during its start never gets to listen.
    const isDisconnected = !!cluster.worker?.exitedAfterDisconnect;
    const isClosed = !this.#server.listening && (this.#address !== null || isDisconnected);
    // One look is not enough: the program may be about to listen again, or to report a crash.
    if (isClosed && ++this.#looksSinceClose === 2) this.#stopInstances();
    for (const registration of this.#owner.registrations()) {
      if (this.#server.listening) registration.resume();
      const url = urlOf(registration);
      if (!url || !registration.isOffered) continue;
      const cameTooLate = isClosed && this.#looksSinceClose > 2 && (isDisconnected || this.#hasPort(url));
      if (cameTooLate) this.#stop(registration);
      else this.#checkWhenDue(registration, url);
    }
  }

  #stopInstances(): void {
    for (const registration of this.#instancesOfServer()) this.#stop(registration);
    this.#onClosed();
  }

  #stop(registration: Registration): void {
    if (registration.isOffered) this.#owner.log(`${registration.label}: other code has closed its server, so it stops`);
    void registration.suspend();
  }

  /** An instance at another port is behind a proxy or a published port, unless another server may serve it. */
  #instancesOfServer(): Registration[] {
    const all = this.#owner.registrations();
    const hasOtherServer = process.getActiveResourcesInfo?.().includes("TCPServerWrap");
    if (!hasOtherServer) return all;
    const atPort = all.filter((each) => this.#hasPort(urlOf(each)));
    return atPort.length > 0 ? atPort : all.filter((each) => !this.#owner.isOwnOrigin(urlOf(each)?.origin ?? ""));
  }

  #hasPort(url: URL | undefined): boolean {
    return !!url && portOf(url) === this.#port;
  }

  #checkWhenDue(registration: Registration, url: URL): void {
    // Any other URL may lead to the server in a way that this process cannot see.
    if (!this.#hasPort(url) && !this.#owner.isOwnOrigin(url.origin)) return;
    const isOpen = this.#server.listening && this.#hasPort(url);
    const dueAt = this.#checkAt.get(registration) ?? now() + (isOpen ? 0 : OPENING_MS);
    const isDue = now() >= dueAt;
    this.#checkAt.set(registration, isDue ? Infinity : dueAt);
    if (isDue) void this.#check(registration, url);
  }

  async #check(registration: Registration, url: URL): Promise<void> {
    const resolved = await lookup(hostOf(url), { all: true }).catch(() => []);
    const addresses = resolved.map(({ address }) => address);
    // Another machine is a proxy, or the host of this container.
    if (addresses.length === 0 || !addresses.every(isOfThisMachine)) return;
    if (this.#hasPort(url) && addresses.some((address) => this.#listensAt(address))) return;
    // A proxy on this machine, or another server of the program, may listen there.
    const refusals = await Promise.all(addresses.map((address) => isRefused(address, portOf(url))));
    if (refusals.includes(false) || !registration.isOffered) return;
    this.#checkAt.set(registration, now() + REMINDER_MS);
    const remedy = this.#hasPort(url) && this.#server.listening ? "Listen at 0.0.0.0" : "Listen there";
    this.#owner.logError(
      `${registration.label}: nobody can call it, because nothing listens at ${url.host}. ` +
        `Its server ${this.#describeServer()}. ${remedy}, or register the address at which callers reach the server`,
    );
  }

  #listensAt(address: string): boolean {
    if (!this.#server.listening || typeof this.#address === "string") return false;
    const own = this.#address?.address;
    return own === address || own === "::" || (own === "0.0.0.0" && isIPv4(address));
  }

  #describeServer(): string {
    if (!this.#server.listening || this.#address === null) return "does not listen";
    if (typeof this.#address === "string") return `listens at ${this.#address}`;
    const { address, port } = this.#address;
    return `listens at ${isIPv6(address) ? `[${address}]` : address}:${port}`;
  }
}

function urlOf({ url }: Registration): URL | undefined {
  return URL.parse(url) ?? undefined;
}

/** A timeout or another error does not show that nothing listens. */
async function isRefused(address: string, port: number): Promise<boolean> {
  const socket = createConnection(port, address).unref();
  try {
    await once(socket, "connect", { signal: AbortSignal.timeout(CONNECT_MS) });
    return false;
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === "ECONNREFUSED";
  } finally {
    socket.destroy();
  }
}
