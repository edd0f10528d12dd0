// What the views share. A browser learns of a module's imports only once it has the module. So the node puts these files here themselves, in
// this order and without their imports, which take one line. No two of them declare the same name.
export * from "./url.js";
export * from "./words.js";
export * from "./dom.js";
export * from "./marks.js";
export * from "./session.js";
export * from "./api.js";
export * from "./parts.js";
export * from "./identity.js";
export * from "./connection.js";
export * from "./visible.js";
export * from "./quorum.js";
export * from "./sync.js";
export * from "./why.js";
export * from "./filters.js";
export * from "./differences.js";
export * from "./log.js";
export * from "./dialog.js";
export * from "./hosts.js";
export * from "./down.js";
export * from "./maintenance.js";
export * from "./troubled.js";
export * from "./attention.js";
export * from "./goto.js";
export * from "./rail.js";
export * from "./signin.js";
export * from "./stream.js";
