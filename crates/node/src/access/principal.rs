//! Callers' identities, and the rights that their tokens give them.

use std::sync::Arc;

use rollcall_registry::{
    AccessRole, AccessTokenId, Grant, PrincipalId, Reach, Scopes, SecretDigest, TenantId, Verb, Viewer,
};

use super::need::{Need, RequiredReach};
use crate::error::Error;
use crate::write::scopes::outside;

/// The identity of a caller. Only the [`Node`](crate::Node) creates one.
#[derive(Clone, Debug)]
pub struct Identity(pub(super) IdentityKind);

#[derive(Clone, Debug)]
pub(super) enum IdentityKind {
    /// The endpoint needs no token.
    Anonymous,
    /// Authentication was off when the node admitted the caller, so it may do everything.
    Unchecked,
    Authenticated(Arc<Principal>),
}

impl Identity {
    pub(crate) fn anonymous() -> Self {
        Self(IdentityKind::Anonymous)
    }

    /// The principal that owns the caller's writes. None if authentication is off.
    pub(crate) fn principal(&self) -> Option<&Arc<Principal>> {
        match &self.0 {
            IdentityKind::Authenticated(principal) => Some(principal),
            IdentityKind::Anonymous | IdentityKind::Unchecked => None,
        }
    }

    pub(crate) fn is_unchecked(&self) -> bool {
        matches!(self.0, IdentityKind::Unchecked)
    }

    pub(crate) fn reaches_all_tenants(&self) -> bool {
        self.principal().is_none_or(|principal| principal.reach == Reach::All)
    }

    /// The tenant of a request that names `named`. Fails if the token is for another tenant.
    pub(crate) fn tenant(&self, named: Option<TenantId>) -> Result<Option<TenantId>, Error> {
        match &self.0 {
            IdentityKind::Authenticated(principal) => principal.tenant(named),
            IdentityKind::Anonymous | IdentityKind::Unchecked => Ok(named),
        }
    }

    /// Which instances the caller sees.
    pub(crate) fn viewer(&self) -> Viewer {
        match &self.0 {
            IdentityKind::Authenticated(principal) => principal.viewer(),
            IdentityKind::Anonymous => Viewer::Anonymous,
            IdentityKind::Unchecked => Viewer::All,
        }
    }
}

/// What a token proves about a caller, for access tokens and JSON Web Tokens alike.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Principal {
    /// The registry stores this id with each instance that the caller registers.
    pub(crate) id: PrincipalId,
    /// The tenants that the token is for.
    pub(crate) reach: Reach,
    pub(crate) role: AccessRole,
    pub(crate) scopes: Scopes,
    /// The caller's name, as the issuer of the token spells it.
    pub(crate) subject: Option<String>,
    pub(crate) kind: Option<PrincipalKind>,
    /// The issuer's names for the caller's roles.
    pub(crate) roles: Vec<String>,
    /// The binding rule that gave the rights.
    pub(crate) rule: Option<Box<str>>,
    pub(crate) credential: Credential,
}

/// What a node needs to check a credential again while a stream is open. Contains no secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Credential {
    Token {
        id: AccessTokenId,
        secret: SecretDigest,
    },
    Jwt {
        expires_at_s: u64,
    },
    /// A token or certificate, with the fingerprint of its binding rule.
    Bound {
        expires_at_s: u64,
        has_leeway: bool,
        rule: u128,
    },
}

impl Principal {
    /// None for a JSON Web Token.
    pub(crate) fn token(&self) -> Option<AccessTokenId> {
        if let Credential::Token { id, .. } = self.credential { Some(id) } else { None }
    }

    /// Limits which tokens the caller may administer.
    pub(crate) fn grant(&self) -> Grant {
        Grant { reach: self.reach.clone(), scopes: self.scopes.clone() }
    }

    /// The tenant of a request that names `named`. Fails if the token is for another tenant.
    pub(crate) fn tenant(&self, named: Option<TenantId>) -> Result<Option<TenantId>, Error> {
        match (&self.reach, named) {
            (Reach::All, named) => Ok(named),
            (Reach::Tenant(own_tenant), None) => Ok(Some(own_tenant.clone())),
            (Reach::Tenant(own_tenant), Some(named)) if named == *own_tenant => Ok(Some(named)),
            (Reach::Tenant(own_tenant), Some(_)) => {
                Err(forbidden(format!("the token is for tenant `{own_tenant}`, and the request names another")))
            }
        }
    }

    /// Operators see all instances of their tenants. Other callers see what the owners of the instances allow.
    pub(crate) fn viewer(&self) -> Viewer {
        if self.role >= AccessRole::Operator {
            return Viewer::All;
        }
        let name = self.subject.as_deref().unwrap_or(self.id.as_str());
        Viewer::One { name: name.into(), principal: Some(self.id.clone()) }
    }

    /// Whether the token's scopes allow an action. Backups need that verb by name, or an administrator.
    pub(super) fn has_verb(&self, verb: Verb) -> bool {
        if verb != Verb::Backup {
            return self.scopes.allow(verb);
        }
        let administers = self.role == AccessRole::Admin && self.scopes.allow(Verb::Administer);
        self.reach == Reach::All && (administers || self.scopes.verbs.contains(&verb))
    }

    /// Checks that the token has the rights that an endpoint needs.
    pub(super) fn check(&self, need: Need) -> Result<(), Error> {
        let is_global = matches!(need.reach, RequiredReach::AnyTenant | RequiredReach::Cluster);
        let has_verb = need.verb.is_none_or(|verb| self.has_verb(verb));
        let is_enough = self.role >= need.role && has_verb && (!is_global || self.reach == Reach::All);
        if is_enough {
            return Ok(());
        }
        let reach = if is_global { " over all tenants" } else { "" };
        let verb = need.verb.map(|verb| format!(" with the verb `{verb}`")).unwrap_or_default();
        let wanted = format!("this needs the role `{}`{reach}{verb}", need.role);
        let or_admin = if need.verb == Some(Verb::Backup) { ", which the token must name, or `admin`" } else { "" };
        Err(forbidden(format!("{wanted}{or_admin}; the token has {}", self.describe())))
    }

    /// Role, reach and verbs, for error messages.
    fn describe(&self) -> String {
        let reach = match &self.reach {
            Reach::All => "over all tenants".to_owned(),
            Reach::Tenant(tenant) => format!("for tenant `{tenant}`"),
        };
        let verbs: Vec<_> = self.scopes.verbs.iter().map(|verb| verb.as_str()).collect();
        let verbs = if verbs.is_empty() { String::new() } else { format!(" with the verbs {}", verbs.join(", ")) };
        format!("`{}` {reach}{verbs}", self.role)
    }

    /// Checks that the token's scopes allow changes to this service.
    pub(crate) fn check_service(&self, name: &str) -> Result<(), Error> {
        if self.scopes.allow_service(name) {
            return Ok(());
        }
        Err(outside("services", &self.scopes.services, name))
    }

    /// Checks that the token's scopes allow changes that are not about one service.
    pub(crate) fn check_tenant(&self) -> Result<(), Error> {
        for (scope, allowed) in [("services", &self.scopes.services), ("capabilities", &self.scopes.capabilities)] {
            if !allowed.is_empty() {
                return Err(forbidden(format!(
                    "the token's scope allows the {scope} {allowed}, and this request affects others too"
                )));
            }
        }
        Ok(())
    }
}

/// The caller is identified, but lacks a right.
pub(crate) fn forbidden(detail: impl Into<String>) -> Error {
    Error::Forbidden(detail.into())
}

macro_rules! kinds {
    ($($variant:ident = $word:literal),+ $(,)?) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum PrincipalKind { $($variant),+ }

        impl std::str::FromStr for PrincipalKind {
            type Err = ();

            fn from_str(word: &str) -> Result<Self, ()> {
                match word { $($word => Ok(Self::$variant),)+ _ => Err(()) }
            }
        }
    };
}

kinds! {
    Admin = "admin", Service = "service", Agent = "agent", User = "user", Developer = "developer",
    Planner = "planner", Worker = "worker", Tool = "tool",
}

impl PrincipalKind {
    /// The role if the token names none. An admin of the issuer may administer the tenant's instances, but not
    /// tokens.
    pub(super) fn role(self) -> AccessRole {
        match self {
            Self::Admin => AccessRole::Operator,
            Self::User => AccessRole::Reader,
            Self::Service | Self::Agent | Self::Developer | Self::Planner | Self::Worker | Self::Tool => {
                AccessRole::Agent
            }
        }
    }
}
