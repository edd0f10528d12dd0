//! Federation: the other clusters (peers) that operators added, and the copies of their instances.
//!
//! A public key identifies a cluster, whatever its nodes are called. The sender sends its changes in the order of its
//! revisions, in a *stream*: one life of its registry under one set of terms. Only the receiver records its position
//! in the stream. So no restart, failover or restored backup of either side can make the other assume a wrong
//! position.

pub mod sender;

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::ids::{ClusterTime, Epoch, InstanceId, PeerName, Revision, TenantId, WallTime};
use crate::instance::Instance;
use crate::query::selector::{Requirement, Selector};
use crate::rank::Trust;
use crate::registration::{PackedRegistration, Status, Visibility, text_enum};

/// Most peers. The leader runs a task for each.
pub const PEERS_MAX: usize = 64;

/// Most URLs of one peer: as many as a large cluster has voters.
pub const PEER_URLS_MAX: usize = 9;

pub const PEER_URL_BYTES_MAX: usize = 2_048;

/// Longest certificate bundle of a peer: some thirty certificates.
pub const PEER_CA_BYTES_MAX: usize = 64 << 10;

/// Most tenants that are shared with one peer.
pub const PEER_TENANTS_MAX: usize = 256;

/// Most copies of instances of all peers.
pub const FOREIGN_MAX: usize = 400_000;

/// Most bytes of these copies.
pub const FOREIGN_BYTES_MAX: usize = 512 << 20;

/// Limits for one peer. They are half of those for all, so that one peer cannot use up the space.
pub const FOREIGN_MAX_OF_PEER: usize = FOREIGN_MAX / 2;
pub const FOREIGN_BYTES_MAX_OF_PEER: usize = FOREIGN_BYTES_MAX / 2;

/// Most messages in one command. Applying them takes a few milliseconds, and readers wait that long.
pub const FOREIGN_MESSAGES_MAX: usize = 256;

/// Longest time for which copies may stay valid after the peer's last message. The peer says how long.
pub const FOREIGN_TTL_MS_MAX: u64 = 7 * 24 * 3_600_000;

/// A peer is stale after this time without a message. A reachable peer sends one every ten seconds.
pub const STALE_AFTER_MS: u64 = 30_000;

/// Instances that one [`FederationCommand::Sweep`] checks.
pub const SWEEP_MAX: u32 = 1_024;

/// Least trust in hundredths of a point, of 10 points. With less, this cluster neither sends to a peer nor accepts
/// its changes.
pub const TRUST_MIN_HUNDREDTHS: u16 = 600;

text_enum! {
    /// Which way changes go between this cluster and a peer.
    Direction { Send = "send", Receive = "receive", Both = "both" }
}

text_enum! {
    /// Which instances a peer receives. Restricted and private ones are never shared.
    Offered { Public = "public", Internal = "internal" }
}

impl Direction {
    pub fn sends(self) -> bool {
        matches!(self, Self::Send | Self::Both)
    }

    pub fn receives(self) -> bool {
        matches!(self, Self::Receive | Self::Both)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterKey(pub [u8; 32]);

/// The secret seed of this cluster's own key.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterSeed(pub [u8; 32]);

impl fmt::Debug for ClusterSeed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterSeed(..)")
    }
}

/// A tenant of this cluster, and its name at the peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantPair {
    pub local: TenantId,
    pub remote: TenantId,
}

/// What an operator set when adding a peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerTerms {
    pub name: PeerName,
    pub key: ClusterKey,
    /// Some of its nodes, in the order in which they are tried.
    pub urls: Box<[Box<str>]>,
    /// The authority of its nodes' certificates, in PEM. Without it, the authorities that this machine trusts.
    pub ca: Option<Box<str>>,
    pub direction: Direction,
    /// No local and no remote tenant comes twice.
    pub tenants: Box<[TenantPair]>,
    pub offered: Offered,
    /// Only instances that match are shared.
    pub selector: Selector,
    pub trust: Trust,
    /// If several peers have the same id, queries show that of the peer with the highest priority.
    pub priority: u32,
}

impl PeerTerms {
    /// The limits of the state machine. The server checks more, and names the fault.
    pub(crate) fn is_within_bounds(&self) -> bool {
        let Self { name: _, key: _, urls, ca, direction: _, tenants, offered: _, selector, trust: _, priority: _ } =
            self;
        let distinct = |name: fn(&TenantPair) -> &TenantId| {
            let names: std::collections::BTreeSet<_> = tenants.iter().map(name).collect();
            names.len() == tenants.len()
        };
        let labels = selector.0.iter().flat_map(Requirement::values).map(|value| value.len()).sum::<usize>();
        (1..=PEER_URLS_MAX).contains(&urls.len())
            && urls.iter().all(|url| url.len() <= PEER_URL_BYTES_MAX)
            && ca.as_ref().is_none_or(|ca| ca.len() <= PEER_CA_BYTES_MAX)
            && (1..=PEER_TENANTS_MAX).contains(&tenants.len())
            && distinct(|pair| &pair.local)
            && distinct(|pair| &pair.remote)
            && selector.0.len() <= crate::query::selector::REQUIREMENTS_MAX
            && labels <= PEER_CA_BYTES_MAX
    }

    pub fn is_trusted(&self) -> bool {
        self.trust.hundredths() >= TRUST_MIN_HUNDREDTHS
    }

    /// Whether the peer receives this instance.
    pub fn offers(&self, instance: &Instance) -> bool {
        let is_shown = match instance.registration().visibility {
            Visibility::Public => true,
            Visibility::Internal => self.offered == Offered::Internal,
            Visibility::Restricted | Visibility::Private => false,
        };
        is_shown
            && self.shares(&instance.tenant)
            && self.selector.0.iter().all(|requirement| requirement.matches(instance))
    }

    fn shares(&self, local: &TenantId) -> bool {
        self.tenants.iter().any(|pair| pair.local == *local)
    }

    /// The local tenant that is mapped to a remote one.
    pub fn local(&self, remote: &TenantId) -> Option<&TenantId> {
        self.tenants.iter().find(|pair| pair.remote == *remote).map(|pair| &pair.local)
    }
}

/// Identifies a stream: one life of the sender's registry under one set of terms.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamId {
    pub epoch: Epoch,
    /// When the sender's operator added the receiver, in the sender's cluster time.
    pub since: ClusterTime,
}

/// The position in a resync, in which the sender sends all shared instances again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resync {
    /// The sender's revision at the start. The later changes follow after the resync.
    pub at: Revision,
    /// The number of the next instance.
    pub next: u64,
}

/// The position in a sweep, which removes the copies of earlier generations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sweep {
    /// The last instance that was checked.
    pub after: Option<(TenantId, InstanceId)>,
}

/// How much this cluster has received from a peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Received {
    /// Without a stream, the peer must send everything.
    pub stream: Option<StreamId>,
    /// All changes up to this revision have arrived.
    pub position: Revision,
    pub resync: Option<Resync>,
    /// Rises with each resync, and when the copies expire.
    pub generation: u64,
    pub sweep: Option<Sweep>,
    /// When the last message came, by this cluster's clocks. Both are 0 before the first message.
    pub heard_at: ClusterTime,
    pub heard_wall: WallTime,
    /// The latest timestamp of the peer's messages. An older message is a replay.
    pub told_at: WallTime,
    /// How long the copies stay valid after the last message.
    pub ttl_ms: u64,
    /// Instances that were skipped since the last resync began.
    pub lacking: u64,
}

/// One peer, as stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    pub terms: Arc<PeerTerms>,
    /// When the peer was added.
    pub since: ClusterTime,
    pub added_at: WallTime,
    pub paused: bool,
    /// An operator removed the peer. The row disappears with the last copy.
    pub leaving: bool,
    pub received: Received,
}

impl Peer {
    pub fn name(&self) -> &PeerName {
        &self.terms.name
    }

    /// Whether the copies may be outdated, because no message came for [`STALE_AFTER_MS`].
    pub fn is_stale(&self, now: ClusterTime) -> bool {
        now > self.stale_after()
    }

    pub fn stale_after(&self) -> ClusterTime {
        self.received.heard_at.plus_ms(STALE_AFTER_MS)
    }

    /// When the copies expire.
    pub fn expires_at(&self) -> ClusterTime {
        self.received.heard_at.plus_ms(self.received.ttl_ms)
    }
}

/// A row of the federation table. Add variants only at the end: their position is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FederationRow {
    Seed(ClusterSeed),
    Peer(Box<Peer>),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FederationKey {
    Seed,
    Peer(PeerName),
}

/// A copy of a peer's instance. It has no lease here, and is never sent to another cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignInstance {
    pub peer: PeerName,
    /// The [`Received::generation`] in which it arrived.
    pub generation: u64,
    /// Its tenant is the local one. Its revisions are those of the peer.
    pub instance: Arc<Instance>,
}

pub type ForeignKey = (PeerName, TenantId, InstanceId);

/// An instance as a peer sends it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceivedInstance {
    pub registration: PackedRegistration,
    /// The status that the peer shows.
    pub status: Status,
    /// The revision of its last change.
    pub revision: Revision,
    pub registered_at: WallTime,
}

/// One message of a peer. Tenants have the peer's names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ForeignMessage {
    /// A change. There was no other shared one between `after` and `revision`.
    Change { after: Revision, revision: Revision, tenant: TenantId, change: ForeignChange },
    /// A resync begins.
    Begin { at: Revision },
    /// One instance of the resync.
    Entry { at: Revision, number: u64, tenant: TenantId, told: Result<ReceivedInstance, Unreadable> },
    /// The resync ends after `count` instances.
    End { at: Revision, count: u64 },
    /// There were no shared changes between the two revisions.
    Bookmark { after: Revision, at: Revision },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ForeignChange {
    /// The instance is new or has changed.
    Put(ReceivedInstance),
    /// The instance was removed, or is no longer shared.
    Remove(InstanceId),
    /// The instance has changed, and this cluster cannot represent it.
    Unreadable(Unreadable),
}

/// An instance that this cluster cannot represent. An earlier copy of it is removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unreadable {
    pub id: Option<InstanceId>,
}

/// Messages of one request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignBatch {
    pub peer: PeerName,
    /// The key that signed the messages. Meanwhile an operator may have added the peer again, with another key.
    pub key: ClusterKey,
    pub stream: StreamId,
    pub told_at: WallTime,
    pub ttl_ms: u64,
    pub messages: Vec<ForeignMessage>,
}

impl ForeignBatch {
    /// About what the batch takes in a log entry.
    pub fn bytes(&self) -> usize {
        let size = |instance: &ReceivedInstance| instance.registration.bytes();
        let each = self.messages.iter().map(|message| match message {
            ForeignMessage::Change { change: ForeignChange::Put(put), .. } => size(put),
            ForeignMessage::Change { change: ForeignChange::Remove(id), .. } => id.as_str().len(),
            ForeignMessage::Change { change: ForeignChange::Unreadable(_), .. } => 0,
            ForeignMessage::Entry { told: entry, .. } => entry.as_ref().map_or(0, size),
            ForeignMessage::Begin { .. } | ForeignMessage::End { .. } | ForeignMessage::Bookmark { .. } => 0,
        });
        each.map(|bytes| bytes + 64).sum()
    }
}

text_enum! {
    /// The result of one message.
    MessageResult {
        Applied = "applied",
        /// The change had arrived before.
        Already = "already_known",
        /// An earlier change is missing.
        OutOfOrder = "out_of_order",
        /// The peer must send everything again.
        ResyncNeeded = "resync_needed",
        /// No local tenant is mapped to that of the message.
        TenantNotMapped = "tenant_not_mapped",
        /// This cluster cannot represent the instance.
        Unreadable = "unreadable",
        /// The instance is not public or internal, so the peer should not have sent it.
        NotOffered = "not_offered",
        /// The limit for copies is reached, of this peer or of all.
        Full = "foreign_full",
    }
}

/// A change of the federation table. Add variants only at the end: their position is the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FederationCommand {
    /// Sets this cluster's key, unless it has one.
    CreateKey(ClusterSeed),
    Add(Box<PeerTerms>),
    Pause {
        name: PeerName,
        paused: bool,
    },
    Remove {
        name: PeerName,
    },
    Receive(ForeignBatch),
    /// Checks up to `limit` copies, and removes those that are no longer valid.
    Sweep {
        limit: u32,
    },
}

impl FederationCommand {
    /// About what the command takes in a log entry.
    pub fn bytes(&self) -> usize {
        match self {
            Self::CreateKey(_) | Self::Pause { .. } | Self::Remove { .. } | Self::Sweep { .. } => 64,
            Self::Add(terms) => {
                let urls: usize = terms.urls.iter().map(|url| url.len()).sum();
                urls + terms.ca.as_ref().map_or(0, |ca| ca.len()) + terms.tenants.len() * 128
            }
            Self::Receive(batch) => batch.bytes(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FederationOutcome {
    KeyCreated,
    /// The peer after the command, or before its removal.
    Peer(Box<Peer>),
    Received {
        /// One result for each message.
        results: Vec<MessageResult>,
        received: Received,
    },
    Swept {
        /// Whether another sweep is needed.
        more: bool,
    },
}

/// Why a command was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum FederationRefusal {
    #[error("there is no such peer")]
    Unknown,
    #[error("there is a peer with this name or key already")]
    Exists,
    #[error("the copies of the removed peer are still being deleted; try again in a moment")]
    Leaving,
    #[error("there are {max} peers already")]
    TooMany { max: u32 },
    #[error("the peer's terms exceed a limit")]
    OutOfBounds,
    #[error("the peer is paused")]
    Paused,
    #[error("this cluster accepts no changes from the peer")]
    NotReceived,
    #[error("the peer's trust is below the minimum")]
    NotTrusted,
    #[error("the message is older than the last one of its cluster, so it is a replay")]
    Replayed,
}

#[cfg(test)]
mod tests;
