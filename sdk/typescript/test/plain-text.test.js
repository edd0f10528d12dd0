// A token travels in plain text only on loopback, or where the user wrote `http://`.

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { Client } from "../dist/index.js";
import { urlOf } from "../dist/scheme.js";
import { readSettings } from "../dist/settings.js";
import { HOME, scratch, serve } from "./support.js";

/** A node with plain HTTP. Linux connects its `beyondLoopback` to loopback, but the text is not that of loopback. */
async function plainNode(t, headers = {}) {
  const server = await serve(t, (request, response) => {
    server.tokens.push(request.headers.authorization);
    response.writeHead(200, { "rollcall-cluster": "c", ...headers }).end('{"services": []}');
  });
  return Object.assign(server, { tokens: [], beyondLoopback: `0.0.0.0:${server.address().port}` });
}

test("schemes are those of the shared cases", () => {
  const cases = JSON.parse(readFileSync(join(HOME, "../../tests/contract/schemes.json"), "utf8"));
  for (const { token, given, member, scheme } of cases) {
    const settings = readSettings({ endpoints: given, token: token ? "secret" : undefined });
    const url = member ? new URL(urlOf(member, settings.memberScheme)) : settings.endpoints[0];
    assert.equal(url.protocol, `${scheme}:`, `${given} ${member}`);
  }
});

test("a token from any source makes an endpoint beyond loopback https, unless http is written", async (t) => {
  const [node, tokenFile] = [await plainNode(t), join(scratch(t), "token")];
  writeFileSync(tokenFile, "secret");
  for (const source of [{ token: "secret" }, { tokenFile }]) {
    await assert.rejects(new Client({ endpoints: node.beyondLoopback, ...source }).find(), /write http:\/\//);
  }
  assert.deepEqual(node.tokens, []);
  await new Client({ endpoints: `http://${node.beyondLoopback}`, tokenFile }).find();
  assert.deepEqual(node.tokens, ["Bearer secret"]);
});

test("a member beyond loopback gets the token in plain text only if http is written", async (t) => {
  const member = await plainNode(t);
  const list = JSON.stringify({ cluster: "c", epoch: 0, index: 1, addresses: [member.beyondLoopback] });
  const first = await plainNode(t, { "rollcall-members": list });
  const withoutScheme = new Client({ endpoints: first.url.replace("http://", ""), token: "secret" });
  const withHttp = new Client({ endpoints: first.url, token: "secret" });
  t.after(() => Promise.all([withoutScheme.close(), withHttp.close()]));
  await Promise.all([withoutScheme.find(), withHttp.find()]);
  first.end();
  await assert.rejects(withoutScheme.find(), /write http:\/\//);
  assert.ok(!member.tokens.includes("Bearer secret"));
  await withHttp.find();
  assert.ok(member.tokens.includes("Bearer secret"));
});
