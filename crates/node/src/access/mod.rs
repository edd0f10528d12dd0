//! Identifies callers and checks their rights.
//!
//! If authentication is on, the [`Gate`] checks every request. The token proves a [`Principal`], and the endpoint
//! declares which rights it [needs](Need). A node checks tokens against the state that it has applied, without asking
//! another node. So a revocation works as soon as the node has applied it, for open streams too.
//!
//! If authentication is off, callers are anonymous and the request names the tenant.
//!
//! Read in this order: `need`, `principal`, `rights`, `headers`, `gate`, `enforcement`, `admission`, `claims`, `jwt`,
//! `keys`, `key_server` and `remote_keys`. Then `pattern`, `rule`, `bindings` and `manage_bindings` for binding rules;
//! `manage_tokens`, `stream_guard`, `token_tasks`, `key_tasks`.

mod admission;
mod bindings;
mod claims;
mod enforcement;
mod first_token;
mod gate;
mod headers;
mod jwt;
mod key_server;
mod key_tasks;
mod keys;
mod manage_bindings;
mod manage_tokens;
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
mod token_use;

use std::sync::Arc;

pub use first_token::{FirstToken, ShowToken, generate_token};
pub(crate) use gate::Gate;
pub use headers::{bearer, single_header};
pub use jwt::JwtConfig;
pub use key_server::issuer_faults;
pub use keys::{JwtConfigError, SetError};
pub use manage_tokens::TokenTerms;
pub use need::{Load, Need, RequiredReach};
pub use principal::Identity;
pub(crate) use principal::{Credential, Principal, PrincipalKind, forbidden};
pub use rights::Rights;
pub use rule::rule_faults;
pub use stream_guard::StreamEnd;
pub(crate) use stream_guard::{StreamGuard, StreamGuards};
pub use token_tasks::{ADMIN_TOKEN, RESET_REQUEST};
pub(crate) use token_tasks::{TokenTasks, run_token_tasks};
pub(crate) use token_use::tokens_in_use;

use crate::error::Error;
use jwt::{JwtError, Verifier};
use remote_keys::RemoteKeySet;

/// The beginning of every access token.
pub const TOKEN_PREFIX: &str = "rctoken";

/// Checks JSON Web Tokens, if the node has keys for them. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Auth(Arc<Inner>);

struct Inner {
    verifier: Option<Verifier>,
}

impl Auth {
    pub(crate) fn new(config: Option<&JwtConfig>) -> Result<Self, JwtConfigError> {
        let verifier = config.map(Verifier::new).transpose()?;
        Ok(Self(Arc::new(Inner { verifier })))
    }

    /// That of `jwt_jwks_url`.
    fn remote_key_set(&self) -> Option<&Arc<RemoteKeySet>> {
        self.0.verifier.as_ref()?.keys.remote()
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
