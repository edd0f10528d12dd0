// Changes of the cluster's nodes. Each dialog first shows what a dry run says.

import { Problem, ask, button, choice, connection, h, list, nodeName, nodeTitle, path, read, trouble, write } from "./common.js";

const consequences = ({ voters, learners, quorum_before, quorum, warnings }) => [
  h("p", `Then the voters are ${list(voters.map(nodeName))}${learners.length ? `, and the learners ${list(learners.map(nodeName))}` : ""}. `,
    `${quorum} must agree on each change, before it was ${quorum_before}.`),
  warnings.length > 0 && h("ul.notice", warnings.map((warning) => h("li", warning))),
];

/** Opens the dialog of a change, which is a method, a path and a body. `choose` shows what the user can choose. */
function open({ action, title, number = null, effect, done }, change, choose) {
  /** What the dry run says. */
  let plan = null;
  let isAsked = false;
  const send = (condition) => {
    const [method, path, body] = change();
    return write(method, `${path}?${condition}`, body);
  };
  const look = async (update) => {
    isAsked = true;
    plan = null;
    plan = await send("dry_run").catch((error) => error);
    update();
  };
  ask({
    title, action, number, counted: `${typeof number === "string" ? "Name" : "Number"} of the node`,
    isReady: () => plan && !(plan instanceof Error),
    text: ({ isOver }, update) => {
      if (isOver) return null;
      if (!isAsked) look(update);
      const result = plan instanceof Problem ? trouble(plan) : plan instanceof Error ? h("p.notice", "The node does not answer.") : plan && consequences(plan);
      return [h("p", effect), choose?.(() => look(update)), result ?? h("p.soft", "Asking the leader …")];
    },
    run: async () => (await send(`if_membership=${plan.membership_index}`), done()),
    current: async () => {
      const { leader_id, members } = await read("api/cluster/status");
      return `${leader_id ? `node ${nodeName(leader_id)} leads` : "no node leads"}; ${members.map(({ node_id, role }) => `node ${nodeName(node_id)} is a ${role}`).join(", ")}`;
    },
  });
}

/** The voters that could lead. */
export const candidates = () => connection.status.members.filter(({ role, node_id }) => role === "voter" && node_id !== connection.status.leader_id);

export function transfer() {
  const others = candidates();
  const action = "Transfer leadership";
  let target = (others.find(({ reachable }) => reachable) ?? others[0]).node_id;
  const effect = `Another voter takes over from node ${nodeName(connection.status.leader_id)}. Writes wait for some milliseconds.`;
  open({ action, title: action, effect, done: () => `Node ${nodeName(target)} leads the cluster.` }, () => ["POST", "api/cluster/leader", { node_id: target }],
    (again) => choice("Voter", String(target), others.map(({ node_id, reachable }) => [node_id, `${nodeTitle(node_id)}${reachable ? "" : ", does not answer"}`]), (chosen) => {
      target = Number(chosen);
      again();
    }));
}

/** The buttons for one node. */
export function changes({ node_id: id, role }) {
  const at = path`api/cluster/members/${id}`;
  const name = nodeName(id);
  const [action, next, more] = role === "voter" ? ["Demote", "learner", " It keeps a copy of the registry and serves requests, but has no vote."] : ["Promote", "voter", ""];
  const turn = { action, title: `${action} node ${name}`, effect: `Node ${name} becomes a ${next}.${more}`, done: () => `Node ${name} is a ${next}.` };
  return [
    button(action, () => open(turn, () => ["POST", `${at}/${action.toLowerCase()}`])),
    button("Remove", () => open({
      action: "Remove", title: `Remove node ${name}`, number: name === String(id) ? id : name, done: () => `Node ${name} was removed.`,
      effect: `Node ${name} leaves the cluster and stops. It needs an empty data directory to join again.`,
    }, () => ["DELETE", at])),
  ];
}
