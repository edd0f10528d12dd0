// Is loaded before a framework, so that none can send telemetry or reach a model, whatever its settings are.

import { Socket } from "node:net";

const { connect } = Socket.prototype;

Socket.prototype.connect = function (...given) {
  const [options, hostAfterPort] = given.flat();
  const host = options?.host ?? (typeof hostAfterPort === "string" ? hostAfterPort : "localhost");
  if (host === "127.0.0.1" || host === "localhost") return connect.apply(this, given);
  console.error(`refused a connection beyond loopback, to ${host}`);
  process.exit(1);
};
