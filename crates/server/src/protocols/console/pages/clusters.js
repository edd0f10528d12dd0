// Other clusters that share instances with this one.

import {
  age, ask, atNode, button, bytes, connection, copier, count, h, mayOperateCluster, none, number, path, recent, section, shown, state, table, write,
} from "./common.js";

const COLUMNS = "Cluster|State|Last contact.num.wide|Instances from it.num.wide|Refused here.num.wide|Revisions behind.num.wide|Refused there.num.wide|.num";
const DIRECTIONS = { send: "gets instances", receive: "sends instances", both: "sends and gets instances" };

export default {
  every: 5000,
  load: async () => ({ federation: await recent("api/federation") }),

  draw: ({ data: { federation } }) => [
    h("div.head", h("h1", "Clusters"), federation.peers && h("p", federation.peers.length
      ? `This cluster shares instances with ${count(federation.peers.length, "other cluster")}.` : "This cluster shares no instances with others.")),
    shown(federation, ({ peers }) => (peers.length ? table("Clusters", COLUMNS, peers.map(row)) : none("Operators add a cluster by ", h("code", "rollcall federation add"), "."))),
    federation.peers?.length > 0 && leader(federation),
    federation.public_key && section("The key of this cluster", h("span.push", copier(federation.public_key, "the key")), h("p.mono.note", federation.public_key)),
  ],
};

/** Only the leader sends, so only it knows how far that is. */
function leader({ node_id, leader_id }) {
  const leader = connection.status.members.find((member) => member.node_id === leader_id);
  return leader && leader_id !== node_id && h("p.soft", "Only the leader knows how far the other clusters are behind. ", atNode(leader));
}

function condition({ paused, leaving, receiving, sending }) {
  if (leaving || paused) return state("maintenance", leaving ? "leaving" : "paused");
  if (sending?.state === "failing") return state("error", "does not answer");
  if (receiving?.stale) return state("error", "silent");
  return receiving?.resync_received !== undefined || sending?.state === "resyncing" ? state("degraded", "copies everything") : state("active", "connected");
}

function row(peer) {
  const { name, direction, paused, leaving, receiving, sending } = peer;
  const action = paused ? "Resume" : "Pause";
  return [name, [name, h("small", DIRECTIONS[direction])], condition(peer), receiving && (age(receiving.heard_at) ?? "never"),
    receiving && [number(receiving.instances), h("small", bytes(receiving.bytes))], receiving && number(receiving.lacking),
    Number.isInteger(sending?.lag) && number(sending.lag), sending && number(sending.refused),
    mayOperateCluster() && !leaving && button(action, () => turn(name, action), `${action} ${name}`)];
}

const turn = (name, action) => ask({
  title: `${action} the cluster ${name}`, action,
  text: () => h("p", action === "Resume" ? `This cluster and ${name} exchange changes again, also those that they have missed.`
    : `This cluster and ${name} exchange no changes until an operator resumes it. If that takes long, the copies of its instances expire.`),
  run: async () => (await write("POST", `${path`api/federation/peers/${name}`}/${action.toLowerCase()}`), `${name} was ${action.toLowerCase()}d.`),
});
