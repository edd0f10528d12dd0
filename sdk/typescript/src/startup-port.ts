// Rule 25: shows a platform that callers can find this program, by a TCP port that opens then.

import { once } from "node:events";
import { createServer, type ListenOptions } from "node:net";
import { asError, hasCode } from "./errors.js";
import type { Requests } from "./requests.js";
import { now, sleep } from "./time.js";
import type { Instance } from "./types.js";

/** The pause between two questions grows with the wait, so that instances that never start cost the nodes little. */
const PAUSE_MS_MIN = 250;
const PAUSE_MS_MAX = 5_000;

const LISTEN_PAUSE_MS = 1_000;

/** Of the instances of one client, the oldest has the port. */
export class StartupPort {
  readonly #requests: Requests;
  readonly #address: ListenOptions;
  #turn: Promise<void> = Promise.resolve();

  constructor(requests: Requests, address: ListenOptions) {
    this.#requests = requests;
    this.#address = address;
  }

  /** Opens the port once the instance is active, and until `end` aborts. */
  follow(instance: Instance, end: AbortSignal): void {
    this.#turn = this.#turn.then(async () => {
      await this.#untilActive(instance, end);
      for (let hasSaid = false; !end.aborted; ) {
        try {
          await this.#accept(end);
        } catch (error) {
          // The workers of one server share their variables, so another one may have the port.
          if (!hasSaid && !end.aborted && (error as NodeJS.ErrnoException).code !== "EADDRINUSE") {
            hasSaid = true;
            this.#requests.nodes.settings.log(`cannot open the startup port: ${asError(error).message}`);
          }
          await sleep(LISTEN_PAUSE_MS, end, false);
        }
      }
    });
  }

  /** Only the nodes know the status, because it includes their checks and the orders of operators. */
  async #untilActive({ id, status }: Instance, end: AbortSignal): Promise<void> {
    for (let beganAt = now(), hasSaid = false; status !== "active" && !end.aborted; ) {
      await sleep(Math.min(Math.max((now() - beganAt) / 10, PAUSE_MS_MIN), PAUSE_MS_MAX), end, false);
      try {
        status = (await this.#requests.instance(id, { signal: end })).status;
      } catch (error) {
        if (hasSaid || !hasCode(error, "forbidden")) continue;
        hasSaid = true;
        this.#requests.nodes.settings.log(`cannot learn whether ${id} is active: ${asError(error).message}`);
      }
    }
  }

  async #accept(end: AbortSignal): Promise<void> {
    const server = createServer((socket) => socket.destroy()).unref();
    // Otherwise the primary of `node:cluster` would listen for its workers.
    server.listen({ ...this.#address, exclusive: true, signal: end });
    await once(server, "close", { signal: end });
  }
}
