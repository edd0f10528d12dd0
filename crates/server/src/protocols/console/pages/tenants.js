// The trouble of the other tenants, for a user whose token is for all of them.

import { BAD, Problem, capital, count, downCause, identity, isCurrent, list, number, part, tenant, to, when } from "./common.js";

/** For all other users, there is none. */
export const readTenantsTrouble = (signal) => (identity()?.tenant === "*" ? part("api/tenants/trouble", {}, signal) : { tenants: [] });

const otherTenants = ({ tenants = [] }) => tenants.filter(({ tenant: name }) => name !== tenant());

export const countDownElsewhere = (answer) => otherTenants(answer).reduce((sum, { down_count }) => sum + down_count, 0);

/** Items that need attention: the services that are down. */
export const downElsewhere = (answer) => otherTenants(answer).flatMap(({ tenant: name, down, down_count }) => {
  const items = down.map((service) => ({
    level: "error", name: service.name, href: to("service", { tenant: name, name: service.name }), what: `of the tenant ${name}, down since ${when(service.since)}`,
    why: downCause(service), since: service.since,
  }));
  const further = { level: "error", name: `Tenant ${name}`, href: to("overview", { tenant: name }), what: `${count(down_count - down.length, "more service is", "more services are")} down` };
  return down_count > down.length ? [...items, further] : items;
});

/** Items that need attention: one for each tenant whose instances are not well. */
export function unwellElsewhere(answer) {
  if (answer instanceof Problem) return isCurrent() ? [{ level: "degraded", href: to("access"), name: "Other tenants", what: "cannot be read", why: capital(answer.message) }] : [];
  return otherTenants(answer).filter(({ down_count }) => !down_count).map(({ tenant: name, statuses }) => {
    const bad = BAD.filter((status) => statuses[status]);
    const what = list(bad.map((status) => `${number(statuses[status])} ${status === "error" ? "in error" : status}`));
    return { level: bad[0], name: `Tenant ${name}`, href: to("overview", { tenant: name }), what, statuses };
  });
}
