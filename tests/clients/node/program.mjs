// What all test programs share. Each is started as `node PROGRAM ROLE NAME PORT BLOCK`.
import { once } from "node:events";
import { createServer, get } from "node:http";
import { text } from "node:stream/consumers";

export const host = "127.0.0.1";
export const [role, name] = process.argv.slice(2);
export const port = Number(process.argv[4]);

/** Loads the module that has the manual's block. */
export function loadBlock() {
  return import(process.argv[5]);
}

/** Answers with the program's name until `stayRegistered` returns, and then finishes its calls. */
export async function serveReplica(stayRegistered) {
  const stopping = new AbortController();
  process.on("SIGTERM", () => stopping.abort());
  const server = createServer((_request, response) => response.end(name));
  await once(server.listen(port, host), "listening");
  await stayRegistered(stopping.signal, host, port);
  server.close();
}

/** Makes one call for each request. */
export function serveCaller(call) {
  const server = createServer(async (_request, response) => {
    try {
      response.end(await call());
    } catch (error) {
      response.writeHead(502).end(error.message);
    }
  });
  server.listen(port, host);
}

/** Returns a function that calls the current addresses in turn, because these libraries have no load balancer. */
export function inTurn(currentAddresses) {
  let turn = 0;
  return async () => {
    const addresses = currentAddresses();
    if (addresses.length === 0) {
      throw new Error("no instance is known");
    }
    turn += 1;
    const request = get(`http://${addresses[turn % addresses.length]}`, { agent: false });
    const [response] = await once(request, "response");
    return text(response);
  };
}
