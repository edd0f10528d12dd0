//! Access tokens, and the rights that a token gives.
//!
//! A token has a reach (one tenant or all), a role, and scopes that narrow the role. Each instance records the
//! principal that registered it. An actor that may change only its own instances changes no other.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;

use crate::ids::{ClusterTime, PrincipalId, TenantId, WallTime};
use crate::instance::Instance;
use crate::registration::text_enum;
use crate::scopes::{Names, Scopes, begins_with_any};
use crate::visibility::is_shown_to;

/// Most tokens of all tenants together: some hundred agents for each of a hundred tenants. They take about 10 MiB,
/// and 256 MiB if all have the longest scopes.
pub const ACCESS_TOKENS_MAX: usize = 32_768;

/// Most tokens of one tenant, so that one tenant cannot use up the limit of all.
pub const ACCESS_TOKENS_MAX_OF_TENANT: usize = 4_096;

/// Longest TTL, ten years. A token without a TTL is valid until it is revoked.
pub const ACCESS_TOKEN_TTL_MS_MAX: u64 = 3_650 * 24 * 3_600_000;

/// Longest time for which the old secret stays valid after a rotation. An operator needs it to distribute the new
/// secret.
pub const ACCESS_TOKEN_OVERLAP_MS_MAX: u64 = 7 * 24 * 3_600_000;

pub const ACCESS_TOKEN_DESCRIPTION_BYTES_MAX: usize = 256;

/// Most names and prefixes of services in one token's scopes.
pub const SCOPE_SERVICES_MAX: usize = 16;

/// The same for capabilities. The row of a token has room for so many.
pub const SCOPE_CAPABILITIES_MAX: usize = 32;

/// Longest name or prefix in a scope.
pub const SCOPE_SERVICE_BYTES_MAX: usize = 128;

/// Most tokens in one [`AccessTokenCommand::Used`].
pub const ACCESS_TOKENS_USED_MAX: usize = 1_024;

/// How often the use of a token is recorded. Each record is part of a log entry, and operators who look for unused
/// tokens think in days.
pub const ACCESS_TOKEN_USE_INTERVAL_MS: u64 = 3_600_000;

text_enum! {
    /// What a token may do. Each role includes those before it. Add variants only at the end.
    AccessRole {
        /// Finds, reads and watches instances.
        Reader = "reader",
        /// Registers instances, and renews and removes its own.
        Agent = "agent",
        /// Changes all instances in its reach. With a reach over all tenants, it also administers the cluster's
        /// nodes.
        Operator = "operator",
        /// Creates and revokes tokens.
        Admin = "admin",
    }
}

text_enum! {
    /// An action that scopes can allow. Add variants only at the end.
    Verb {
        Read = "read",
        Watch = "watch",
        Register = "register",
        Heartbeat = "heartbeat",
        Deregister = "deregister",
        /// Defines events and schemas.
        Define = "define",
        Operate = "operate",
        Administer = "administer",
        /// Takes backups. They hold the secrets of all tenants, so no operator has this verb unless its token names it.
        Backup = "backup",
    }
}

/// The tenants in which a token is valid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reach {
    Tenant(TenantId),
    /// Every tenant, and the cluster itself.
    All,
}

impl Reach {
    pub fn contains(&self, tenant: &TenantId) -> bool {
        match self {
            Self::Tenant(own) => own == tenant,
            Self::All => true,
        }
    }

    pub fn covers(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::All, _) => true,
            (Self::Tenant(own), Self::Tenant(others)) => own == others,
            (Self::Tenant(_), Self::All) => false,
        }
    }
}

/// The text form: a tenant, or `*`.
impl fmt::Display for Reach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tenant(tenant) => tenant.fmt(f),
            Self::All => f.write_str("*"),
        }
    }
}

/// The instances that an actor may change in its tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WriteScope {
    /// Instances that it registered, and instances without a known principal.
    Own,
    /// Instances of services whose names have one of these prefixes. Only old log entries have it: nodes write
    /// [`Self::Visible`] instead.
    Services(Box<[Box<str>]>),
    Tenant,
    /// Instances of these services that the actor can see, or that have no known principal.
    Visible {
        services: Names,
        /// The actor's name, as in owners and allowed requesters. None if it sees all instances.
        viewer: Option<Box<str>>,
    },
}

/// The caller of a write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Actor {
    pub principal: PrincipalId,
    pub scope: WriteScope,
}

impl Actor {
    /// Whether the actor may renew, change or remove the instance.
    pub fn may_change(&self, instance: &Instance) -> bool {
        match &self.scope {
            WriteScope::Own => instance.rare.registered_by().is_none_or(|by| *by == self.principal),
            WriteScope::Services(prefixes) => begins_with_any(instance.registration().name, prefixes),
            WriteScope::Tenant => true,
            WriteScope::Visible { services, viewer } => {
                let registration = instance.registration();
                let sees = |name: &str| is_shown_to(name, Some(&self.principal), instance, &registration);
                services.contains(registration.name)
                    && (instance.rare.registered_by().is_none() || viewer.as_deref().is_none_or(sees))
            }
        }
    }

    /// Whether the actor takes over the instance by registering the same content again. That is so if the instance
    /// has no known principal, and the actor is an agent.
    pub(crate) fn takes_over(&self, instance: &Instance) -> bool {
        matches!(self.scope, WriteScope::Own | WriteScope::Visible { viewer: Some(_), .. })
            && instance.rare.registered_by().is_none()
    }
}

/// Identifies a token. The node that creates the token draws it at random. It is not secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct AccessTokenId(pub u64);

impl fmt::Display for AccessTokenId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The text is not a token id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("must be 16 hexadecimal digits")]
pub struct TokenIdError;

/// Parses 16 hexadecimal digits. They must be lower case, so that a number has one spelling.
pub(crate) fn parse_token_id(text: &str) -> Result<u64, TokenIdError> {
    let plain = text.len() == 16 && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
    plain.then(|| u64::from_str_radix(text, 16).ok()).flatten().ok_or(TokenIdError)
}

impl FromStr for AccessTokenId {
    type Err = TokenIdError;

    fn from_str(text: &str) -> Result<Self, TokenIdError> {
        parse_token_id(text).map(Self)
    }
}

/// The SHA-256 of a secret of 256 random bits. Comparison takes constant time.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SecretDigest(pub [u8; 32]);

impl PartialEq for SecretDigest {
    fn eq(&self, other: &Self) -> bool {
        self.0.ct_eq(&other.0).into()
    }
}

impl Eq for SecretDigest {}

impl fmt::Debug for SecretDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretDigest(…)")
    }
}

/// The secret before a rotation, and when it expires.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerSecret {
    pub secret: SecretDigest,
    pub until: ClusterTime,
}

/// One row of the table of access tokens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessToken {
    pub id: AccessTokenId,
    pub secret: SecretDigest,
    pub former: Option<FormerSecret>,
    pub reach: Reach,
    pub role: AccessRole,
    pub scopes: Scopes,
    /// Without it, the token is valid until it is revoked.
    pub expires_at: Option<ClusterTime>,
    pub description: Box<str>,
    /// The principal that created the token, if the request had one.
    pub created_by: Option<PrincipalId>,
    pub created_at: WallTime,
    pub rotated_at: Option<WallTime>,
    /// When the token was last used, as of the latest record. A newer use may be missing for up to
    /// [`ACCESS_TOKEN_USE_INTERVAL_MS`].
    pub used_at: Option<WallTime>,
    /// When that record was written, in cluster time.
    pub use_noted_at: Option<ClusterTime>,
    pub revoked_at: Option<WallTime>,
}

impl AccessToken {
    /// The principal that the token stands for. A rotation does not change it, so the agent keeps its instances.
    pub fn principal(&self) -> PrincipalId {
        PrincipalId::for_token(self.id)
    }

    /// Whether the token may create every other token.
    pub(crate) fn is_full_administrator(&self) -> bool {
        self.role == AccessRole::Admin && self.reach == Reach::All && self.scopes == Scopes::default()
    }

    /// Whether the token was revoked or has expired.
    pub fn is_over(&self, now: ClusterTime) -> bool {
        self.revoked_at.is_some() || self.expires_at.is_some_and(|at| at <= now)
    }
}

/// The parameters of a new token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewAccessToken {
    pub id: AccessTokenId,
    pub secret: SecretDigest,
    pub reach: Reach,
    pub role: AccessRole,
    pub scopes: Scopes,
    pub ttl_ms: Option<u64>,
    pub description: Box<str>,
    pub created_by: Option<PrincipalId>,
}

impl NewAccessToken {
    pub(crate) fn is_within_bounds(&self) -> bool {
        self.ttl_ms.is_none_or(|ttl_ms| (1..=ACCESS_TOKEN_TTL_MS_MAX).contains(&ttl_ms))
            && self.description.len() <= ACCESS_TOKEN_DESCRIPTION_BYTES_MAX
            && self.scopes.is_within_bounds()
    }
}

/// The limit of the rights that an administrator may give to tokens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub reach: Reach,
    pub scopes: Scopes,
}

impl Grant {
    /// The grant of an administrator without limits.
    pub fn all() -> Self {
        Self { reach: Reach::All, scopes: Scopes::default() }
    }

    /// Whether the administrator may create or rotate a token with this reach and these scopes.
    pub fn covers(&self, reach: &Reach, scopes: &Scopes) -> bool {
        self.reach.covers(reach) && self.scopes.cover(scopes)
    }
}

/// A change of the table of access tokens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessTokenCommand {
    Create {
        token: NewAccessToken,
        /// Create the token only if the table is empty. Revoked tokens count.
        first: bool,
    },
    Rotate {
        id: AccessTokenId,
        secret: SecretDigest,
        /// How long the old secret stays valid.
        overlap_ms: u64,
        within: Grant,
    },
    /// While the cluster requires tokens, this refuses to revoke the longest-lived token that may do everything.
    Revoke { id: AccessTokenId, within: Reach },
    /// Records that tokens were used. Unknown ids are ignored.
    Used { ids: Vec<AccessTokenId> },
    /// Revokes all tokens that administer every tenant, and creates a new one that does.
    Reset { token: NewAccessToken },
    /// Revokes any token, also the last administrator's. Only for administrators of all tenants.
    RevokeByForce { id: AccessTokenId },
}

/// Why a change of the table was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum AccessTokenRefusal {
    /// Also for a token of another tenant.
    #[error("there is no such token")]
    Unknown,
    #[error("the token was revoked or has expired")]
    Over,
    #[error("there is a token of this id already")]
    Exists,
    #[error("there are {max} tokens already; revoke some")]
    TooMany { max: u32 },
    #[error("the tenant has {max} tokens already; revoke some")]
    TooManyOfTenant { max: u32 },
    #[error("there is a token already: the first one was made before")]
    NotFirst,
    #[error("the token has more rights than the caller")]
    BeyondGrant,
    #[error("a token is beyond what is kept")]
    OutOfBounds,
    #[error("no other token administers the whole cluster for as long as this one")]
    LastAdministrator,
}

/// Why a token was not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AccessDenied {
    /// Also for a wrong secret, so that a client cannot find valid ids by trying.
    #[error("the token is not known to this cluster")]
    Unknown,
    #[error("the token was revoked")]
    Revoked,
    #[error("the token has expired")]
    Expired,
    /// The secret was replaced by a rotation.
    #[error("the token was rotated, and this is its former secret")]
    Rotated,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p10_one_tenant_is_not_all() {
        let (red, blue) = (TenantId::parse("red").unwrap(), TenantId::parse("blue").unwrap());
        let own = Reach::Tenant(red.clone());
        assert!(own.contains(&red) && !own.contains(&blue) && Reach::All.contains(&blue));
        assert!(Reach::All.covers(&own) && own.covers(&own));
        assert!(!own.covers(&Reach::All) && !own.covers(&Reach::Tenant(blue)));
    }

    #[test]
    fn roles_and_verbs_parse_as_written() {
        for role in AccessRole::ALL {
            assert_eq!(role.as_str().parse(), Ok(*role));
        }
        for verb in Verb::ALL {
            assert_eq!(verb.as_str().parse(), Ok(*verb));
        }
        assert!("root".parse::<AccessRole>().is_err());
        assert!(AccessRole::Reader < AccessRole::Agent && AccessRole::Operator < AccessRole::Admin);
    }
}
