//! Identifies callers and checks their rights.
//!
//! If authentication is on, the [`Gate`] checks every request. The token proves a [`Principal`], and the endpoint
//! declares which rights it [needs](Need). A node checks tokens against the state that it has applied, without asking
//! another node. So a revocation works as soon as the node has applied it, for open streams too.
//!
//! If authentication is off, callers are anonymous and the request names the tenant. A protocol can still [read a
//! JSON Web Token](crate::Node::identify_by_jwt) if the node has keys for them. Soorma's own server does so too.
//!
//! Read in this order: `need`, `principal`, `rights`, `headers`, `gate`, `admission`, `claims`, `jwt`, `keys`,
//! `key_server` and `remote_keys`. Then `pattern`, `rule`, `bindings` and `manage_bindings` for binding rules;
//! `stream_guard`, `token_tasks`, `key_tasks`.

mod admission;
mod bindings;
mod claims;
mod first_token;
mod gate;
mod headers;
mod jwt;
mod key_server;
mod key_tasks;
mod keys;
mod manage_bindings;
mod need;
mod pattern;
mod principal;
mod remote_keys;
mod rights;
mod rule;
mod stream_guard;
#[cfg(test)]
mod tests;
mod token_tasks;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::BoxFuture;
use http::HeaderMap;

pub use first_token::{FirstToken, ShowToken, generate_token};
pub(crate) use gate::Gate;
use headers::bearer_text;
pub use headers::{bearer, single_header};
pub use jwt::JwtConfig;
pub use key_server::issuer_faults;
pub use keys::{JwtConfigError, SetError};
pub use need::{Load, Need, RequiredReach};
pub use principal::Identity;
pub(crate) use principal::{Credential, Principal, PrincipalKind, forbidden};
pub use rights::Rights;
pub use rule::rule_faults;
pub use stream_guard::StreamEnd;
pub(crate) use stream_guard::{StreamGuard, StreamGuards};
pub use token_tasks::{ADMIN_TOKEN, RESET_REQUEST};
pub(crate) use token_tasks::{TokenTasks, run_token_tasks};

use crate::error::Error;
use jwt::{Jwt, JwtError, Verifier};
use remote_keys::RemoteKeySet;

/// The beginning of every access token.
pub const TOKEN_PREFIX: &str = "rctoken";

/// Checks JSON Web Tokens, if the node has keys for them. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Auth(Arc<Inner>);

struct Inner {
    verifier: Option<Verifier>,
    /// Whether requests need a token.
    is_enforced: bool,
    /// Whether the node has logged that it ignores tokens.
    has_warned: AtomicBool,
}

impl Auth {
    pub(crate) fn new(config: Option<&JwtConfig>, is_enforced: bool) -> Result<Self, JwtConfigError> {
        let verifier = config.map(Verifier::new).transpose()?;
        Ok(Self(Arc::new(Inner { verifier, is_enforced, has_warned: AtomicBool::new(false) })))
    }

    pub(crate) fn is_enforced(&self) -> bool {
        self.0.is_enforced
    }

    /// That of `jwt_jwks_url`.
    fn remote_key_set(&self) -> Option<&Arc<RemoteKeySet>> {
        self.0.verifier.as_ref()?.keys.remote()
    }

    /// The principal of a request's JSON Web Token. None if this node has no keys for them.
    pub(crate) async fn principal(&self, headers: &HeaderMap) -> Result<Option<Principal>, Error> {
        let token = bearer_text(headers);
        let Some(verifier) = &self.0.verifier else {
            if token.is_some() && !self.0.has_warned.swap(true, Ordering::Relaxed) {
                tracing::warn!(
                    "a request has a bearer token, but this node has no key to check it: the node ignores tokens, and \
                     the tenant is X-Tenant-ID or `default`; set auth, or jwt_secret, jwt_public_key_file, jwt_jwks or \
                     jwt_jwks_url"
                );
            }
            return Ok(None);
        };
        let token = token.ok_or_else(|| unauthorized("token_missing", "Missing bearer token"))?;
        self.verify(verifier, token, headers).await.map(Some)
    }

    /// Boxed, because the compiler would otherwise generate the code for keys again in the crates of the callers.
    fn verify<'a>(
        &self,
        verifier: &'a Verifier,
        token: &'a str,
        headers: &'a HeaderMap,
    ) -> BoxFuture<'a, Result<Principal, Error>> {
        Box::pin(async move { verifier.verify(&Jwt::parse(token).map_err(refusal)?, headers).await.map_err(refusal) })
    }
}

fn refusal(error: JwtError) -> Error {
    tracing::debug!(error = &error as &dyn std::error::Error, "a token was refused");
    match error {
        JwtError::NotConfigured { .. } => {
            unauthorized("token_unverifiable", format!("JWT validation not configured: {error}"))
        }
        JwtError::Contradicted { .. } => unauthorized("token_contradicted", error.to_string()),
        // Clients give up after 401, and the token may be valid.
        JwtError::KeysUnavailable => Error::NotReady(vec![("issuer", format!("{error}; the node's log says why"))]),
        _ => unauthorized("token_invalid", format!("Invalid JWT: {error}")),
    }
}

fn unauthorized(code: &'static str, detail: impl Into<String>) -> Error {
    Error::Unauthenticated { code, detail: detail.into() }
}
