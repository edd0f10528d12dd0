// Who the user is and what they may do, the tenants, and the tokens of others.

import {
  DAY_MS, age, ask, bar, button, bytes, capital, choice, copier, count, counts, duration, facts, field, h, here, identity, link, may, none, number, path, read,
  readTenantsTrouble, recent, rest, rowsOf, section, shown, state, table, tenant, write,
} from "./common.js";
import { issuerTable, ruleTable } from "./bindings.js";

const OVERLAP_MS = 3_600_000;
const ROLES = ["reader", "agent", "operator", "admin"];
const MODES = {
  open: "An agent without a scope of services may register any service.",
  strict: "Agents register only the services and capabilities that their scopes name.",
};

export default {
  every: 10_000,

  async load({ state: view }) {
    const mayBind = may("administer") && identity().tenant === "*";
    const [quota, tokens, tenants, access, issuers, rules, trouble] = await Promise.all([
      may("operate") && recent("api/quota"), may("administer") && recent("api/tokens"), identity()?.tenant === "*" && recent("api/tenants", { limit: view.limit }),
      recent("api/access"), mayBind && recent("api/issuers"), mayBind && recent("api/binding-rules"), readTenantsTrouble(),
    ]);
    return { quota, tokens, tenants, access, issuers, rules, trouble };
  },

  draw: ({ data: { quota, tokens, tenants, access, issuers, rules, trouble }, state: view, reload }) => [
    h("div.head", h("h1", "Access"), h("p", who(identity()))),
    h("div.three", rights(identity()), section("Access mode", h("span.soft", `of the tenant ${tenant()}`), shown(access, mode)),
      quota && section("Quota", h("span.soft", `of the tenant ${tenant()}`), shown(quota, usage))),
    tenants && section("Tenants", null, shown(tenants, ({ tenants, total_count }) => [
      table("Tenants", "Tenant|Instances.num|Status", tenantRows(tenants, trouble)),
      rest(tenants.length, total_count, "tenant", view, reload),
    ])),
    tokens && section("Tokens", identity()?.auth && h("span.push", button("Create a token", create)), shown(tokens, ({ tokens }) =>
      tokens.length ? table("Tokens", "Token|Role|Tenant.wide|Services.wide|State|Last used.num.wide.soft|.num", rowsOf(view, "Tokens", tokens, ({ id, status }) => [id, status], token)) : none("There is no token."))),
    issuers ? [issuerTable(issuers), ruleTable(rules)] : h("p.soft", "Only administrators of all tenants see the issuers and the binding rules."),
  ],
};

/** Those with a service that is down come first. They may have no instance left, and then the list lacks them. */
function tenantRows(listed, { tenants: troubled = [] }) {
  const failed = troubled.filter(({ down_count }) => down_count);
  const others = listed.filter(({ tenant: name }) => !failed.some((other) => other.tenant === name));
  return [...failed, ...others].map(({ tenant: name, statuses, down_count }) => [
    { key: name, class: name === tenant() && "chosen" }, link(here({ tenant: name }), name), number(Object.values(statuses).reduce((sum, each) => sum + each, 0)),
    [down_count > 0 && [state("error", `${count(down_count, "service")} down`), " "], counts(statuses)]]);
}

function who(user) {
  if (!user?.auth) return "This cluster has no authentication, so everybody who reaches a node may do everything.";
  return `You are ${user.principal}, with the role ${user.role}${user.expires_in_ms === null ? "" : `, for another ${duration(user.expires_in_ms)}`}.`;
}

const rights = (user) => user && section("Permissions", null, facts([
  ["Role", user.role], ["Binding rule", user.rule], ["Tenant", user.tenant === "*" ? "all" : user.tenant], ["Verbs", [...user.verbs, ...(user.more_verbs ?? [])].join(", ")],
  ["Services", user.services.map((scope) => (user.exact_services?.includes(scope) ? scope : `${scope}…`)).join(", ") || "all"], ["Capabilities", user.capabilities?.join(", ")]]));

const mode = ({ mode }) => h("p.note", h("strong", `${capital(mode)}. `), identity()?.auth ? MODES[mode] : "It has no effect without authentication.");

function usage({ limits, used }) {
  const text = (name, value) => (name === "bytes" ? bytes(value) : number(value));
  return table("Quota", "|.bars|.num", [...new Set([...Object.keys(limits), ...Object.keys(used)])].map((name) => {
    const [limit, count] = [limits[name], used[name]];
    return [name, capital(name.replaceAll("_", " ")), limit !== undefined && count !== undefined && bar(limit ? count / limit : 1),
      [count !== undefined && text(name, count), h("small", limit === undefined ? "no limit" : `of ${text(name, limit)}`)]];
  }));
}

const isOwn = (id) => identity()?.principal === `token:${id}`;

const token = ({ id, description, role, tenant, services, status, expires_in_ms, last_used_at }) => [
  id, [h("span.mono", id), h("small", [isOwn(id) && "Your token", description].filter(Boolean).join(": "))], role, tenant, services.join(", ") || "all",
  [status, status === "active" && expires_in_ms !== null && h("small", `for ${duration(expires_in_ms)}`)], last_used_at ? age(last_used_at) : "never",
  status === "active" && h("span.tools", button("Rotate", () => rotate(id, description), `Rotate ${id}`), button("Revoke", () => revoke(id, description), `Revoke ${id}`)),
];

/** The only time that anybody sees the secret. */
const secret = ({ token }) =>
  h("div.notice", { role: "status" }, h("p", "Copy the token now. No later answer shows it."), h("code.secret", token), copier(token, "the token"));

const rotate = (id, description) => ask({
  title: `Rotate the token ${id}`, action: "Rotate",
  text: ({ isOver }) => !isOver && h("p", `${description || "The token"} gets a new secret. The previous one stays valid for one hour, so that its clients can change.`),
  run: async () => secret(await write("POST", path`api/tokens/${id}/rotate`, { overlap_ms: OVERLAP_MS })),
});

const revoke = (id, description) => ask({
  title: `Revoke the token ${id}`, action: "Revoke",
  text: () => h("p", `Clients with the token ${id}${description ? `, “${description}”,` : ""} lose their access at once${isOwn(id) ? ", and so do you" : ""}. Nobody can undo this.`),
  run: async () => (await write("DELETE", path`api/tokens/${id}`), `The token ${id} was revoked.`),
  current: async () => (await read("api/tokens")).tokens.find((token) => token.id === id)?.status ?? "removed",
});

const names = (list) => list.split(",").map((each) => each.trim()).filter(Boolean);

function create() {
  const isOfAll = identity().tenant === "*";
  const given = { role: "reader", tenant: tenant(), services: "", capabilities: "", days: "", description: "" };
  ask({
    title: "Create a token", action: "Create",
    // Without this, a typing error would create a token that never expires.
    isReady: () => !given.days.trim() || Number(given.days) > 0,
    text({ isOver }, update) {
      const text = (name, title, placeholder) => field(title, given[name], (value) => ((given[name] = value), update()), { placeholder });
      return !isOver && [
        choice("Role", given.role, ROLES.map((role) => [role, role]), (role) => (given.role = role)), isOfAll && text("tenant", "Tenant", "* for all"),
        text("services", "Services that begin with", "all; an agent needs some, or *"), text("capabilities", "Tools and skills of an agent", "none"),
        text("days", "Days until it expires", "never"), text("description", "Purpose", "deploy pipeline"),
      ];
    },
    run: async () => secret(await write("POST", "api/tokens", {
      role: given.role, tenant: given.tenant.trim(), services: names(given.services), capabilities: names(given.capabilities),
      description: given.description.trim() || undefined, ttl_ms: given.days.trim() ? Math.round(Number(given.days) * DAY_MS) : undefined,
    })),
  });
}
