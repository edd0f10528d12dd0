//! What a caller may do, for the caller itself.

use rollcall_registry::{AccessMode, AccessRole, PrincipalId, Reach, Scopes, Verb};

use super::principal::Credential;
use crate::caller::Caller;
use crate::node::Node;
use crate::time::wall;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rights {
    /// None if authentication is off.
    pub principal: Option<PrincipalId>,
    /// The binding rule that gave the caller its rights.
    pub rule: Option<Box<str>>,
    pub role: AccessRole,
    pub reach: Reach,
    /// Everything that role, scopes and mode allow.
    pub verbs: Vec<Verb>,
    pub scopes: Scopes,
    /// Of the request's tenant. None if authentication is off.
    pub mode: Option<AccessMode>,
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
            return Rights {
                principal: None,
                rule: None,
                role,
                reach,
                verbs,
                scopes: Scopes::default(),
                mode: None,
                expires_in_ms: None,
            };
        };
        let mode = self.access_mode(by);
        let lacks_scope = mode == AccessMode::Strict
            && principal.role < AccessRole::Operator
            && principal.scopes.services.is_empty();
        let allowed = |verb: &Verb| {
            let is_denied = lacks_scope && matches!(verb, Verb::Register | Verb::Define);
            principal.role >= lowest_role(*verb) && principal.has_verb(*verb) && !is_denied
        };
        Rights {
            principal: Some(principal.id.clone()),
            rule: principal.rule.clone(),
            role: principal.role,
            reach: principal.reach.clone(),
            verbs: Verb::ALL.iter().copied().filter(allowed).collect(),
            scopes: principal.scopes.clone(),
            mode: Some(mode),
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
            Credential::Jwt { expires_at_s } | Credential::Bound { expires_at_s, .. } => {
                Some(expires_at_s.saturating_mul(1_000).saturating_sub(wall().0))
            }
        }
    }
}
