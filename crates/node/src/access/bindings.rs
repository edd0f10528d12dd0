//! Identifies callers by the cluster's issuers and binding rules. The node remembers no login: each request meets the
//! rules that the node has applied.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use rollcall_net::tls::ClientCertificate;
use rollcall_registry::binding::Issuer;
use rollcall_registry::{BindingName, PrincipalId, State};

use super::claims::Claims;
use super::jwt::{Jwt, JwtError};
use super::keys::Keys;
use super::principal::{Credential, Principal};
use super::remote_keys::RemoteKeySet;
use super::rule::{Miss, Rule};
use super::{refusal, unauthorized};
use crate::error::Error;
use crate::time::wall;

/// How many different reasons a refusal names.
const REASONS_MAX: usize = 4;

/// The issuers and rules of one state, ready for use.
#[derive(Default)]
pub(super) struct Bindings {
    fingerprint: u128,
    issuers: Vec<Arc<KnownIssuer>>,
    /// By name.
    rules: Vec<NamedRule>,
    rule_fingerprints: BTreeSet<u128>,
}

struct KnownIssuer {
    name: BindingName,
    stored: Issuer,
    /// Made on first use, because that reads files, and so must not happen while the state is locked.
    keys: OnceLock<Option<Keys>>,
}

impl KnownIssuer {
    fn keys(&self) -> Option<&Keys> {
        self.keys.get_or_init(|| Keys::of(&self.name, &self.stored)).as_ref()
    }

    fn has_key_for(&self, jwt: &Jwt<'_>) -> bool {
        self.keys().and_then(Keys::public).is_some_and(|set| !jwt.keys_in(&set).is_empty())
    }
}

struct NamedRule {
    name: BindingName,
    fingerprint: u128,
    rule: Rule,
}

#[derive(Default)]
pub(super) struct BindingsCache(Mutex<Arc<Bindings>>);

impl BindingsCache {
    pub(super) fn of(&self, state: &State) -> Arc<Bindings> {
        let mut known = self.0.lock();
        if known.fingerprint != state.bindings_fingerprint() {
            *known = Arc::new(known.updated(state));
        }
        Arc::clone(&known)
    }
}

impl Bindings {
    /// Unchanged issuers keep their keys.
    fn updated(&self, state: &State) -> Self {
        let issuers = state.issuers().map(|(name, stored)| {
            let new = || Arc::new(KnownIssuer { name: name.clone(), stored: stored.clone(), keys: OnceLock::new() });
            self.issuers
                .iter()
                .find(|known| known.name == *name && known.stored == *stored)
                .cloned()
                .unwrap_or_else(new)
        });
        let rules = state.binding_rules().filter_map(|(name, stored)| {
            let fingerprint = state.rule_fingerprint(name, stored);
            let rule =
                Rule::parse(stored).map_err(|faults| tracing::error!(%name, ?faults, "a binding rule is invalid"));
            Some(NamedRule { name: name.clone(), fingerprint, rule: rule.ok()? })
        });
        let rules: Vec<_> = rules.collect();
        let rule_fingerprints = rules.iter().map(|rule| rule.fingerprint).collect();
        Self { fingerprint: state.bindings_fingerprint(), issuers: issuers.collect(), rules, rule_fingerprints }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    pub(super) fn remote_key_sets(&self) -> impl Iterator<Item = &Arc<RemoteKeySet>> {
        self.issuers.iter().filter_map(|issuer| issuer.keys()?.remote())
    }

    /// Whether a rule and its issuer are still as they were.
    pub(super) fn has_rule(&self, fingerprint: u128) -> bool {
        self.rule_fingerprints.contains(&fingerprint)
    }

    /// Several issuers can have one URL: Kubernetes clusters do by default. Then their keys tell them apart.
    fn issuers_of(&self, jwt: &Jwt<'_>) -> Vec<&KnownIssuer> {
        self.issuers.iter().map(Arc::as_ref).filter(|issuer| jwt.names("iss", &issuer.stored.url)).collect()
    }

    fn rules_of(&self, issuer: &KnownIssuer) -> impl Iterator<Item = &NamedRule> {
        self.rules.iter().filter(|named| named.rule.stored.issuer() == Some(&issuer.name))
    }

    fn rules_for(&self, issuer: &KnownIssuer, jwt: &Jwt<'_>) -> Vec<&NamedRule> {
        let fits = |rule: &Rule| rule.stored.audience().is_some_and(|it| jwt.names(rule.audience_claim(), it));
        self.rules_of(issuer).filter(|named| fits(&named.rule)).collect()
    }

    pub(super) fn has_issuer_of(&self, jwt: &Jwt<'_>) -> bool {
        !self.issuers_of(jwt).is_empty()
    }

    /// Whether a rule has the token's issuer and audience.
    pub(super) fn has_rule_for(&self, jwt: &Jwt<'_>) -> bool {
        self.issuers_of(jwt).into_iter().any(|issuer| !self.rules_for(issuer, jwt).is_empty())
    }

    pub(super) async fn by_jwt(&self, jwt: &Jwt<'_>) -> Result<Principal, Error> {
        let mut unverified = JwtError::claim("iss", "names no issuer of this cluster");
        let mut unbound = None;
        let mut issuers = self.issuers_of(jwt);
        // A token must not wait for another issuer's server.
        issuers.sort_by_cached_key(|issuer| !issuer.has_key_for(jwt));
        for issuer in issuers {
            let verified = match issuer.keys() {
                Some(keys) => jwt.verify(keys).await,
                None => Err(JwtError::KeysUnavailable),
            };
            match verified {
                Ok(claims) => match self.bind_jwt(issuer, jwt, claims) {
                    Ok(principal) => return Ok(principal),
                    Err(error) => unbound = Some(error),
                },
                // The signature is right, and the lifetime is not.
                Err(error @ JwtError::Claim { .. }) => return Err(refusal(error)),
                Err(_) if matches!(unverified, JwtError::KeysUnavailable) => {}
                Err(error) => unverified = error,
            }
        }
        Err(refusal(unbound.unwrap_or(unverified)))
    }

    fn bind_jwt(&self, issuer: &KnownIssuer, jwt: &Jwt<'_>, claims: &Claims) -> Result<Principal, JwtError> {
        let (name, rules) = (&issuer.name, self.rules_for(issuer, jwt));
        if rules.is_empty() {
            let read: BTreeSet<_> = self.rules_of(issuer).map(|named| named.rule.audience_claim()).collect();
            let read = if read.is_empty() { "aud".to_owned() } else { Vec::from_iter(read).join("` or `") };
            return Err(JwtError::claim(&read, format!("names no audience of a binding rule for issuer `{name}`")));
        }
        let subject = claims.text("sub").ok_or_else(|| JwtError::claim("sub", "is missing"))?;
        let id = PrincipalId::parse(&format!("oidc:{name}:{subject}"));
        let id = id.map_err(|error| JwtError::claim("sub", format!("gives a principal that {error}")))?;
        let credential = |rule| Credential::Bound { expires_at_s: claims.expires_at_s(), has_leeway: true, rule };
        bind(&rules, claims, id, credential).map_err(JwtError::Unbound)
    }

    pub(super) fn by_certificate(&self, certificate: &ClientCertificate) -> Result<Principal, Error> {
        let refused = |reason: &str| {
            let detail = format!("the request has no token, and its client certificate gives no rights: {reason}");
            unauthorized("token_missing", detail)
        };
        let expires_at_s = certificate.expires_at_s;
        if expires_at_s < wall().0 / 1_000 {
            return Err(refused("it has expired"));
        }
        let rules: Vec<_> = self.rules.iter().filter(|named| named.rule.stored.issuer().is_none()).collect();
        if rules.is_empty() {
            return Err(refused("the cluster has no binding rule for certificates"));
        }
        let claims = Claims::of_certificate(certificate);
        let name = claims.text("name").ok_or_else(|| refused("it has no name"))?;
        let id =
            PrincipalId::parse(&format!("cert:{name}")).map_err(|error| refused(&format!("its name {error}")))?;
        let credential = |rule| Credential::Bound { expires_at_s, has_leeway: false, rule };
        bind(&rules, &claims, id, credential).map_err(|reason| refused(&reason))
    }
}

/// The first rule that is for the caller decides. A refusal names no other rule, because their names and patterns may
/// tell of other tenants (P10).
fn bind(
    rules: &[&NamedRule],
    claims: &Claims,
    id: PrincipalId,
    credential: impl FnOnce(u128) -> Credential,
) -> Result<Principal, String> {
    let mut reasons = Vec::new();
    // With rules for `read` and for `read write`, the first must not take the callers of the second.
    let has_exact = rules.iter().any(|it| it.rule.reads_words(claims) && it.rule.matches_whole(claims));
    let rules = rules.iter().copied().filter(|it| !has_exact || it.rule.matches_whole(claims));
    for NamedRule { name, fingerprint, rule } in rules {
        match rule.apply(claims) {
            Ok((reach, scopes)) => {
                return Ok(Principal {
                    id,
                    reach,
                    role: rule.stored.role,
                    scopes,
                    // Two issuers can have the same subject, so owners and allowed requesters name the whole id.
                    subject: None,
                    kind: None,
                    roles: Vec::new(),
                    rule: Some(name.as_str().into()),
                    credential: credential(*fingerprint),
                });
            }
            Err(Miss::Unusable(reason)) => return Err(format!("in binding rule `{name}`, {reason}")),
            Err(Miss::Other(reason)) if reasons.len() < REASONS_MAX && !reasons.contains(&reason) => {
                reasons.push(reason)
            }
            Err(Miss::Other(_)) => {}
        }
    }
    Err(format!("no binding rule applies to `{id}`: {}", reasons.join("; ")))
}
