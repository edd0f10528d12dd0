//! Issuers of JSON Web Tokens, and the binding rules that turn identities into rights.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// An issuer of JSON Web Tokens. Without `jwks` and `jwks_url`, nodes find its keys by OpenID Connect discovery.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Issuer {
    /// The exact claim `iss` of its tokens.
    pub url: String,
    /// Where nodes reach the issuer for discovery. Default: `url`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub discovery_url: Option<String>,
    /// The URL of its key set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jwks_url: Option<String>,
    /// Its key set, as JSON text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jwks: Option<String>,
    /// The authorities of its server. Default: those that the node's machine trusts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_pem: Option<String>,
    /// The bearer token with which nodes ask for the keys. No response has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}

/// Leaves out the token.
impl fmt::Debug for Issuer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Issuer").field("url", &self.url).finish_non_exhaustive()
    }
}

/// Turns an identity into rights. In `tenant`, `services` and `capabilities`, `${CLAIM}` stands for a claim's text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct BindingRule {
    /// The name of the issuer whose tokens the rule is for. Required, except with `certificate`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    /// What the claim `aud` must name. Required, except with `certificate`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audience: Option<String>,
    /// The claim that must name `audience`, for tokens without `aud`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audience_claim: Option<String>,
    /// Whether the rule is for client certificates.
    #[serde(default)]
    pub certificate: bool,
    /// Claims by name or JSON pointer, each with the pattern that it must match. A rule needs a condition. `sub`, or a
    /// certificate's `name`, with the pattern `*` admits all callers.
    #[serde(default, rename = "match")]
    pub matches: BTreeMap<String, String>,
    /// The caller's tenant, or `*` for all.
    pub tenant: String,
    /// `reader`, `agent`, `operator` or `admin`.
    pub role: String,
    /// The services that the caller may change: exact names, or prefixes that end with `*`.
    #[serde(default)]
    pub services: Vec<String>,
    /// The capabilities that the caller may offer, written like `services`.
    #[serde(default)]
    pub capabilities: Vec<String>,
    /// The allowed actions. Default: all actions of the role.
    #[serde(default)]
    pub verbs: Vec<String>,
}

impl BindingRule {
    /// Says what to add if nothing keeps a stranger out of the rule's tenant: a stranger can often choose a claim. Nodes
    /// refuse such a rule, and admit nobody by one that an earlier release has stored.
    #[must_use]
    pub fn missing_condition(&self) -> Option<&'static str> {
        // All callers have the same issuer, and can ask for the same audience.
        let tells_apart = |claim: &str| !matches!(claim.trim_start_matches('/'), "iss" | "aud");
        let has_condition = self.matches.iter().any(|(claim, pattern)| tells_apart(claim) && has_own_text(pattern))
            || self.audience_claim.as_deref().is_some_and(tells_apart);
        // Kubernetes and a cluster's own authority are no shared issuers.
        let has_trusted_tenant = self.tenant.contains(if self.certificate { "${" } else { "${/kubernetes.io/" });
        let subject = if self.certificate { "name" } else { "sub" };
        let admits_all_on_purpose =
            self.matches.iter().any(|(claim, pattern)| claim.trim_start_matches('/') == subject && pattern == "*");
        if has_condition || has_trusted_tenant || admits_all_on_purpose {
            None
        } else if self.certificate {
            Some(
                "the rule has no condition, so it would admit every certificate that `tls_client_ca` accepts: set it \
                 with `--match CLAIM=PATTERN`, or with `--match 'name=*'` if you mean them all",
            )
        } else {
            Some(
                "the rule has no condition, so it would admit every token of its issuer with this audience, which any \
                 customer of a shared issuer can get: set it with `--match CLAIM=PATTERN`, or with `--match 'sub=*'` \
                 if you mean them all",
            )
        }
    }
}

/// Whether a pattern has a letter or a digit outside its variables. Separators alone fit every caller of an issuer.
fn has_own_text(pattern: &str) -> bool {
    let mut parts = pattern.split("${");
    let first = parts.next();
    let after_variables = parts.map(|part| part.split_once('}').map_or(part, |(_, text)| text));
    first.into_iter().chain(after_variables).any(|text| text.contains(char::is_alphanumeric))
}

/// The response to `GET /api/issuers`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct IssuerList {
    /// By name.
    pub issuers: BTreeMap<String, Issuer>,
    /// By name: why the node that responds cannot fetch an issuer's keys.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub warnings: BTreeMap<String, String>,
}

/// The response to `GET /api/binding-rules`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct BindingRuleList {
    /// By name, which is the order in which nodes try them.
    pub rules: BTreeMap<String, BindingRule>,
    /// By name: why a rule that an earlier release has stored admits nobody, and what to change.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub faults: BTreeMap<String, String>,
}

/// The response to a change of an issuer or a binding rule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct BindingChange {
    /// False if everything was as requested already.
    pub changed: bool,
    /// Why callers cannot use it yet at the node that responds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}
