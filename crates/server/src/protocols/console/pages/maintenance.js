// Maintenance for a host or a service, which covers future instances too.

import { age, ask, button, count, h, link, list, may, number, oneValue, quoted, section, some, state, table, to, write } from "./common.js";

const ORDERS_SHOWN_MAX = 100;

/** "service web, version 2.0, host 10.0.0.7". */
export const scopeOf = ({ name, version, host }) => Object.entries({ service: name, version, host }).filter(([, value]) => value).map((pair) => pair.join(" ")).join(", ");

/** The view of the instances that an order covers. */
export const toScope = ({ name = null, version = null, host = "" }) => to(name ? "service" : "services", { name, version, host: oneValue(host) });

export const mayOrder = ({ name }) => may("operate", name ? [name] : []);

/** Gives or lifts the order, and returns what to announce. */
export async function orderMaintenance(method, { host, name, version }, reason, force) {
  const { changed, instances, out_of_service: out, other_tenants = [] } = await write(method, "api/orders/maintenance", { host, name, version, reason: reason.trim() || undefined, force });
  const ended = changed ? `Maintenance ended for ${count(instances, "instance")}.${out ? ` Other orders keep ${number(out)} out of service.` : ""}` : "This maintenance had already ended.";
  const said = method === "PUT" ? `Maintenance started for ${count(instances, "instance")}.` : ended;
  // An order belongs to one tenant, but the operator works on the whole machine.
  const left = other_tenants.filter((other) => (method === "PUT" ? other.out_of_service < other.instances : other.out_of_service > 0));
  if (!left.length) return said;
  const neighbour = ({ tenant, services }) => h("li", { key: tenant }, link(to("services", { tenant, host: oneValue(host) }), `Tenant ${tenant}`), `: ${list(some(services))}`);
  return h("div", { role: "alert" }, h("p", `${said} Other tenants still have instances on this host ${method === "PUT" ? "in" : "out of"} service:`), h("ul", left.map(neighbour)));
}

/** The button that lifts an order, if the user may press it. */
export function lifting(filter, text) {
  const title = `End maintenance for ${scopeOf(filter)}`;
  return mayOrder(filter) && button(text ?? title, () => ask({
    title, action: "End maintenance", reason: true, run: ({ reason }) => orderMaintenance("DELETE", filter, reason),
    text: () => h("p", "All instances that this order covers get new work again, unless another problem prevents it."),
  }), title);
}

function orderRow(order) {
  const { reason, since, instances, hidden_services: hidden } = order;
  const href = toScope(order);
  return [href, [link(href, scopeOf(order)), h("small", count(instances, "instance"), ", for ", age(since), reason && `: ${quoted(reason)}`),
    hidden.length > 0 && h("small", state("maintenance", `hides ${list(some(hidden))}`))], lifting(order, "End")];
}

export const orderList = (orders = []) => orders.length > 0 && section("Maintenance", "also for future instances", table("Maintenance", "|.num", orders.slice(0, ORDERS_SHOWN_MAX).map(orderRow)),
  orders.length > ORDERS_SHOWN_MAX && h("p.soft.note", `and ${number(orders.length - ORDERS_SHOWN_MAX)} more`));
