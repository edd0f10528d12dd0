//! Commands that clients and nodes send to the state machine, and its outcomes. Commands travel through the Raft log.
//! Outcomes return to the node that received the request.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::access::{AccessToken, AccessTokenCommand, AccessTokenRefusal, Actor};
use crate::binding::BindingCommand;
use crate::definition::{Defined, DefinitionChange, DefinitionRefusal};
use crate::federation::{FederationCommand, FederationOutcome, FederationRefusal};
use crate::health::changes::{HealthChange, NewCheck, RegisteredChecks, Subject, Unanswered};
use crate::health::checks::{CheckState, UNNAMED_CHECK};
use crate::ids::{ClusterTime, InstanceId, LeaseId, PrincipalId, Revision, TenantId, Term, WallTime};
use crate::metadata::Metadata;
use crate::quota::QuotaKind;
use crate::registration::{PackedRegistration, Status};
use crate::scopes::Names;
use crate::state::{
    JoinToken, JoinTokenCommand, JoinTokenRefusal, KeyFetch, OwnerKey, SignatureCommand, SignatureMode,
    SignatureRefusal, Signing, TenancyCommand, TenantRefusal,
};
use crate::tenant_setting::{SettingChange, SettingOutcome};

/// The payload of one log entry: all commands that the leader collected while the previous entry was in flight.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// The leader's cluster time when it proposed the entry.
    pub stamp: ClusterTime,
    pub wall: WallTime,
    /// Renewals, and what only the leader proposes. Applying them twice does no harm.
    pub commands: Vec<Command>,
    /// Batches that are applied at most once, however often a node proposes them.
    pub once: Vec<OnceBatch>,
}

impl Proposal {
    /// Counts the commands of `once` too.
    pub fn len(&self) -> usize {
        self.commands.len() + self.once.iter().map(|once| once.commands.len()).sum::<usize>()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} commands at {} ms", self.len(), self.stamp)
    }
}

/// The commands that one node collected. If the node does not get the outcomes, it proposes the batch again with the
/// same id, perhaps through another leader. The state machine then returns the outcomes of the first application.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OnceBatch {
    pub origin: BatchId,
    pub commands: Vec<Command>,
}

/// Identifies a batch. A node has one batch in flight at a time, so the state machine remembers only the last one of
/// each node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchId {
    pub node: u64,
    /// How often the node's process has started. The node stores this number, so batches of an earlier process have a
    /// lower one.
    pub start: u64,
    /// The number of the batch within its process.
    pub batch: u64,
}

/// One command. The module `stored` defines its form in the log and between nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    Register {
        tenant: TenantId,
        registration: PackedRegistration,
        condition: Condition,
        /// None: the request carries no identity, and may change every instance.
        by: Option<Actor>,
        /// None: the node that received the request does not know signatures.
        signing: Option<Signing>,
        /// None: a new incarnation is active, and an unchanged one keeps its status.
        status: Option<RegisteredStatus>,
        /// None: the instance lives by its lease, and has no machine.
        checks: Option<Box<RegisteredChecks>>,
    },
    /// Renews leases and changes nothing else. Leases of another tenant, or that `by` may not change, count as not
    /// found.
    Renew {
        tenant: TenantId,
        leases: LeaseSet,
        by: Option<Actor>,
    },
    /// A heartbeat that names the instance, or that reports a status or metadata.
    Heartbeat {
        tenant: TenantId,
        id: InstanceId,
        /// The lease that the client believes it holds. None renews the current lease.
        lease: Option<LeaseId>,
        status: Option<Status>,
        metadata: Option<Metadata>,
        by: Option<Actor>,
    },
    Deregister {
        tenant: TenantId,
        id: InstanceId,
        lease: Option<LeaseId>,
        condition: Condition,
        by: Option<Actor>,
        /// A signed deregistration must name the lease, because the signature covers it.
        signing: Option<Signing>,
    },
    /// Expires at most `limit` leases that have run out. Only the leader of `term` proposes this. In an entry of
    /// another term, the command does nothing.
    Expire {
        term: Term,
        up_to: ClusterTime,
        limit: u32,
    },
    /// The cluster takes writes again, so leases and TTL checks get a grace. Its outcome is that of a setting.
    EndOutage,
    JoinToken(JoinTokenCommand),
    /// Changes an event, a schema or a schema's compatibility mode.
    Define {
        tenant: TenantId,
        change: DefinitionChange,
        /// The services to which the caller is limited. None: it may change every definition.
        within: Option<Names>,
    },
    AccessToken(AccessTokenCommand),
    /// Changes a setting that operators make for a tenant.
    ChangeSetting {
        tenant: TenantId,
        change: SettingChange,
        /// Only the history reads it. The node has checked the operator's rights.
        by: Option<Actor>,
    },
    Signatures(SignatureCommand),
    /// Changes an issuer or a binding rule.
    Binding(BindingCommand),
    /// Stores a key set that a node has fetched. Its outcome is that of a setting.
    StoreKeys(Box<KeyFetch>),
    /// Changes peer clusters, or applies what a peer sent.
    Federation(FederationCommand),
    /// Starts or ends maintenance without an author, for a client that may change the instance. Only old log entries
    /// have it: nodes write [`HealthChange::Order`] instead.
    SetMaintenance {
        tenant: TenantId,
        id: InstanceId,
        /// None ends the maintenance. Otherwise it has this reason, or none.
        maintenance: Option<Option<Box<str>>>,
        by: Option<Actor>,
    },
    /// Changes a check or a client's order. Its outcome is [`Outcome::Observed`].
    Health {
        tenant: TenantId,
        subject: Subject,
        change: HealthChange,
        by: Option<Actor>,
    },
    /// Fails a check, as far as the tenant's protection from mass expiry allows. Its outcome is [`Outcome::Observed`].
    Unanswered {
        tenant: TenantId,
        subject: Subject,
        finding: Box<Unanswered>,
    },
    /// Switches from the rules for old log entries to today's rules for checks. Its outcome is that of a setting.
    AdoptCheckRules,
    /// [`Self::Health`] from a node whose signature mode is not the default.
    HealthInMode {
        tenant: TenantId,
        subject: Subject,
        change: HealthChange,
        by: Option<Actor>,
        mode: SignatureMode,
    },
    Tenancy(TenancyCommand),
}

/// The actor in a command, as `Some(by)`. None if commands of this variant name no actor.
macro_rules! actor_of {
    ($command:expr) => {
        match $command {
            Command::Register { by, .. }
            | Command::Renew { by, .. }
            | Command::Heartbeat { by, .. }
            | Command::Deregister { by, .. }
            | Command::SetMaintenance { by, .. }
            | Command::Health { by, .. }
            | Command::HealthInMode { by, .. }
            | Command::ChangeSetting { by, .. } => Some(by),
            Command::Expire { .. }
            | Command::EndOutage
            | Command::AdoptCheckRules
            | Command::Tenancy(_)
            | Command::JoinToken(_)
            | Command::Define { .. }
            | Command::AccessToken(_)
            | Command::Unanswered { .. }
            | Command::Signatures(_)
            | Command::Binding(_)
            | Command::StoreKeys(_)
            | Command::Federation(_) => None,
        }
    };
}

impl Command {
    /// Without an identity, a signature or a status.
    pub fn register(tenant: TenantId, registration: PackedRegistration, condition: Condition) -> Self {
        Self::Register { tenant, registration, condition, by: None, signing: None, status: None, checks: None }
    }

    /// Without an identity or a signature.
    pub fn deregister(tenant: TenantId, id: InstanceId, lease: Option<LeaseId>, condition: Condition) -> Self {
        Self::Deregister { tenant, id, lease, condition, by: None, signing: None }
    }

    /// A result of the unnamed check of the incarnation with this lease.
    pub fn observe_unnamed(tenant: TenantId, id: InstanceId, lease: LeaseId, state: CheckState) -> Self {
        let change = HealthChange::Observe { id: UNNAMED_CHECK.into(), version: lease.0, state, output: "".into() };
        Self::Health { tenant, subject: Subject::Instance(id), change, by: None }
    }

    /// Adds the actor on whose behalf the command runs. No effect on commands that name no actor.
    #[must_use]
    pub fn by(mut self, actor: Actor) -> Self {
        if let Some(by) = actor_of!(&mut self) {
            *by = Some(actor);
        }
        self
    }

    pub(crate) fn actor(&self) -> Option<&Actor> {
        actor_of!(self)?.as_ref()
    }

    /// The principal of the request that sent the command, if it names one.
    pub(crate) fn principal(&self) -> Option<&PrincipalId> {
        self.actor().map(|actor| &actor.principal)
    }

    /// The named checks that the command adds or replaces.
    pub fn defined_checks(&self) -> &[NewCheck] {
        if let Self::Register { checks: Some(given), .. } = self {
            &given.checks
        } else if let Self::Health { change, .. } | Self::HealthInMode { change, .. } = self {
            change.defined()
        } else {
            &[]
        }
    }

    /// Why an operator ends maintenance or a drain.
    pub(crate) fn lift_reason(&self) -> Option<&str> {
        if let Self::ChangeSetting { change, .. } = self { change.lift_reason() } else { None }
    }

    /// Adds the result of the signature check. No effect on commands that cannot be signed.
    #[must_use]
    pub fn signed(mut self, known: Signing) -> Self {
        if let Self::Register { signing, .. } | Self::Deregister { signing, .. } = &mut self {
            *signing = Some(known);
        }
        self
    }

    /// Adds the status that a registered instance gets. No effect on other commands.
    #[must_use]
    pub fn with_status(mut self, registered: RegisteredStatus) -> Self {
        if let Self::Register { status, .. } = &mut self {
            *status = Some(registered);
        }
        self
    }

    /// Adds the checks that come with a registration. No effect on other commands.
    #[must_use]
    pub fn with_checks(mut self, given: RegisteredChecks) -> Self {
        if let Self::Register { checks, .. } = &mut self {
            *checks = Some(Box::new(given));
        }
        self
    }

    /// Whether a client sends the command to keep a lease or a check from expiring.
    pub fn is_heartbeat(&self) -> bool {
        matches!(
            self,
            Self::Renew { .. } | Self::Heartbeat { .. } | Self::Health { change: HealthChange::Report { .. }, .. }
        )
    }

    /// Estimates the size of the command in a log entry.
    pub fn bytes(&self) -> usize {
        let of_actor = |by: &Option<Actor>| if by.is_some() { 64 } else { 0 };
        match self {
            Self::Register { registration, by, checks, .. } => {
                registration.bytes() + checks.as_ref().map_or(0, |checks| checks.bytes()) + of_actor(by)
            }
            Self::Health { subject, change, by, .. } | Self::HealthInMode { subject, change, by, .. } => {
                subject.name().len() + change.bytes() + of_actor(by)
            }
            Self::Unanswered { subject, finding, .. } => subject.name().len() + finding.bytes(),
            Self::Renew { leases, by, .. } => leases.as_slice().len() * 8 + of_actor(by),
            Self::Heartbeat { metadata, by, .. } => {
                metadata.as_ref().map_or(64, |metadata| metadata.bytes()) + of_actor(by)
            }
            Self::Deregister { by, .. } => 64 + of_actor(by),
            Self::SetMaintenance { maintenance, by, .. } => {
                let reason_bytes = maintenance.iter().flatten().map(|reason| reason.len()).sum::<usize>();
                64 + reason_bytes + of_actor(by)
            }
            Self::Binding(BindingCommand::Put(row)) => row.size(),
            Self::StoreKeys(fetch) => 2_048 + fetch.jwks.len(),
            Self::Federation(command) => command.bytes(),
            Self::ChangeSetting { change, by, .. } => change.bytes() + of_actor(by),
            Self::Define { change, .. } => change.bytes(),
            Self::AccessToken(AccessTokenCommand::Used { ids }) => ids.len() * 8,
            // The largest scopes take 6 KiB.
            Self::AccessToken(_) => 512,
            Self::Expire { .. }
            | Self::EndOutage
            | Self::AdoptCheckRules
            | Self::Tenancy(_)
            | Self::JoinToken(_)
            | Self::Binding(BindingCommand::Remove(_))
            | Self::Signatures(_) => 64,
        }
    }
}

/// A precondition of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    None,
    /// `If-None-Match: *`: no instance has this id.
    Absent,
    /// `If-Match: *`: an instance has this id.
    Present,
    /// `If-Match: "REVISION"`: the last change of the instance has this revision.
    Unchanged(Revision),
    /// No precondition, but the registration always starts a new incarnation, even with unchanged content. This
    /// serves protocols whose clients know no leases, and which list instances in the order of their last
    /// registration.
    NewIncarnation,
}

/// The status that an instance gets from its registration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegisteredStatus {
    /// The instance now has this status, also if it was registered before.
    Now(Status),
    /// Only a new instance gets this status. A registered one keeps the status that it last reported.
    IfNew(Status),
}

/// Distinct lease ids in ascending order. The log stores each as the difference to the previous one, in a few bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseSet(Vec<LeaseId>);

impl LeaseSet {
    pub fn new(mut leases: Vec<LeaseId>) -> Self {
        leases.sort_unstable();
        leases.dedup();
        Self(leases)
    }

    pub fn as_slice(&self) -> &[LeaseId] {
        &self.0
    }

    pub fn contains(&self, lease: LeaseId) -> bool {
        self.0.binary_search(&lease).is_ok()
    }
}

impl Serialize for LeaseSet {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut before = 0;
        serializer.collect_seq(self.0.iter().map(|lease| {
            let distance = lease.0 - before;
            before = lease.0;
            distance
        }))
    }
}

impl<'de> Deserialize<'de> for LeaseSet {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut leases: Vec<LeaseId> = Deserialize::deserialize(deserializer)?;
        let mut before = 0u64;
        for (n, lease) in leases.iter_mut().enumerate() {
            if n > 0 && lease.0 == 0 {
                return Err(serde::de::Error::custom("a lease set contains a lease twice"));
            }
            before = before
                .checked_add(lease.0)
                .ok_or_else(|| serde::de::Error::custom("a lease set exceeds the largest lease id"))?;
            lease.0 = before;
        }
        Ok(Self(leases))
    }
}

/// The result of one command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Registered(Registered),
    /// Lists only the leases that were not renewed.
    Renewed {
        not_found: LeaseSet,
        superseded: LeaseSet,
    },
    Heartbeat(HeartbeatOutcome),
    Deregistered {
        revision: Revision,
    },
    /// `count` instances were removed, or became offline or suspect. With `more`, the limit left some for the next
    /// expiry.
    Expired {
        count: u32,
        more: bool,
    },
    Refused(Refusal),
    /// The token after the command. A revoked token is returned as it was.
    JoinToken(Box<JoinToken>),
    Defined(Defined),
    /// The token after the command.
    AccessToken(Box<AccessToken>),
    TokenUseRecorded,
    TenantSetting(SettingOutcome),
    /// The instance's revision.
    Observed {
        revision: Revision,
    },
    /// The owner's key after the command. A removed key is returned as it was.
    OwnerKey {
        key: OwnerKey,
        pinned_at: WallTime,
    },
    /// None: the tenant uses the mode that the nodes are configured with.
    SignatureMode(Option<SignatureMode>),
    Federation(Box<FederationOutcome>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registered {
    /// No instance had this id before.
    pub created: bool,
    pub lease: LeaseId,
    /// The instance's revision. If the registration only renewed the lease, this is an earlier revision.
    pub revision: Revision,
    pub created_revision: Revision,
    pub registered_at: WallTime,
    pub deadline: ClusterTime,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeartbeatOutcome {
    pub lease: LeaseId,
    pub ttl_ms: u32,
    pub revision: Revision,
}

/// A deterministic refusal. It is part of the replicated outcome, and equal on all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    #[error("no such instance is registered")]
    NotRegistered,
    #[error("the instance does not hold that lease")]
    LeaseNotFound,
    #[error("a newer registration holds the instance, with lease {by}")]
    Superseded { by: LeaseId },
    #[error("the instance is at revision {}", current.map_or("none".to_owned(), |r| r.to_string()))]
    ConditionFailed { current: Option<Revision> },
    #[error("proposed in term {proposed}, but the entry is of term {entry}")]
    StaleTerm { proposed: Term, entry: Term },
    /// The state machine has already answered a later batch of this node, so no client waits for this one.
    #[error("the batch is older than the last one of its node")]
    BatchOutdated,
    /// The metadata of this heartbeat, merged with that of earlier ones, exceeds the limit.
    #[error("the reported metadata would be {bytes} bytes long, at most {bytes_max} are allowed")]
    MetadataTooLarge { bytes: u64, bytes_max: u64 },
    #[error(transparent)]
    JoinToken(#[from] JoinTokenRefusal),
    #[error(transparent)]
    Definition(DefinitionRefusal),
    #[error(transparent)]
    AccessToken(#[from] AccessTokenRefusal),
    /// The actor may change only its own instances, or those of certain services.
    #[error("another client registered this instance")]
    RegisteredByOther,
    #[error("the tenant has {max} of these already, the most that are allowed; remove some that you no longer need")]
    TooManySettings { max: u32 },
    #[error("the setting is out of bounds")]
    SettingOutOfBounds,
    #[error(transparent)]
    Signature(#[from] SignatureRefusal),
    #[error(transparent)]
    Federation(#[from] FederationRefusal),
    /// Existing instances stay, and clients can renew them.
    #[error("the tenant's quota allows no more {kind}: {used} of {limit} are in use")]
    QuotaExceeded { kind: QuotaKind, limit: u64, used: u64 },
    #[error("{max} tenants have a quota already, the most that are allowed")]
    TooManyQuotas { max: u32 },
    #[error(transparent)]
    Tenant(#[from] TenantRefusal),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_set_is_sorted_and_distinct() {
        let set = LeaseSet::new(vec![LeaseId(7), LeaseId(3), LeaseId(7)]);
        assert_eq!(set.as_slice(), [LeaseId(3), LeaseId(7)]);
        assert!(set.contains(LeaseId(7)));
        assert!(!set.contains(LeaseId(4)));
    }
}
