// gRPC with xDS. The manual gives the clients, and the file that GRPC_XDS_BOOTSTRAP names.
import { promisify } from "node:util";
import grpc from "@grpc/grpc-js";
import { host, loadBlock, name, port, role, serveCaller } from "./program.mjs";

const method = "/test.Web/Name";
const encode = (message) => Buffer.from(message);
const decode = (bytes) => bytes.toString();

if (role === "caller") {
  const { web, webInEurope } = await loadBlock();
  const client = process.env.LOOKUPS === "filtered" ? webInEurope : web;
  const request = promisify(client.makeUnaryRequest).bind(client);
  serveCaller(() => request(method, encode, decode, "name?", { deadline: Date.now() + 8000 }));
} else {
  const server = new grpc.Server();
  server.register(method, (_call, answer) => answer(null, name), encode, decode, "unary");
  await promisify(server.bindAsync).call(server, `${host}:${port}`, grpc.ServerCredentials.createInsecure());
  process.on("SIGTERM", () => server.tryShutdown(() => process.exit()));
}
