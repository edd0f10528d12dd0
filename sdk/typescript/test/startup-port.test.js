import assert from "node:assert/strict";
import { once } from "node:events";
import { createConnection } from "node:net";
import { test } from "node:test";
import { connect, node, reservePort, until } from "./support.js";

const url = "http://127.0.0.1:9";

test("the startup port is open from the first active status to the end", async (t) => {
  const [endpoint, port] = [await node(t), await reservePort()];
  const isOpen = async () => {
    const socket = createConnection(port, "127.0.0.1");
    const [{ status }] = await Promise.allSettled([once(socket, "connect")]);
    socket.destroy();
    return status === "fulfilled";
  };
  t.after(() => delete process.env.ROLLCALL_STARTUP_PORT);
  process.env.ROLLCALL_STARTUP_PORT = `127.0.0.1:${port}`;
  const [client, otherWorker] = [connect(t, endpoint), connect(t, endpoint)];

  const me = await client.register({ name: "web", url, status: "maintenance" });
  assert.equal(await isOpen(), false);
  me.report({ status: "active" });
  await until("the port is open", isOpen);
  const other = await otherWorker.register({ name: "web", url });
  await me.close();
  await until("the other worker has the port", isOpen);
  await other.close();
  await until("the port is closed", async () => !(await isOpen()));
  assert.deepEqual([client.warnings, otherWorker.warnings], [[], []]);

  for (const text of ["0", "70000", "web:80", "tcp://10.0.0.1:80"]) {
    process.env.ROLLCALL_STARTUP_PORT = text;
    assert.throws(() => connect(t, endpoint), /ROLLCALL_STARTUP_PORT must be a port/);
  }
});
