// Callers without a token of this cluster: who vouches for them, and which rights they get.

import { folded, h, none, section, shown, state, table } from "./common.js";

/** Nodes try rules in this order. An object would put names of digits first. */
const byName = (all) => Object.entries(all).sort(([a], [b]) => (a < b ? -1 : 1));

export const issuerTable = (answer) => section("Issuers", null, shown(answer, ({ issuers, warnings = {} }) => Object.keys(issuers).length
  ? table("Issuers.prose", "Issuer|Keys", byName(issuers).map(([name, { url, discovery_url, jwks_url, jwks }]) => [name, [h("strong", name), h("small", url)], [
    jwks ? "Stored in the cluster" : jwks_url ? `From ${jwks_url}` : `By discovery at ${discovery_url ?? url}`,
    Object.hasOwn(warnings, name) && h("div", state("degraded", "not fetched"), h("small", folded(warnings[name])))]]))
  : none("There is no issuer. ", h("code", "rollcall issuer set"), " adds one.")));

export const ruleTable = (answer) => section("Binding rules", "The first that matches gives the rights", shown(answer, ({ rules, faults = {} }) => Object.keys(rules).length
  ? table("Binding rules.prose", "Rule|Callers|Rights", byName(rules).map(([name, rule]) => [name, h("strong", name), callers(rule),
    Object.hasOwn(faults, name) ? h("div", state("error", "admits nobody"), h("small", folded(faults[name]))) : rights(rule)]))
  : none("There is no rule. ", h("code", "rollcall binding-rule set"), " adds one.")));

const callers = ({ certificate, issuer, audience, audience_claim, match = {} }) => [
  certificate ? "Client certificates" : `Tokens of ${issuer} for ${audience}${audience_claim ? `, by the claim ${audience_claim}` : ""}`,
  h("small", folded(Object.entries(match).map(([claim, pattern]) => `${claim} matches ${pattern}`).join("\n") || "without a further condition")),
];

const rights = (rule) => [
  `${rule.role} in ${rule.tenant === "*" ? "all tenants" : `the tenant ${rule.tenant}`}`,
  ["services", "capabilities", "verbs"].map((name) => rule[name]?.length > 0 && h("small", folded(`${name}: ${rule[name].join(", ")}`))),
];
