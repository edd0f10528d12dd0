// gRPC with xDS. The manual gives the client `web`, and the file that GRPC_XDS_BOOTSTRAP names.
import { promisify } from "node:util";
import grpc from "@grpc/grpc-js";
import { host, loadBlock, name, port, role, serveCaller } from "./program.mjs";

const method = "/test.Web/Name";
const encode = (message) => Buffer.from(message);
const decode = (bytes) => bytes.toString();

if (role === "caller") {
  const { web } = await loadBlock();
  const request = promisify(web.makeUnaryRequest).bind(web);
  serveCaller(() => request(method, encode, decode, "", { deadline: Date.now() + 8000 }));
} else {
  const server = new grpc.Server();
  server.register(method, (_call, answer) => answer(null, name), encode, decode, "unary");
  await promisify(server.bindAsync).call(server, `${host}:${port}`, grpc.ServerCredentials.createInsecure());
  process.on("SIGTERM", () => server.tryShutdown(() => process.exit()));
}
