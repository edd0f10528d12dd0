//! What an operator does without a running node: verify a backup, restore it as a new cluster, or make a new cluster
//! from one member's data. The storage does the work. This module generates the ids of new clusters.

use std::io::Read;
use std::path::Path;

use rollcall_registry::Options;
pub use rollcall_registry::{Epoch, FEATURE_LEVEL, FEATURE_LEVEL_MIN, PREVIOUS_RELEASE};
pub use rollcall_storage::{
    BackupError, BackupSummary, ClusterId, DataDirError, DroppedMember, Member, NodeId, Quarantine, RecoveryError,
    RecoveryPlan, RestoreError, StateSummary, receive_backup,
};
use rollcall_storage::{DataDir, Identity, OfflineOperation, Recovery as Directory};

use crate::replica::FOUNDER;

/// A cluster that was restored from a backup.
#[derive(Clone, Debug)]
pub struct Restored {
    pub backup: BackupSummary,
    pub cluster_id: ClusterId,
    pub node_id: NodeId,
    pub epoch: Epoch,
}

/// Reads a whole backup and rebuilds its state in memory, as a restore does. Blocks.
pub fn verify(source: impl Read) -> Result<BackupSummary, BackupError> {
    rollcall_storage::verify_backup(source, registry_options())
}

/// Restores a backup as a new cluster, in a new or empty directory. The node there is its only member, with the
/// addresses in `member`. The default `epoch` is the one after the backup's. Blocks.
pub fn restore(
    source: impl Read,
    path: &Path,
    member: Member,
    epoch: Option<Epoch>,
) -> Result<Restored, RestoreError> {
    let identity = Identity { cluster_id: new_cluster_id(), node_id: FOUNDER, removed: false };
    let (backup, epoch) = rollcall_storage::restore(source, path, identity, member, epoch, registry_options())?;
    Ok(Restored { backup, cluster_id: identity.cluster_id, node_id: identity.node_id, epoch })
}

/// Whether a directory belongs to a node, even a removed one. An interrupted restore has made none. Blocks.
pub fn has_node(path: &Path) -> Result<bool, RestoreError> {
    match DataDir::lock(path) {
        Ok(dir) => Ok(dir.identity().is_some()),
        Err(DataDirError::Removed { .. } | DataDirError::Quarantined(_)) => Ok(true),
        Err(DataDirError::Unfinished { unfinished: OfflineOperation::Restore, .. }) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// The directory of a stopped node, opened to turn it into a cluster of its own.
pub struct Recovery(Directory);

impl Recovery {
    /// Opens the directory and determines which data can be kept. Changes nothing. Blocks.
    pub fn open(path: &Path) -> Result<Self, RecoveryError> {
        Directory::open(path, registry_options()).map(Self)
    }

    pub fn plan(&self) -> &RecoveryPlan {
        self.0.plan()
    }

    /// Turns the data into a cluster with one member, and returns the cluster's new id. `member` sets the node's
    /// addresses. None keeps them. Blocks.
    pub fn finish(self, member: Option<Member>) -> Result<ClusterId, RecoveryError> {
        self.0.finish(new_cluster_id(), member)
    }
}

fn new_cluster_id() -> ClusterId {
    ClusterId(rand::random())
}

fn registry_options() -> Options {
    Options { seed: rand::random(), ..Options::default() }
}
