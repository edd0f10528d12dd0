import assert from "node:assert/strict";
import { readdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { test } from "node:test";
import { HOME, ROLLCALL, run, SDK, scratch } from "./support.js";

test("the manual's integration test passes in two runs at once, and leaves no data", async (t) => {
  const page = readFileSync(join(HOME, "../../docs/guides/integration-tests.md"), "utf8");
  const [, code] = page.match(/```js\n(.*?)```/s);
  const cwd = scratch(t);
  writeFileSync(join(cwd, "orders.test.mjs"), code.replace("rollcall-client", SDK));
  symlinkSync(resolve(ROLLCALL), join(cwd, "rollcall"));
  // With this runner's NODE_TEST_CONTEXT, the inner one would run no files.
  const env = { PATH: `${cwd}:${process.env.PATH}`, TMPDIR: cwd, NODE_TEST_CONTEXT: undefined };
  const runs = [1, 2].map(() => run(t, [process.execPath, "--test", "--test-reporter=tap"], { cwd, env }));
  for (const output of await Promise.all(runs)) assert.match(output, /^ok 1 - a caller finds the service$/m);
  assert.deepEqual(readdirSync(cwd).sort(), ["orders.test.mjs", "rollcall"]);
});
