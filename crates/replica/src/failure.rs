//! Errors at the start of a member, and failures of a running one.

use std::path::PathBuf;

use rollcall_registry::{FeatureLevel, PREVIOUS_RELEASE};
use rollcall_storage::{ClusterId, DataDirError, NodeId, OpenError, Quarantined, StateOpenError, StoreFailure};

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error("open the store in {path}")]
    Open {
        path: PathBuf,
        #[source]
        source: OpenError,
    },
    #[error("count this start in {path}")]
    Count {
        path: PathBuf,
        #[source]
        source: StoreFailure,
    },
    #[error("the timeouts are invalid: {reason}")]
    Timing { reason: String },
    #[error("{peer} refused to add this node: {reason}")]
    JoinRefused { peer: String, reason: String },
    #[error(
        "{path} is the directory of node {node_id} of cluster {own}, and {peer}, which this node is to join, belongs \
         to cluster {other}: keep this directory, which may be the last copy of its registry; to run on it, stop \
         that node, or name only nodes of this cluster in `join`; if `rollcall discover` shows that the other cluster \
         has your registry, move this directory aside"
    )]
    OtherCluster { path: PathBuf, node_id: NodeId, own: ClusterId, peer: String, other: ClusterId },
    #[error(
        "this program has feature level {own}, but its cluster is at {level} and has written data that this program \
         cannot read: run the version that ran here before, or a newer one"
    )]
    TooOld { own: FeatureLevel, level: FeatureLevel },
    #[error(transparent)]
    OlderNode(#[from] OlderNode),
    #[error("start the raft member")]
    Raft {
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    #[error("stopped before it had started")]
    Stopped,
}

impl StartError {
    /// `own` is the feature level of this program.
    pub(crate) fn open(path: PathBuf, own: FeatureLevel, source: OpenError) -> Self {
        match source {
            OpenError::State(StateOpenError::TooOld { level }) => Self::TooOld { own, level },
            source => Self::Open { path, source },
        }
    }

    /// Whether the directory belongs to a node that was removed from its cluster.
    pub fn is_removed(&self) -> bool {
        matches!(self, Self::DataDir(DataDirError::Removed { .. }))
    }
}

/// A node of the cluster runs a program from before the previous release.
#[derive(Clone, Debug, thiserror::Error)]
#[error(
    "the node at {address} runs a version older than {PREVIOUS_RELEASE} (feature level {level}, below {needed}), and this \
     version cannot run beside it: either make a backup, stop all nodes and then start them with this version, or first \
     upgrade one node after the other to {PREVIOUS_RELEASE}; until then, a member can start with its old program again"
)]
pub struct OlderNode {
    pub address: String,
    pub level: FeatureLevel,
    pub needed: FeatureLevel,
}

/// Why a running member broke. The process must end, because nothing that it could still do would be safe.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Failure {
    #[error("the store failed")]
    Store(#[source] StoreFailure),
    #[error("the raft member stopped: {0}")]
    Raft(String),
    #[error("a task of this member panicked")]
    Task,
    #[error(
        "node {node_id} was removed from cluster {cluster_id}; its directory {path} is marked and will not be used \
         again: move it aside to start a new node there"
    )]
    Removed {
        cluster_id: ClusterId,
        node_id: NodeId,
        path: PathBuf,
        /// The process started on the directory of a member, and has not served since.
        while_down: bool,
    },
    #[error("this node was removed from its cluster, but its directory cannot be marked: {0}")]
    Unmarked(String),
    #[error(transparent)]
    OlderNode(OlderNode),
    #[error(transparent)]
    Quarantined(Quarantined),
    #[error("do not start this node again, because its directory cannot be marked ({error})")]
    QuarantineUnmarked { error: String, source: Quarantined },
}

impl Failure {
    /// Whether the cluster goes on without this node.
    pub fn is_removed(&self) -> bool {
        matches!(self, Self::Removed { .. } | Self::Unmarked(_))
    }
}
