// For Jest, which has its own `require` and its own global classes.

const { once } = require("node:events");
const { createServer } = require("node:http");
const { Client, RefusedError } = require("rollcall-client");

test("a program registers itself, and calls itself", async () => {
  const server = createServer((request, response) => request.pipe(response));
  await once(server.listen(Number(process.env.PORT), "127.0.0.1"), "listening");
  const client = new Client();
  try {
    client.stopOnSignal(server);
    const tools = [{ name: "echo", inputSchema: { type: "object" } }];
    await client.register({ name: "web", url: await client.ownUrl(server.address().port), tools });
    const directory = await client.directory({ task: "echo" });
    const response = await directory.fetch("/", { method: "POST", body: "Hello" });
    expect(await response.text()).toBe("Hello");
    await expect(client.pick({ name: "nobody" })).rejects.toBeInstanceOf(RefusedError);
  } finally {
    await client.close();
    server.close();
  }
}, 60_000);
