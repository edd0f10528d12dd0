import assert from "node:assert/strict";
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { example, HOME, ROLLCALL, reservePort, run, scratch, start, until } from "./support.js";

/** Returns a new project that has the package. */
async function installArchive(t) {
  const cwd = scratch(t);
  const npm = ["npm", "--offline", "--no-audit", "--no-update-notifier", "--cache", join(cwd, "cache")];
  await run(t, [...npm, "pack", "--ignore-scripts", HOME], { cwd });
  writeFileSync(join(cwd, "package.json"), "{}");
  await run(t, [...npm, "install", `./${readdirSync(cwd).find((name) => name.endsWith(".tgz"))}`], { cwd });
  return cwd;
}

test("the package has the version of the program, and no dependencies", async (t) => {
  const { version, dependencies } = JSON.parse(readFileSync(join(HOME, "package.json")));
  assert.equal((await run(t, [ROLLCALL, "--version"])).split(/\s/)[1], version);
  assert.equal(dependencies, undefined);
});

test("the archive loads as CommonJS, and each form knows the errors of the other", async (t) => {
  const cwd = await installArchive(t);
  const program = `const assert = require("node:assert");
    const required = require("rollcall-client");
    import("rollcall-client").then((imported) => {
      assert.deepEqual(Object.keys(required).sort(), Object.keys(imported));
      for (const [one, other] of [[required, imported], [imported, required]]) {
        class Special extends other.SettingsError {}
        const { RollcallError, SettingsError, RefusedError } = other;
        const isOf = (error) => [RollcallError, SettingsError, RefusedError, Special].map((each) => error instanceof each);
        assert.deepEqual(isOf(new one.SettingsError("")), [true, true, false, false]);
        assert.deepEqual(isOf(new Special("")), [true, true, false, true]);
        assert.deepEqual(isOf(null), [false, false, false, false]);
      }
    });`;
  writeFileSync(join(cwd, "program.cjs"), program);
  // Node can require an ES module, but Jest cannot without settings. The package has its CommonJS form for that.
  await run(t, [process.execPath, "--no-require-module", "program.cjs"], { cwd });
  const installed = join(cwd, "node_modules/rollcall-client");
  const { require, types } = JSON.parse(readFileSync(join(installed, "package.json"))).exports["."];
  for (const file of [require.types, types]) assert.match(readFileSync(join(installed, file), "utf8"), /Client/);
});

test("from its archive, the README's example outlives a node and a replica, with TLS and tokens", async (t) => {
  const cwd = await installArchive(t);
  writeFileSync(join(cwd, "server.mjs"), example("createServer").replace("listen(port)", 'listen(port, "127.0.0.1")'));
  writeFileSync(
    join(cwd, "caller.mjs"),
    example("greeters").replace("count < 60", "true").replace("sleep(1000)", "sleep(200)"),
  );

  const names = ["n1", "n2", "n3"];
  // The peer port is the one after the client port.
  const ports = await Promise.all(names.map(() => reservePort(2)));
  const machines = names.flatMap((name, index) => ["--node", `${name},127.0.0.1:${ports[index]}`]);
  await run(t, [ROLLCALL, "cluster", "init", "prod", ...machines, "--data-dir", "data", "--backup-dir", "backups"], {
    cwd,
  });
  const serve = (name) => start(t, [ROLLCALL, "serve", "--config", `prod/${name}/node.toml`], { cwd });
  const nodes = names.map(serve);
  const operate = (line) => run(t, [ROLLCALL, "--client-config", "prod/client.toml", ...line.split(" ")], { cwd });
  await operate("cluster wait --ready --voters 3");
  await operate("tenant access set strict");
  const [token] = /rctoken-\S+/.exec(
    await operate("token create --role agent --tenant default --exact-service greeter"),
  );
  writeFileSync(join(cwd, "web.token"), `${token}\n`);

  // One address is enough.
  const env = {
    ROLLCALL_ENDPOINTS: `127.0.0.1:${ports[0]}`,
    ROLLCALL_CA: "prod/client-ca.pem",
    ROLLCALL_TOKEN_FILE: "web.token",
  };
  const greeter = async (ROLLCALL_ENDPOINTS = env.ROLLCALL_ENDPOINTS) => {
    const port = await reservePort();
    const child = start(t, [process.execPath, "server.mjs", port], { cwd, env: { ...env, ROLLCALL_ENDPOINTS } });
    await until("the replica is registered", async () => (await operate("discover greeter")).includes(`:${port}`));
    return Object.assign(child, { port });
  };
  const [first, second] = [await greeter(), await greeter()];
  const distrustful = start(t, [process.execPath, "caller.mjs"], {
    cwd,
    env: { ROLLCALL_ENDPOINTS: `https://127.0.0.1:${ports[2]}` },
  });
  const caller = start(t, [process.execPath, "caller.mjs"], { cwd, env });
  const isGreetedBy = async (...replicas) => {
    caller.output = "";
    for (const { port } of replicas) await caller.says(`Hello from port ${port}`);
  };
  await isGreetedBy(first, second);

  nodes[0].kill("SIGKILL");
  const third = await greeter(`127.0.0.1:${ports[1]}`);
  await isGreetedBy(third, second, first);
  // A call that is under way would rightly fail, so the caller rests meanwhile, just after an answer.
  await new Promise((resolve) => caller.stdout.once("data", () => resolve(caller.kill("SIGSTOP"))));
  second.kill("SIGKILL");
  await second.exit;
  caller.kill("SIGCONT");
  await until("its lease has expired", async () => !(await operate("discover greeter")).includes(`:${second.port}`));
  await isGreetedBy(first, third);
  assert.equal(await distrustful.exit, 1);
  assert.match(distrustful.output, /ROLLCALL_CA/);
  assert.equal((await operate("history greeter")).match(/^.*expired.*$/gm).length, 1);
});
