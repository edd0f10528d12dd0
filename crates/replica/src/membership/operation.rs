//! Operators' requests and their results.

use std::collections::BTreeSet;

use rollcall_storage::NodeId;
use serde::{Deserialize, Serialize};

use crate::membership::quorum::majority;

/// A change of the cluster that an operator asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Adds the node that waits at this peer address. It becomes a voter once it has caught up, or stays a learner.
    Add {
        peer_address: String,
        api_address: Option<String>,
        learner: bool,
    },
    /// Gives a vote to a learner that has caught up.
    Promote {
        node_id: NodeId,
    },
    /// Takes the vote from a voter, which then stays a learner.
    Demote {
        node_id: NodeId,
    },
    Remove {
        node_id: NodeId,
    },
    /// Adds the node at this peer address. Once it has caught up, it replaces the other member in one change.
    /// The address may be the member's own, if an empty node runs there now.
    Replace {
        node_id: NodeId,
        peer_address: String,
        api_address: Option<String>,
    },
    /// Changes the addresses of a member.
    Relocate {
        node_id: NodeId,
        peer_address: String,
        api_address: Option<String>,
    },
    /// Transfers leadership to this voter, or to the one with the longest log.
    Transfer {
        to: Option<NodeId>,
    },
    /// Raises the cluster's feature level to that of its programs. After that, no node can go back to an earlier one.
    FinishUpgrade,
    /// Records the name of a member. The member asks for it itself.
    Rename {
        node_id: NodeId,
        name: Option<String>,
    },
}

/// Options of an operation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperationOptions {
    /// Check everything and change nothing.
    pub dry_run: bool,
    /// Proceed even if too few of the remaining voters answer.
    pub force: bool,
    /// Proceed only if this log entry still defines the membership.
    pub if_membership: Option<u64>,
}

/// The result of an operation, or of its dry run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperationReport {
    /// The affected node. None in a dry run that would add one.
    pub node_id: Option<NodeId>,
    pub leader_id: NodeId,
    /// The index of the log entry that set the membership.
    pub membership_index: u64,
    pub voters: BTreeSet<NodeId>,
    pub learners: BTreeSet<NodeId>,
    /// The node that a dry run would add.
    pub newcomer: Option<Newcomer>,
    /// The size of a quorum before the operation, and with this membership.
    pub quorum_before: usize,
    pub quorum: usize,
    pub warnings: Vec<String>,
}

impl OperationReport {
    pub(crate) fn with_newcomer(self, newcomer: Newcomer) -> Self {
        let voters = self.voters.len() + usize::from(!newcomer.learner);
        Self { newcomer: Some(newcomer), quorum: majority(voters), ..self }
    }

    pub(crate) fn without_node(mut self, node_id: NodeId) -> Self {
        self.learners.remove(&node_id);
        self
    }
}

/// A node that will get its id when it is added.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Newcomer {
    pub peer_address: String,
    pub learner: bool,
}

/// Why an operation failed, or why its outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum OperateError {
    #[error("no leader with a quorum was found in time; nothing was changed")]
    NoLeader,
    #[error(
        "the change was started, but not committed in time{}; the cluster's status will show the result",
        shortage.as_ref().map(|why| format!(": {why}, and nothing can be written until more of them answer")).unwrap_or_default()
    )]
    Unknown {
        /// Why the voters cannot commit the change, if known.
        shortage: Option<String>,
    },
    #[error("the cluster has no node {node_id}")]
    NoSuchNode { node_id: NodeId },
    #[error("{reason}")]
    Refused { objection: Objection, reason: String },
}

/// Why the leader refused an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Objection {
    MembershipChanged,
    ChangeInProgress,
    AlreadyMember,
    ForeignNode,
    NodeUnreachable,
    NotCaughtUp,
    NotAVoter,
    QuorumAtRisk,
    LastVoter,
    FeatureLevel,
}

pub(crate) fn refused(objection: Objection, reason: impl Into<String>) -> OperateError {
    OperateError::Refused { objection, reason: reason.into() }
}
