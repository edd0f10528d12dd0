// What operators do with instances: maintenance, drain and deregistration, for one or many.

import { Problem, button, count, h, list, may, mayDeregister, number, oneValue, path, read, write } from "./common.js";
import { ask } from "./dialog.js";

const AT_ONCE = 4;
const UNTYPED_MAX = 9;
const SHOWN_MAX = 3;

const RETURN = ["get", "new work again, unless another problem prevents it."];

/** `effect` begins with a verb. `stops` says that the instances get no new work. */
const ORDERS = [
  { name: "Start maintenance", method: "PUT", route: "maintenance", stops: true, done: "Maintenance started for", applies: ({ operator }) => !operator?.maintenance,
    effect: ["get", "no new work until an operator ends the maintenance. Registrations and leases stay."] },
  { name: "End maintenance", method: "DELETE", route: "maintenance", done: "Maintenance ended for", applies: ({ operator }) => operator?.maintenance, effect: RETURN },
  { name: "Drain", method: "PUT", route: "drain", stops: true, done: "Drain started for", applies: ({ operator }) => !operator?.drain,
    effect: ["get", "no new work, to finish the current work. The order ends when the instance deregisters."] },
  { name: "End drain", method: "DELETE", route: "drain", done: "Drain ended for", applies: ({ operator }) => operator?.drain, effect: RETURN },
  { name: "Deregister", method: "DELETE", route: "", stops: true, done: "Deregistered", applies: () => true,
    effect: ["leave", "the registry. An agent that still runs registers again. Maintenance keeps its instance out of use."] },
];

/** The buttons for what the user may do with these instances. */
export function orders(services) {
  const own = services.filter(({ origin }) => !origin);
  const names = own.map(({ name }) => name);
  const isAllowed = ({ route }) => (route ? may("operate", names) : mayDeregister(names));
  return ORDERS.filter((order) => own.some(order.applies) && isAllowed(order)).map((order) => button(order.name, () => open(order, own.filter(order.applies))));
}

async function open(order, services) {
  const { name, method, route, effect: [verb, effect], done } = order;
  const one = services.length === 1;
  const remaining = order.stops && (await inService(services).catch(() => null));
  const shown = services.slice(0, SHOWN_MAX).map(({ id }) => id);
  const more = services.length - shown.length;
  ask({
    title: `${name} ${route ? "for " : ""}${one ? services[0].id : count(services.length, "instance")}`,
    action: name, reason: route !== "", total: services.length,
    number: services.length > UNTYPED_MAX || (remaining && !remaining.left) ? services.length : null,
    text: () => [
      h("p", `${list(more ? [...shown, count(more, "other")] : shown)} ${verb}${one ? "s" : ""} ${effect}`,
        remaining && ` ${remaining.left ? number(remaining.left) : "None"} of ${count(remaining.all, "instance")} ${remaining.left === 1 ? "stays" : "stay"} in service.`),
      !route && services.some(({ signature }) => signature) && h("p", "Signed instances need the owner's key. Deregister them by ", h("code", "rollcall deregister ID --sign-key FILE"), "."),
    ],
    run: async (progress, update) => {
      const reason = progress.reason.trim();
      await each(services, async ({ id, lease }) => {
        try {
          await write(method, route ? `${path`api/services/${id}`}/${route}` : `${path`api/services/${id}`}?lease_id=${lease.id}`, reason ? { reason } : undefined);
        } catch (error) {
          // The dialog explains a single failure. Among many, it lists them.
          if (one) throw error;
          progress.failed.push([id, error instanceof Problem && !error.isUnknown ? error.message : "may have changed: the answer did not arrive"]);
        }
        progress.done += 1;
        update();
      });
      return `${done} ${count(services.length - progress.failed.length, "instance")}.`;
    },
    current: async () => {
      const [{ id }] = services;
      const state = await read(path`api/services/${id}`).catch((error) => {
        if (error.status === 404) return { status: "not registered" };
        throw error;
      });
      return `${id}: ${state.status}`;
    },
  });
}

/** How many instances of these services exist, and how many would go on working. */
async function inService(services) {
  const names = [...new Set(services.map(({ name }) => name))];
  const { instances } = await read("api/groups", { name: names.map(oneValue).join(","), limit: 1 });
  const all = Object.values(instances).reduce((sum, each) => sum + each, 0);
  return { all, left: Math.max(0, instances.active + instances.degraded - services.filter(({ status }) => status === "active" || status === "degraded").length) };
}

/** Does this for all items, some at the same time. */
async function each(items, act) {
  const rest = items.values();
  await Promise.all(Array.from({ length: AT_ONCE }, async () => {
    for (const item of rest) await act(item);
  }));
}
