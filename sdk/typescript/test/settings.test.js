import assert from "node:assert/strict";
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { Client, SettingsError } from "../dist/index.js";
import { HOME, scratch, serve } from "./support.js";

/** A node that has no instances. Its `requests` are those that it got. */
async function emptyNode(t) {
  const server = await serve(t, (request, response) => {
    server.requests.push(request);
    response.end('{"services": []}');
  });
  return Object.assign(server, { requests: [] });
}

function setVariables(t, variables) {
  for (const [name, value] of Object.entries(variables)) {
    process.env[`ROLLCALL_${name}`] = value;
    t.after(() => delete process.env[`ROLLCALL_${name}`]);
  }
}

test("variables count unless they are blank, and options come first", async (t) => {
  const node = await emptyNode(t);
  setVariables(t, { ENDPOINTS: ` "${node.url}/proxy/," `, TOKEN: "secret\r", TENANT: "acme", CA: " " });
  await new Client().find();
  await new Client({ token: "other", tenant: "team" }).find();
  assert.deepEqual(
    node.requests.map(({ url, headers }) => [url.split("?")[0], headers.authorization, headers["x-tenant-id"]]),
    [
      ["/proxy/api/services", "Bearer secret", "acme"],
      ["/proxy/api/services", "Bearer other", "team"],
    ],
  );
});

test("a token file may be renewed, in any encoding that Windows saves", async (t) => {
  const [node, tokenFile] = [await emptyNode(t), join(scratch(t), "token")];
  writeFileSync(tokenFile, "\ufefffirst\r\n");
  const client = new Client({ endpoints: node.url, tokenFile });
  await client.find();
  writeFileSync(tokenFile, "\ufeffsecond\r\n", "utf16le");
  await client.find();
  writeFileSync(tokenFile, "");
  await client.find();
  rmSync(tokenFile);
  await client.find();
  const tokens = node.requests.map(({ headers }) => headers.authorization.replace("Bearer ", ""));
  assert.deepEqual(tokens, ["first", "second", "second", "second"]);
});

test("a wrong setting names its cause, and never a secret", (t) => {
  const pem = join(scratch(t), "ca.pem");
  writeFileSync(pem, "-----BEGIN CERTIFICATE-----\n");
  const cases = [
    [{ endpoints: " , " }, /no endpoint/],
    [{ endpoints: "ftp://node" }, /neither https nor http/],
    [{ endpoints: "node:port" }, /no valid host and port/],
    [{ endpoints: "mdns:" }, /local network/],
    [{ endpoints: "http://me:hunter2@node" }, /no user/],
    [{ endpoints: "http://node:7900", ca: pem }, /use https/],
    [{ ca: "missing.pem" }, /cannot read the certificate authority missing.pem/],
    [{ ca: join(HOME, "package.json") }, /not a PEM file/],
    [{ clientCert: pem }, /give both/],
    [{ clientCert: pem, clientKey: pem }, /cannot use the client certificate/],
    [{ token: "hunter2\nhunter2" }, /the token is empty, or has characters/],
    [{ token: "a", tokenFile: pem }, /not both/],
    [{ timeoutMs: 0 }, /more than 0/],
  ];
  for (const [options, cause] of cases) {
    assert.throws(
      () => new Client(options),
      (error) => error instanceof SettingsError && cause.test(error.message) && !error.message.includes("hunter2"),
      JSON.stringify(options),
    );
  }
  setVariables(t, { FIXED_ENDPOINTS: "maybe" });
  assert.throws(() => new Client(), /ROLLCALL_FIXED_ENDPOINTS must be true or false/);
});
