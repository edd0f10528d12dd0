// What the nodes of the cluster say about it, in words.

import { connection, count, list, number } from "./common.js";

export const LAG_MAX = 1000;

const NAMES = ["", "one node", "two nodes"];

/** What follows the word "node": its name, or its number if it has none. A node and its replacement share a name. */
export function nodeName(id) {
  const { members } = connection.status;
  const { name, peer_address } = members.find(({ node_id }) => node_id === id) ?? {};
  return !name || name === peer_address ? String(id) : members.filter((member) => member.name === name).length > 1 ? `${name} (${id})` : name;
}

/** "alpha", or "Node 2". */
export const nodeTitle = (id) => (nodeName(id) === String(id) ? `Node ${id}` : nodeName(id));

/** How many nodes the cluster can lose. */
export function quorum({ members, leader_id, node_id }) {
  const voters = members.filter(({ role }) => role === "voter");
  const silent = voters.filter(({ reachable }) => !reachable);
  const spare = voters.length - silent.length - Math.floor(voters.length / 2) - 1;
  if (leader_id === null) return silent.length ? `Node ${nodeName(node_id)} gets no answer from ${list(silent.map((each) => `node ${nodeName(each.node_id)}`))}.` : "The voters elect a leader.";
  if (voters.length === 1) return "The cluster has one voter, so it does not survive the loss of this node.";
  const answer = silent.length ? `${voters.length - silent.length} of ${voters.length} voters answer` : `All ${voters.length} voters answer`;
  if (spare <= 0) return `${answer}, so the cluster does not survive the loss of another node.`;
  return `${answer}, so the cluster survives the loss of ${NAMES[spare] ?? `${spare} nodes`}${silent.length ? " more" : ""}.`;
}

/** The state of a node, as the node that answers sees it. */
export function health({ node_id, reachable, lag_entries, warnings }, status) {
  if (node_id === status.node_id && status.leader_id === null) return ["degraded", "no leader"];
  if (!reachable) return ["error", warnings?.some(({ name }) => name === "disk_hangs") ? "disk hangs" : "no answer"];
  if (lag_entries > LAG_MAX) return ["degraded", `${number(lag_entries)} behind`];
  return warnings?.length ? ["degraded", count(warnings.length, "warning")] : ["active", "answers"];
}

export const role = (member, status) => (member.node_id === status.leader_id ? "leader" : member.role);

const WARNINGS = {
  other_cluster: "Cluster", state_differs: "Data", issuer_keys: "Logins", checks_contradicted: "Checks", checks_without_result: "Checks",
  name_servers: "Name servers", audit_hangs: "Audit log",
  disk_space: "Disk", disk_hangs: "Disk", clock_offset: "Clock", slow_flush: "Disk", filesystem: "File system", open_files: "Open files",
  tls_expiry: "Certificate", tls_files: "Certificate", peer_tls_expiry: "Certificate for nodes", peer_tls_files: "Certificate for nodes",
};

/** "Certificate of node alpha". */
export const warning = (name, node) => `${WARNINGS[name] ?? name} of node ${nodeName(node)}`;
