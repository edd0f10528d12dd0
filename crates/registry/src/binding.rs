//! Issuers of JSON Web Tokens, and the binding rules that give rights to identities from outside the cluster. The
//! registry only stores them. Each node applies them to its own requests.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::access::{AccessRole, Verb};
use crate::ids::BindingName;

/// Most issuers. Each node holds the keys of each.
pub const ISSUERS_MAX: usize = 64;

/// Most rules. A request may have to try them all.
pub const RULES_MAX: usize = 256;

/// Most conditions of one rule.
pub const RULE_MATCHES_MAX: usize = 16;

/// Longest URL, audience, claim, pattern or template.
pub const BINDING_TEXT_BYTES_MAX: usize = 512;

/// Longest key set, list of authorities or token of an issuer.
pub const ISSUER_FILE_BYTES_MAX: usize = 16 << 10;

/// Largest row. It has room for all texts at their limits.
const BINDING_BYTES_MAX: usize = 64 << 10;

/// Signs JSON Web Tokens. Without `jwks` and `jwks_url`, nodes find its keys by OpenID Connect discovery.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Issuer {
    /// The claim `iss` of its tokens.
    pub url: String,
    /// Where nodes reach it, if not at `url`.
    pub discovery_url: Option<String>,
    pub jwks_url: Option<String>,
    /// A key set in JSON.
    pub jwks: Option<String>,
    /// The authorities of its server. None: those that the node's machine trusts.
    pub ca_pem: Option<String>,
    /// What nodes send to get the keys. No API returns it.
    pub token: Option<String>,
}

/// Leaves out the token.
impl fmt::Debug for Issuer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Issuer").field("url", &self.url).finish_non_exhaustive()
    }
}

/// The identities that a rule is for. The position of a variant is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IdentitySource {
    Certificate,
    Jwt {
        issuer: BindingName,
        audience: String,
    },
    /// Tokens that have their audience in another claim than `aud`.
    JwtByClaim {
        issuer: BindingName,
        audience: String,
        claim: String,
    },
}

/// Turns an identity into rights. `tenant`, `services` and `capabilities` are templates, which can name claims.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BindingRule {
    pub source: IdentitySource,
    /// Claims, each with the pattern that it must match.
    pub matches: Vec<(String, String)>,
    pub tenant: String,
    pub role: AccessRole,
    pub services: Vec<String>,
    pub capabilities: Vec<String>,
    pub verbs: Vec<Verb>,
}

impl BindingRule {
    /// None for certificates.
    pub fn issuer(&self) -> Option<&BindingName> {
        match &self.source {
            IdentitySource::Jwt { issuer, .. } | IdentitySource::JwtByClaim { issuer, .. } => Some(issuer),
            IdentitySource::Certificate => None,
        }
    }

    /// None for certificates.
    pub fn audience(&self) -> Option<&str> {
        match &self.source {
            IdentitySource::Jwt { audience, .. } | IdentitySource::JwtByClaim { audience, .. } => Some(audience),
            IdentitySource::Certificate => None,
        }
    }

    /// The claim with the audience, if it is not `aud`.
    pub fn audience_claim(&self) -> Option<&str> {
        if let IdentitySource::JwtByClaim { claim, .. } = &self.source { Some(claim) } else { None }
    }
}

/// One row of the table. The position of a variant is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Binding {
    Issuer(BindingName, Box<Issuer>),
    Rule(BindingName, Box<BindingRule>),
}

impl Binding {
    /// All that the row says, in a fixed order. None is an absent text, or the end of a list.
    pub(crate) fn texts(&self) -> Vec<Option<&str>> {
        match self {
            Self::Issuer(name, issuer) => {
                let Issuer { url, discovery_url, jwks_url, jwks, ca_pem, token } = &**issuer;
                let optional = [discovery_url, jwks_url, jwks, ca_pem, token].map(Option::as_deref);
                ["issuer", name.as_str(), url.as_str()].map(Some).into_iter().chain(optional).collect()
            }
            Self::Rule(name, rule) => {
                let BindingRule { source: _, matches, tenant, role, services, capabilities, verbs } = &**rule;
                let mut texts = ["rule", name.as_str(), tenant.as_str(), role.as_str()].map(Some).to_vec();
                texts.extend([rule.issuer().map(BindingName::as_str), rule.audience()]);
                texts.extend(matches.iter().flat_map(|(claim, pattern)| [Some(&**claim), Some(&**pattern)]));
                texts.push(None);
                for names in [services, capabilities] {
                    texts.extend(names.iter().map(|name| Some(&**name)).chain([None]));
                }
                for verb in verbs {
                    texts.push(Some(verb.as_str()));
                }
                if let Some(claim) = rule.audience_claim() {
                    texts.extend([None, Some(claim)]);
                }
                texts
            }
        }
    }

    pub(crate) fn size(&self) -> usize {
        self.texts().into_iter().map(|text| 8 + text.map_or(0, str::len)).sum()
    }

    pub(crate) fn is_within_bounds(&self) -> bool {
        self.size() <= BINDING_BYTES_MAX
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum BindingKey {
    Issuer(BindingName),
    Rule(BindingName),
}

/// A change of the table. Its outcome is that of a setting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BindingCommand {
    Put(Binding),
    /// An issuer takes its rules with it, so that they do not pass to a later issuer of that name.
    Remove(BindingKey),
}
