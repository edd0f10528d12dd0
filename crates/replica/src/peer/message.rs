//! Messages between nodes, apart from Raft's own.
//!
//! Nodes of the previous release read them, so the order of fields and variants is fixed. Names are not sent.

use rollcall_registry::{ClusterTime, Command, FeatureLevel, OnceBatch, Outcome, Revision, WallTime};
use rollcall_storage::{ClusterId, LogId, NodeId, TermBounds, Vote, stored};
use serde::{Deserialize, Serialize};

use crate::membership::autopilot::AutopilotReport;
use crate::membership::operation::{Operation, OperationOptions};
use crate::observe::trace::TraceContext;

/// Wraps every request between members, so that no node acts on a request for another node.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Envelope<T> {
    pub cluster: ClusterId,
    pub from: NodeId,
    pub target: NodeId,
    /// Present if the sender leads.
    pub report: Option<LeaderReport>,
    pub body: T,
}

/// The first fields of an [`Envelope`].
#[derive(Debug, Deserialize)]
pub(crate) struct EnvelopeHead {
    pub cluster: ClusterId,
    pub from: NodeId,
    pub target: NodeId,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct LeaderReport {
    pub clock: ClusterTime,
    /// The time since a quorum last answered the leader, in ms. The report is as old.
    pub quorum_age_ms: u64,
    /// What the leader had applied when it determined `quorum_age_ms`. It includes everything acknowledged until that
    /// quorum answered.
    pub applied_index: u64,
    /// The stamp from the receiver's last answer. It proves that the leader wrote this report later.
    pub echo: Option<Stamp>,
}

/// A moment on the monotonic clock of one process. A peer returns it unchanged, and no other process can interpret
/// it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// A random number for this start of the process.
    pub process: u64,
    pub ms: u64,
}

/// The answer to an append, with the time at which the follower answered.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Stamped<T> {
    pub stamp: Stamp,
    pub answer: T,
}

/// A follower's batch for the leader's next entry. The leader never forwards it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ProposeRequest {
    pub commands: Vec<Command>,
    pub once: Vec<OnceBatch>,
    /// The follower's number for the batch. Both nodes log it.
    pub batch: u64,
    pub trace: Option<TraceContext>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ProposeResponse {
    Applied {
        outcomes: Vec<Outcome>,
        revision: Revision,
        /// The position of the entry. The leader thereby confirms that it is committed.
        #[serde(with = "stored")]
        log_id: LogId,
    },
    /// Not proposed. The sender asks `leader`, or waits for a leader.
    NotLeader { leader: Option<NodeId> },
    /// Not proposed: too many requests are waiting.
    Overloaded { retry_after_ms: u64 },
    /// Proposed, with an unknown outcome.
    Unknown,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ReadIndexResponse {
    /// A node that has applied this index shows everything that was acknowledged before the request.
    Index(u64),
    NotLeader {
        leader: Option<NodeId>,
    },
}

/// A node without an identity asks to join.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct JoinRequest {
    pub api_address: String,
    pub peer_address: String,
    pub learner: bool,
    pub token: Option<String>,
    pub feature_level: FeatureLevel,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum JoinResponse {
    Accepted {
        cluster: ClusterId,
        node_id: NodeId,
    },
    /// The node asks the leader if one is named, and tries again later otherwise.
    NotLeader {
        leader_peer_address: Option<String>,
    },
    Refused {
        reason: String,
    },
}

/// An operator's request that a follower forwards to the leader.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct OperateRequest {
    pub operation: Operation,
    pub options: OperationOptions,
    pub timeout_ms: u64,
}

/// Describes the node at a peer address.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct IdentifyResponse {
    /// None while the node waits to be added.
    pub identity: Option<(ClusterId, NodeId)>,
    pub api_address: String,
    pub learner: bool,
    pub feature_level: FeatureLevel,
}

/// Tells a node its new identity.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct AssignIdRequest {
    pub cluster: ClusterId,
    pub node_id: NodeId,
}

/// Whether a node that hears from no leader is still a member.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum MembershipQueryResponse {
    Member,
    /// Only a leader that has just confirmed its quorum answers this.
    Removed,
    NotKnown,
    /// A node that was away for long may not know the leader.
    AskLeader {
        node_id: NodeId,
        peer_address: String,
    },
}

/// A member reports its own data when the membership has other values.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Announcement {
    pub api_address: String,
    pub peer_address: String,
    pub feature_level: FeatureLevel,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum AnnounceResponse {
    Noted,
    /// The member asks the leader at this peer address if one is named, and tries again later otherwise.
    NotLeader {
        leader: Option<(NodeId, String)>,
    },
    Refused {
        reason: String,
    },
}

/// How far a member has acknowledged the log to its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Acknowledgement {
    /// The vote under which the member acknowledged it.
    #[serde(with = "stored")]
    pub vote: Vote,
    /// The last index that the member reported as flushed.
    pub acknowledged: u64,
}

/// Lets a member check that the leader has all that the member has committed, without the leader's log.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LeaderTerms {
    #[serde(with = "stored")]
    pub vote: Vote,
    pub terms: TermBounds,
}

/// Who a node is, and how far its log reaches.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct InfoResponse {
    pub cluster: ClusterId,
    pub node_id: NodeId,
    pub applied_index: u64,
    /// The end of its log, flushed or not.
    #[serde(with = "stored")]
    pub last_log_id: Option<LogId>,
    pub version: String,
    pub feature_level: FeatureLevel,
    /// A random number for this start of the process. It tells apart two processes that run on copies of one
    /// directory.
    pub process: u64,
    /// Only from a leader.
    pub autopilot: Option<AutopilotReport>,
    pub wall: WallTime,
}
