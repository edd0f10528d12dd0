//! What a caller may do, for the caller itself.

use rollcall_registry::{AccessRole, PrincipalId, Reach, Verb};

use super::principal::Credential;
use crate::caller::Caller;
use crate::node::Node;
use crate::time::wall;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rights {
    /// None if authentication is off.
    pub principal: Option<PrincipalId>,
    pub role: AccessRole,
    pub reach: Reach,
    /// Everything that role and scopes allow.
    pub verbs: Vec<Verb>,
    /// The beginnings of the names of services that it may change. Empty means all.
    pub services: Box<[Box<str>]>,
    /// How long the token is still valid. None if it does not expire.
    pub expires_in_ms: Option<u64>,
}

/// The lowest role that allows an action.
fn lowest_role(verb: Verb) -> AccessRole {
    match verb {
        Verb::Read | Verb::Watch => AccessRole::Reader,
        Verb::Register | Verb::Heartbeat | Verb::Deregister | Verb::Define => AccessRole::Agent,
        Verb::Operate | Verb::Backup => AccessRole::Operator,
        Verb::Administer => AccessRole::Admin,
    }
}

impl Node {
    pub fn rights(&self, by: &Caller) -> Rights {
        let Some(principal) = by.principal() else {
            let (role, reach, verbs) = (AccessRole::Admin, Reach::All, Verb::ALL.to_vec());
            return Rights { principal: None, role, reach, verbs, services: Box::default(), expires_in_ms: None };
        };
        let allowed = |verb: &Verb| principal.role >= lowest_role(*verb) && principal.has_verb(*verb);
        Rights {
            principal: Some(principal.id.clone()),
            role: principal.role,
            reach: principal.reach.clone(),
            verbs: Verb::ALL.iter().copied().filter(allowed).collect(),
            services: principal.scopes.services.clone(),
            expires_in_ms: self.expires_in_ms(by, principal.credential),
        }
    }

    fn expires_in_ms(&self, by: &Caller, credential: Credential) -> Option<u64> {
        match credential {
            Credential::Token { id, secret } => self.read(by, |view| {
                let now = view.now();
                let token = view.state.check_access(id, &secret, now).ok()?;
                // After a rotation, the former secret ends before the token does.
                let former = token.former.as_ref().filter(|former| former.secret == secret && token.secret != secret);
                let ends = token.expires_at.into_iter().chain(former.map(|former| former.until));
                ends.min().map(|end| now.ms_until(end))
            }),
            Credential::Jwt { expires_at_s } => Some(expires_at_s.saturating_mul(1_000).saturating_sub(wall().0)),
        }
    }
}
