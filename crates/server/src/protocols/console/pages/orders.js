// What operators do with instances: maintenance, drain and deregistration, for one or many.

import {
  Problem, ask, button, capital, choice, count, h, hostOf, lifting, list, may, mayDeregister, mayOrder, number, oneValue, orderMaintenance, path, read, scopeOf,
  write,
} from "./common.js";

const AT_ONCE = 4;
const UNTYPED_MAX = 9;
const SHOWN_MAX = 3;

/** A UUID, a name with twelve hexadecimal digits, a digest, or a pod whose name has a random end. */
const GENERATED = /-[0-9a-f]{12}$|^[0-9a-f]{32}$|^kubernetes:([^:]*:){3}[^:]*-[^aeiou:-]{5}(:|$)/i;

const RETURN = ["get", "new work again, unless another problem prevents it."];

/** `effect` begins with a verb. `stops` says that the instances get no new work. */
const ORDERS = [
  { name: "Start maintenance", method: "PUT", route: "maintenance", stops: true, done: "Maintenance started for", applies: ({ operator }) => !operator?.maintenance,
    effect: ["get", "no new work until an operator ends the maintenance. Registrations and leases stay."] },
  { name: "End maintenance", method: "DELETE", route: "maintenance", done: "Maintenance ended for", applies: ({ operator }) => operator?.maintenance && !operator.maintenance.filter, effect: RETURN },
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
  // Only the same filter lifts an order that has one.
  const covering = new Map(own.flatMap(({ operator }) => operator?.maintenance?.filter ?? []).map((filter) => [scopeOf(filter), filter]));
  return [
    Array.from(covering.values(), (filter) => lifting(filter)),
    ORDERS.filter((order) => own.some(order.applies) && isAllowed(order)).map((order) => button(order.name, () => open(order, own.filter(order.applies)))),
  ];
}

async function open(order, services) {
  const { name, method, route, effect: [verb, effect], done } = order;
  const one = services.length === 1;
  const remaining = order.stops && (await inService(services).catch(() => null));
  const shown = services.slice(0, SHOWN_MAX).map(({ id }) => id);
  const more = services.length - shown.length;
  const isMaintenance = route === "maintenance" && order.stops;
  const byId = {
    title: `${name} ${route ? "for " : ""}${one ? services[0].id : count(services.length, "instance")}`,
    action: name, reason: route !== "", total: services.length,
    number: services.length > UNTYPED_MAX || (remaining && !remaining.left) ? services.length : null,
    text: () => [
      h("p", `${list(more ? [...shown, count(more, "other")] : shown)} ${verb}${one ? "s" : ""} ${effect}`,
        remaining && ` ${remaining.left ? number(remaining.left) : "None"} of ${count(remaining.all, "instance")} ${remaining.left === 1 ? "stays" : "stay"} in service.`),
      isMaintenance && services.some(({ id }) => GENERATED.test(id))
        && h("p.notice", `${one ? "This" : "An"} id looks generated. After a restart, the program has a new id and gets work again. Maintenance for its host or service outlasts that.`),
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
  };
  ask(isMaintenance ? withScopes(byId, services) : byId);
}

/** Lets the user order maintenance for the host, the version or the service that these instances share. */
function withScopes(byId, services) {
  const shared = (of) => services.every((service) => of(service) === of(services[0])) && of(services[0]);
  const [host, name, version] = [({ url }) => hostOf(url), ({ name }) => name, ({ version }) => version].map(shared);
  const scopes = [host && { host }, name && version && { name, version }, name && { name }].filter((filter) => filter && mayOrder(filter));
  const options = [services.length === 1 ? "This instance" : "These instances", ...scopes.map((filter) => capital(scopeOf(filter)))].map((text, at) => [at, text]);
  const action = {};
  const choose = (at) => {
    const chosen = at ? byFilter(scopes[at - 1]) : byId;
    const text = (progress, update) => [
      !progress.isOver && !progress.isBusy && choice("Applies to", String(at), options, (next) => (choose(Number(next)), (progress.result = null), update())), chosen.text(progress, update),
    ];
    return Object.assign(action, { isReady: null }, chosen, { text });
  };
  return choose(0);
}

/** The node knows whether the order takes the last instances of a service. It refuses that until the user agrees. */
function byFilter(filter) {
  let [isLast, force] = [false, false];
  return {
    title: `Start maintenance for ${scopeOf(filter)}`, total: 1, number: null, current: null, isReady: () => force || !isLast,
    text: (_, update) => [
      h("p", "All its present and future instances get no new work until an operator ends the maintenance. Registrations and leases stay."),
      isLast && h("label.agree", h("input", { type: "checkbox", checked: force, onchange: ({ target }) => ((force = target.checked), update()) }), "Force it, and take the last instances of a service"),
    ],
    run: ({ reason }) => orderMaintenance("PUT", filter, reason, force).catch((error) => {
      isLast ||= error.code === "last_instances";
      throw error;
    }),
  };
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
