// Lets the scenarios drive the TypeScript SDK. ../README.md describes the orders.

import { createInterface } from "node:readline";
import { Client, RollcallError } from "../../../sdk/typescript/dist/index.js";

/** One client, with the instance that it keeps alive and the service that it follows. Each order is a method. */
class Driver {
  #client;
  #kept;
  #directory;
  #watched = new Set();
  #changes = [];
  #watchEnd;

  constructor({ endpoints, token, tenant, fixed, ca, timeout_ms }) {
    const optional = { fixedEndpoints: fixed || undefined, ca: ca ?? undefined, timeoutMs: timeout_ms ?? undefined };
    this.#client = new Client({ endpoints, token, tenant, ...optional });
  }

  async find({ name }) {
    const ids = (await this.#client.find({ name })).map(({ id }) => id);
    return { ids, stale: this.#client.stalenessMs !== undefined };
  }

  async find_many({ name, count }) {
    await Promise.all(Array.from({ length: count }, () => this.#client.find({ name })));
  }

  async register({ id, name, url }) {
    await this.#client.registerOnce({ id, name, url, ttl_ms: 3_600_000 });
  }

  deregister({ id }) {
    return this.#client.deregister(id);
  }

  async keep({ id, name, url }) {
    this.#kept = await this.#client.register({ id: id ?? undefined, name, url });
  }

  report({ status }) {
    this.#kept.report({ status });
  }

  async stop({ pause_ms }) {
    const stopping = this.#kept.stop({ pauseMs: pause_ms });
    if (pause_ms === 0) await stopping;
  }

  state() {
    return { state: this.#kept.state };
  }

  end() {
    return this.#kept.close();
  }

  crash() {
    return this.#kept.crash(new (class RuntimeError extends Error {})("a secret"));
  }

  async watch({ name }) {
    this.#directory = await this.#client.directory({ name });
    this.#follow(this.#client.watch({ name })).then(
      () => (this.#watchEnd = "without an error"),
      (error) => (this.#watchEnd = error),
    );
  }

  view() {
    if (this.#watchEnd) return { error: `the watch has ended: ${this.#watchEnd}` };
    return { views: [[...this.#watched], this.#directory.instances.map(({ id }) => id)] };
  }

  changes() {
    return { changes: this.#changes };
  }

  staleness() {
    return { stale: this.#directory.stalenessMs !== undefined };
  }

  async open({ by, text, wait, renew_sessions }) {
    const wanted = by === "result" ? (await this.#client.search(text))[0] : { [by]: text };
    this.#directory = await this.#client.directory(wanted, { wait, renewSessions: renew_sessions });
  }

  instances() {
    return { statuses: Object.fromEntries(this.#directory.instances.map(({ id, status }) => [id, status])) };
  }

  async call({ count, cancel_ms, at_once }) {
    const outcomes = [];
    let begun = 0;
    const callInTurn = async () => {
      while (begun++ < count) outcomes.push(await this.#callOnce(AbortSignal.timeout(cancel_ms)));
    };
    await Promise.all(Array.from({ length: at_once }, callInTurn));
    return { outcomes };
  }

  async send({ method, url, headers, body }) {
    try {
      const response = await this.#directory.fetch(url, { method, headers, body });
      return { status: response.status, headers: Object.fromEntries(response.headers), body: await response.text() };
    } catch (error) {
      if (!(error instanceof RollcallError)) throw error;
      return { failure: String(error) };
    }
  }

  async pick({ name }) {
    return { ids: [this.#directory.pick().id, (await this.#client.pick({ name }, { strategy: "round_robin" })).id] };
  }

  async #callOnce(signal) {
    try {
      return await (await this.#directory.fetch("http://agent", { method: "POST", signal })).text();
    } catch (error) {
      if (error !== signal.reason && !(error instanceof RollcallError)) throw error;
      return error === signal.reason ? "cancelled" : "failed";
    }
  }

  async #follow(watch) {
    for await (const event of watch) {
      if (event.type === "snapshot") {
        this.#watched = new Set(event.instances.map(({ id }) => id));
        continue;
      }
      this.#changes.push(`${event.type} ${event.instance.id}`);
      this.#watched[event.isGone ? "delete" : "add"](event.instance.id);
    }
  }
}

let driver;
for await (const line of createInterface({ input: process.stdin })) {
  const order = JSON.parse(line);
  let answer;
  try {
    if (order.do === "connect") driver = new Driver(order);
    else answer = await driver[order.do](order);
  } catch (error) {
    if (!(error instanceof RollcallError)) throw error;
    answer = { error: String(error), code: error.code ?? null, may_have_been_applied: !!error.mayHaveBeenApplied };
  }
  console.log(JSON.stringify(answer ?? {}));
}
