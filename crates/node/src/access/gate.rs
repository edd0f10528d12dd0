//! The gate checks the token or client certificate of every request, before any endpoint runs.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::HeaderMap;
use parking_lot::Mutex;
use rollcall_net::tls::ClientCertificate;
use rollcall_registry::{AccessDenied, AccessRole, AccessTokenId, ClusterTime, Scopes, State};
use rollcall_replica::{BarrierError, Consistency, Replica, TokenSecret};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::bindings::{Bindings, BindingsCache};
use super::first_token::administers_all;
use super::jwt::{Jwt, JwtError};
use super::need::Need;
use super::principal::{Credential, Identity, IdentityKind, Principal};
use super::token_use::is_record_due;
use super::{Auth, TOKEN_PREFIX, refusal, unauthorized};
use crate::error::Error;

/// Another node may have created an unknown token a moment ago. So this node first catches up, for at most this long.
const RECHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// How many requests may wait for that at once. Clients that invent tokens must not occupy the whole node.
const RECHECKS_MAX: usize = 64;

/// Checks requests. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Gate(Arc<Inner>);

struct Inner {
    auth: Auth,
    /// Whether this node has the setting `auth`. Without that, it can have no `jwt_*` settings.
    has_setting: bool,
    replica: Replica,
    rechecks: Semaphore,
    bindings: BindingsCache,
    /// Tokens whose use is not in the registry yet.
    used: Mutex<BTreeSet<AccessTokenId>>,
    /// A fingerprint of the tokens, and when the last administrator among them expires.
    administered_until: Mutex<Option<(u128, Option<ClusterTime>)>>,
}

/// An identity that the cluster did not issue.
enum Outside<'a> {
    Jwt(Jwt<'a>, &'a HeaderMap),
    Certificate(&'a ClientCertificate),
}

impl Gate {
    pub(crate) fn new(auth: Auth, has_setting: bool, replica: Replica) -> Self {
        let rechecks = Semaphore::new(RECHECKS_MAX);
        Self(Arc::new(Inner {
            auth,
            has_setting,
            replica,
            rechecks,
            bindings: BindingsCache::default(),
            used: Mutex::default(),
            administered_until: Mutex::default(),
        }))
    }

    /// Returns the caller's identity if it has the needed rights. The certificate counts only without a token.
    pub(crate) async fn authorize(
        &self,
        need: Need,
        token: Option<&str>,
        certificate: Option<&ClientCertificate>,
        headers: &HeaderMap,
    ) -> Result<Identity, Error> {
        let missing = "this cluster requires a token: send `Authorization: Bearer TOKEN`, or use `rollcall --token`";
        let principal = match (token, certificate) {
            (Some(token), _) => self.principal(token, headers).await,
            (None, Some(certificate)) => self.admit(Outside::Certificate(certificate)).await,
            (None, None) => Err(unauthorized("token_missing", missing)),
        };
        let principal = principal.map_err(|error| self.with_advice(error))?;
        principal.check(need)?;
        Ok(Identity(IdentityKind::Authenticated(Arc::new(principal))))
    }

    /// Names the way out if no administrator could create a token for the caller.
    fn with_advice(&self, mut error: Error) -> Error {
        if let Error::Unauthenticated { detail, .. } = &mut error
            && self.lacks_administrator()
        {
            detail.push_str(
                "; the cluster has no administrator's token: create one by `rollcall token reset --data-dir DIR` on \
                 the machine of a node",
            );
        }
        error
    }

    fn lacks_administrator(&self) -> bool {
        let Inner { auth, replica, .. } = &*self.0;
        let now = replica.cluster_time();
        // Administrators may have JSON Web Tokens, and a node that is not ready may not know all tokens.
        auth.0.verifier.is_none()
            && !replica.registry().read(|state| self.has_administrator(state, now.max(state.now())))
            && replica.can_work()
    }

    /// Searches the tokens only after they have changed, because anyone can cause a refusal (P15).
    fn has_administrator(&self, state: &State, now: ClusterTime) -> bool {
        let (fingerprint, mut known) = (state.access_tokens_fingerprint(), self.0.administered_until.lock());
        known.take_if(|(seen, _)| *seen != fingerprint);
        let (_, until) = known.get_or_insert_with(|| {
            let tokens = state.access_tokens().filter(|token| administers_all(token) && token.revoked_at.is_none());
            (fingerprint, tokens.map(|token| token.expires_at.unwrap_or(ClusterTime(u64::MAX))).max())
        });
        until.is_some_and(|until| now < until)
            || state.binding_rules().any(|(_, rule)| {
                rule.role == AccessRole::Admin && rule.tenant == "*" && super::rule::missing_condition(rule).is_none()
            })
    }

    async fn principal(&self, token: &str, headers: &HeaderMap) -> Result<Principal, Error> {
        if !token.starts_with(TOKEN_PREFIX) {
            let jwt = Jwt::parse(token).map_err(|error| match error {
                JwtError::Malformed if self.0.auth.0.verifier.is_none() => {
                    unauthorized("token_invalid", "the bearer token does not belong to this cluster")
                }
                error => refusal(error),
            })?;
            return self.admit(Outside::Jwt(jwt, headers)).await;
        }
        let unknown = || denied(AccessDenied::Unknown);
        let secret = TokenSecret::parse(TOKEN_PREFIX, token).ok_or_else(unknown)?;
        match self.check(&secret) {
            // Boxed, because it is rare, and the future of every request would reserve space for it.
            Err(AccessDenied::Unknown) => Box::pin(self.recheck(&secret)).await,
            checked => checked.map_err(denied),
        }
    }

    pub(super) fn bindings(&self, state: &State) -> Arc<Bindings> {
        self.0.bindings.of(state)
    }

    /// Before a refusal the node catches up, because another node may have stored the rule a moment ago.
    ///
    /// Boxed, because the compiler would otherwise generate the code for keys again in the crates of the callers.
    fn admit<'a>(&'a self, outside: Outside<'a>) -> BoxFuture<'a, Result<Principal, Error>> {
        Box::pin(async move {
            let applied = || self.0.replica.registry().read(|state| self.bindings(state));
            let known = applied();
            let first = self.bind(&known, &outside).await;
            if !matches!(first, Err(Error::Unauthenticated { .. })) {
                return first;
            }
            match self.catch_up().await.map(|()| applied()) {
                Ok(latest) if Arc::ptr_eq(&known, &latest) => first,
                Ok(latest) => self.bind(&latest, &outside).await,
                // A cluster that only uses the `jwt_*` settings needs no quorum to refuse a token.
                Err(_) if known.is_empty() && self.0.auth.0.verifier.is_some() => first,
                Err(error) => Err(error),
            }
        })
    }

    /// The `jwt_*` settings get only tokens that no rule is for, so that they cannot undo the refusal of a rule.
    async fn bind(&self, bindings: &Bindings, outside: &Outside<'_>) -> Result<Principal, Error> {
        let (jwt, headers) = match outside {
            Outside::Certificate(certificate) => return bindings.by_certificate(certificate),
            Outside::Jwt(jwt, headers) => (jwt, *headers),
        };
        if let Some(verifier) = self.0.auth.0.verifier.as_ref().filter(|_| !bindings.has_rule_for(jwt)) {
            match verifier.verify(jwt, headers).await {
                Err(JwtError::NotConfigured { .. } | JwtError::UnknownKey { .. } | JwtError::WrongKey)
                    if bindings.has_issuer_of(jwt) => {}
                verified => return verified.map_err(refusal),
            }
        }
        // While an operator turns on `auth` node by node, other nodes may have the keys. Clients give up after 401.
        if !self.0.has_setting && !bindings.has_issuer_of(jwt) {
            let detail =
                "this node lacks the setting `auth`, and so has no `jwt_*` keys for this token: try another node";
            return Err(Error::NotReady(vec![("issuer", detail.to_owned())]));
        }
        bindings.by_jwt(jwt).await
    }

    /// Checks a token against the state that this node has applied.
    fn check(&self, secret: &TokenSecret) -> Result<Principal, AccessDenied> {
        let (id, digest) = (AccessTokenId(secret.id()), secret.digest());
        let now = self.0.replica.cluster_time();
        let checked: Result<_, AccessDenied> = self.0.replica.registry().read(|state| {
            let token = state.check_access(id, &digest, now.max(state.now()))?;
            let principal = Principal {
                id: token.principal(),
                reach: token.reach.clone(),
                role: token.role,
                scopes: Scopes::clone(&token.scopes),
                subject: None,
                kind: None,
                roles: Vec::new(),
                rule: None,
                credential: Credential::Token { id, secret: digest },
            };
            Ok((principal, is_record_due(token, now)))
        });
        let (principal, is_use_due) = checked?;
        if is_use_due {
            self.0.used.lock().insert(id);
        }
        Ok(principal)
    }

    /// Checks a token again after this node has caught up. If it cannot catch up, it answers that it is not ready. It
    /// never answers that the token is invalid, because clients give up then.
    async fn recheck(&self, secret: &TokenSecret) -> Result<Principal, Error> {
        self.catch_up().await?;
        self.check(secret).map_err(denied)
    }

    pub(crate) async fn catch_up(&self) -> Result<(), Error> {
        let Ok(_permit) = self.0.rechecks.try_acquire() else { return Err(Error::NotReady(Vec::new())) };
        let current = Consistency { linearizable: true, ..Consistency::default() };
        match self.0.replica.barrier(current, Instant::now() + RECHECK_TIMEOUT).await {
            Ok(_) => Ok(()),
            Err(error @ (BarrierError::NotReady | BarrierError::NoLeader)) => Err(error.into()),
            Err(
                BarrierError::TooStale { .. }
                | BarrierError::RevisionNotReached { .. }
                | BarrierError::EpochEnded { .. },
            ) => Err(Error::NotReady(Vec::new())),
        }
    }

    pub(super) fn take_used(&self) -> BTreeSet<AccessTokenId> {
        std::mem::take(&mut *self.0.used.lock())
    }
}

fn denied(denied: AccessDenied) -> Error {
    let code = match denied {
        AccessDenied::Unknown => "token_invalid",
        AccessDenied::Revoked => "token_revoked",
        AccessDenied::Expired | AccessDenied::Rotated => "token_expired",
    };
    unauthorized(code, denied.to_string())
}
