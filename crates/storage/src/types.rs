//! The types that openraft is instantiated with.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use openraft::errors::MembershipError;
use openraft::membership::{RaftMembership, RaftMembershipEdit};
use openraft::{ChangeMembers, Membership};
use rollcall_registry::{FeatureLevel, Outcome, Proposal, Revision};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::codec::{self, Kind};
use crate::state::SnapshotData;

openraft::declare_raft_types!(
    /// Rollcall's instance of openraft.
    pub TypeConfig:
        D = Payload,
        R = Reply,
        NodeId = NodeId,
        Node = Member,
        MembershipEdit = JointStep,
);

/// The leader that admits a node assigns its id. No id is assigned twice.
pub type NodeId = u64;

/// A position in the log: term, leader and index.
pub type LogId = openraft::alias::LogIdOf<TypeConfig>;

/// The position of an entry that `leader` proposed.
pub fn log_id(term: u64, leader: NodeId, index: u64) -> LogId {
    LogId::new(Vote::new_committed(term, leader).leader_id, index)
}

/// A node's term, and the candidate that got its vote.
pub type Vote = openraft::alias::VoteOf<TypeConfig>;
/// One entry of the log: commands, a membership, or nothing.
pub type LogEntry = openraft::alias::EntryOf<TypeConfig>;
/// A membership with the position of the entry that set it.
pub type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
/// A snapshot's position and membership.
pub type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;
/// A snapshot's position and membership, with its content.
pub type Snapshot = openraft::alias::SnapshotOf<TypeConfig, SnapshotData>;

/// The commands of a log entry. The leader encodes them once. All peers and logs get the same bytes.
#[derive(Clone, Debug)]
pub struct Payload {
    proposal: Arc<Proposal>,
    /// A complete frame, as [`codec::encode`] returns it.
    encoded: Bytes,
}

impl Payload {
    pub fn new(proposal: Proposal) -> Self {
        let encoded = Bytes::from(codec::encode(Kind::Proposal, &proposal));
        Self { proposal: Arc::new(proposal), encoded }
    }

    pub fn proposal(&self) -> &Proposal {
        &self.proposal
    }
}

impl PartialEq for Payload {
    fn eq(&self, other: &Self) -> bool {
        self.encoded == other.encoded
    }
}

impl Eq for Payload {}

impl Serialize for Payload {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.encoded.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Payload {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let encoded = Bytes::deserialize(deserializer)?;
        let proposal = codec::decode(Kind::Proposal, &encoded).map_err(D::Error::custom)?;
        Ok(Self { proposal: Arc::new(proposal), encoded })
    }
}

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.proposal.fmt(f)
    }
}

/// The result of applying one log entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reply {
    /// One for each command, in order.
    pub outcomes: Vec<Outcome>,
    /// The registry's revision after the entry.
    pub revision: Revision,
}

/// A node's entry in the replicated membership.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredMember", into = "StoredMember")]
pub struct Member {
    /// The name that the node has reported. Without one, its peer address gives it a name.
    pub name: Option<String>,
    /// `host:port` of the client port.
    pub api_address: String,
    /// `host:port` of the peer port.
    pub peer_address: String,
    /// The leader never promotes this node to a voter automatically.
    pub learner: bool,
    /// Once this node has caught up, it takes the place of the node with this id.
    pub replaces: Option<NodeId>,
    /// The feature level that the cluster may use with this node. The node's program may support a higher one.
    pub feature_level: FeatureLevel,
}

/// The stored form of a [`Member`]. It can gain no field: every release decodes the membership to find the feature
/// level, also in the backup of a newer cluster. So a name shares a string with an address.
#[derive(Serialize, Deserialize)]
struct StoredMember {
    /// Followed by [`BEFORE_NAME`] and the name, if there is one.
    api_address: String,
    peer_address: String,
    learner: bool,
    replaces: Option<NodeId>,
    feature_level: FeatureLevel,
}

const BEFORE_NAME: char = '\0';

impl From<Member> for StoredMember {
    fn from(Member { name, mut api_address, peer_address, learner, replaces, feature_level }: Member) -> Self {
        if let Some(name) = name {
            api_address.push(BEFORE_NAME);
            api_address.push_str(&name);
        }
        Self { api_address, peer_address, learner, replaces, feature_level }
    }
}

impl From<StoredMember> for Member {
    fn from(StoredMember { api_address, peer_address, learner, replaces, feature_level }: StoredMember) -> Self {
        let (api_address, name) = match api_address.rsplit_once(BEFORE_NAME) {
            Some((address, name)) => (address.to_owned(), Some(name.to_owned())),
            None => (api_address, None),
        };
        Self { name, api_address, peer_address, learner, replaces, feature_level }
    }
}

/// The next entry of a change of the membership. For other voters, that is always a joint membership.
///
/// openraft would add or remove one voter in a single step. A voter that is removed so never gets the entry, and can undo
/// it as the next leader.
#[derive(Debug)]
pub struct JointStep(pub ChangeMembers<NodeId, Member>);

impl RaftMembershipEdit<Membership<NodeId, Member>> for JointStep {
    type Error = std::convert::Infallible;

    fn apply(
        self,
        current: &Membership<NodeId, Member>,
        retain: bool,
    ) -> Result<Membership<NodeId, Member>, MembershipError<NodeId, Self::Error>> {
        let goal = self.0.apply(current, retain)?;
        let has_new_voters = goal.get_joint_config().last() != current.get_joint_config().last();
        Ok(if has_new_voters { current.joint_with(&goal) } else { goal })
    }
}

impl fmt::Display for JointStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The feature level of a cluster: the lowest of its members' levels. None if there are no members.
pub fn lowest_feature_level(membership: &Membership<NodeId, Member>) -> Option<FeatureLevel> {
    membership.nodes().map(|(_, member)| member.feature_level).min()
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "peers {}, clients {}", self.peer_address, self.api_address)
    }
}
