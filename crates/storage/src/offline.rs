//! Operations on a data directory while no node uses it. A restore creates a new cluster from a backup. A recovery
//! creates one from the data of a single member of a lost cluster.
//!
//! Both produce an empty log that starts after the state, a membership of one voter, a later epoch and a new cluster
//! id. Because of the new id, the new cluster and nodes of the old one refuse each other's messages. Because of the
//! new epoch, a resume point of the old cluster is not valid in the new one. The feature level stays, as it does when
//! a node starts on the old directory.
//!
//! Both record their start in the file `UNFINISHED`, and no node starts on the directory before they have finished.
//! An interrupted restore starts from the beginning. An interrupted recovery continues, because each of its steps can
//! be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use openraft::Membership;
use rollcall_registry::{Epoch, FEATURE_LEVEL, FeatureLevel, Options};

use crate::data_dir::{ClusterId, DataDir, DataDirError, Identity, OfflineOperation};
use crate::failure::{Health, StoreFailure};
use crate::log::{LogOpenError, LogStore};
use crate::open::{OpenError, Stores, open_for_recovery};
use crate::quarantine::Quarantine;
use crate::state::{self, BackupReader, BackupSummary, RestoreStateError, StateOpenError, StateSummary};
use crate::types::{LogId, Member, NodeId, StoredMembership, lowest_feature_level};

#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error("restore into {path}")]
    Backup {
        path: PathBuf,
        #[source]
        source: RestoreStateError,
    },
    #[error("the epoch must be later than the backup's, which is {backup}")]
    Epoch { backup: Epoch },
    #[error("create the log in {path}")]
    Log {
        path: PathBuf,
        #[source]
        source: LogOpenError,
    },
    #[error("write the log in {path}")]
    WriteLog {
        path: PathBuf,
        #[source]
        source: StoreFailure,
    },
}

/// Creates a new cluster from a backup, with this directory's node as its only member. Blocks.
///
/// The new cluster has the backup's instances, revision, cluster time and feature level. Its epoch is `epoch`, or the
/// one after the backup's. The directory must be new or empty, or left by an interrupted restore. After an error it is
/// empty again.
pub fn restore(
    mut source: impl Read,
    path: &Path,
    identity: Identity,
    member: Member,
    epoch: Option<Epoch>,
    options: Options,
) -> Result<(BackupSummary, Epoch), RestoreError> {
    restore_from(&mut source, path, identity, member, epoch, options)
}

/// Without type parameters, because the compiler would otherwise generate the code of the state again for each caller.
fn restore_from(
    source: &mut dyn Read,
    path: &Path,
    identity: Identity,
    member: Member,
    epoch: Option<Epoch>,
    options: Options,
) -> Result<(BackupSummary, Epoch), RestoreError> {
    // The backup is checked before the directory changes, because the operator may have named the wrong file.
    let mut backup = BackupReader::open(source)
        .map_err(|source| RestoreError::Backup { path: path.to_owned(), source: source.into() })?;
    let before = backup.epoch();
    let epoch = epoch.unwrap_or(Epoch(before.0.saturating_add(1)));
    if epoch <= before {
        return Err(RestoreError::Epoch { backup: before });
    }
    let member = Member { feature_level: backup.feature_level(), ..member };
    let dir = DataDir::lock_unfinished(path)?;
    let path = path.to_owned();
    match (dir.unfinished(), dir.identity()) {
        (Some(OfflineOperation::Restore), _) => dir.clear()?,
        (Some(unfinished), _) => return Err(DataDirError::Unfinished { path, unfinished }.into()),
        (None, Some(Identity { cluster_id, node_id, .. })) => {
            return Err(DataDirError::Taken { path, cluster_id, node_id }.into());
        }
        (None, None) => {}
    }
    dir.begin_operation(OfflineOperation::Restore)?;
    let restored = restore_stores(&dir, &mut backup, identity.node_id, member, epoch, options);
    if restored.is_err()
        && let Err(error) = dir.clear().and_then(|()| dir.finish_operation())
    {
        tracing::warn!(error = &error as &dyn std::error::Error, "the next restore will clear the directory");
    }
    restored?;
    dir.write_identity(identity)?;
    dir.finish_operation()?;
    Ok((backup.summary(), epoch))
}

fn restore_stores<R: Read>(
    dir: &DataDir,
    backup: &mut BackupReader<R>,
    node_id: NodeId,
    member: Member,
    epoch: Epoch,
    options: Options,
) -> Result<(), RestoreError> {
    let path = || dir.path().to_owned();
    let refused = |source| RestoreError::Backup { path: path(), source };
    dir.create_store_dirs()?;
    let membership = |applied| single_voter(applied, node_id, member);
    let applied = state::restore_backup(dir, options, backup, epoch, membership).map_err(refused)?;
    let log =
        LogStore::open(dir, true, Health::new()).map_err(|source| RestoreError::Log { path: path(), source })?;
    log.reset_after(applied, node_id).map_err(|source| RestoreError::WriteLog { path: path(), source })
}

/// A membership with one voter, set by the entry `set_by`.
fn single_voter(set_by: Option<LogId>, node_id: NodeId, member: Member) -> StoredMembership {
    let member = Member { learner: false, replaces: None, ..member };
    let membership = Membership::new(vec![BTreeSet::from([node_id])], BTreeMap::from([(node_id, member)]));
    StoredMembership::new(set_by, membership.expect("the voter is a member"))
}

#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    #[error("{path} is not a directory")]
    NoDirectory { path: PathBuf },
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error("open the store in {path}")]
    Open {
        path: PathBuf,
        #[source]
        source: OpenError,
    },
    #[error("recover the store in {path}")]
    Store {
        path: PathBuf,
        #[source]
        source: StoreFailure,
    },
    #[error("{path} holds nothing: its node never learned anything from the cluster")]
    Empty { path: PathBuf },
    #[error(
        "this program has feature level {own}, and the cluster of {path} is at {level}: use the version that ran \
         there, or a newer one"
    )]
    TooOld { path: PathBuf, own: FeatureLevel, level: FeatureLevel },
    #[error("the membership in {path} has no addresses of node {node_id}: specify them")]
    NoAddress { path: PathBuf, node_id: NodeId },
}

/// A member of the lost cluster that is not in the recovered one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DroppedMember {
    pub node_id: NodeId,
    pub member: Member,
    pub is_voter: bool,
}

/// What a recovery keeps, and which members it drops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryPlan {
    /// The id of the lost cluster.
    pub cluster_id: ClusterId,
    pub node_id: NodeId,
    /// The node's addresses, if the last membership contains them.
    pub member: Option<Member>,
    /// The state that the recovery keeps, in its old epoch.
    pub state: StateSummary,
    pub instances: u64,
    pub epoch: Epoch,
    /// Entries at the end of the log that may not have been committed. The recovery keeps them.
    pub unknown_entries: u64,
    /// The number of commands in these entries.
    pub unknown_commands: u64,
    pub dropped: Vec<DroppedMember>,
    /// This recovery continues one that was interrupted.
    pub continues_earlier: bool,
    /// Why the node could not go on in its cluster. Other members have writes that it lacks.
    pub quarantine: Option<Quarantine>,
}

/// A directory that is ready for recovery. Its log was applied in memory, and nothing on disk has changed.
pub struct Recovery {
    dir: DataDir,
    stores: Stores,
    applied: LogId,
    feature_level: FeatureLevel,
    plan: RecoveryPlan,
}

impl Recovery {
    /// Opens the directory of a stopped node, and applies its whole log in memory. Blocks.
    pub fn open(path: &Path, options: Options) -> Result<Self, RecoveryError> {
        let path = path.to_owned();
        if !path.is_dir() {
            return Err(RecoveryError::NoDirectory { path });
        }
        let dir = DataDir::lock_unfinished(&path)?;
        if let Some(unfinished @ OfflineOperation::Restore) = dir.unfinished() {
            return Err(DataDirError::Unfinished { path, unfinished }.into());
        }
        let Some(Identity { cluster_id, node_id, .. }) = dir.identity() else {
            return Err(DataDirError::NoIdentity { path }.into());
        };
        let stores = open_for_recovery(&dir, options).map_err(|source| match source {
            OpenError::State(StateOpenError::TooOld { level }) => {
                RecoveryError::TooOld { path: path.clone(), own: FEATURE_LEVEL, level }
            }
            source => RecoveryError::Open { path: path.clone(), source },
        })?;
        let known = stores.log.committed().max(stores.state.applied());
        let (unknown_entries, unknown_commands) =
            apply_remaining(&stores, known).map_err(|source| RecoveryError::Store { path: path.clone(), source })?;
        let Some(applied) = stores.state.applied() else { return Err(RecoveryError::Empty { path }) };

        let state = stores.state_machine.summary();
        let membership = stores.state.membership().membership().clone();
        let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        let others = membership.nodes().filter(|(id, _)| **id != node_id);
        let dropped = others.map(|(id, member)| DroppedMember {
            node_id: *id,
            member: member.clone(),
            is_voter: voters.contains(id),
        });
        let (continues_earlier, epoch) = match dir.unfinished() {
            Some(OfflineOperation::Recovery { epoch, .. }) => (true, epoch),
            _ => (false, epoch_after(state.epoch)),
        };
        let plan = RecoveryPlan {
            cluster_id,
            node_id,
            member: membership.get_node(&node_id).cloned(),
            state,
            instances: stores.state.read(|state| state.len() as u64),
            epoch,
            unknown_entries,
            unknown_commands,
            dropped: dropped.collect(),
            continues_earlier,
            quarantine: dir.quarantined().map(|quarantined| quarantined.why),
        };
        let feature_level = lowest_feature_level(&membership).unwrap_or(FEATURE_LEVEL);
        Ok(Self { dir, stores, applied, feature_level, plan })
    }

    pub fn plan(&self) -> &RecoveryPlan {
        &self.plan
    }

    /// Turns the directory into a cluster with one node, and returns the new cluster's id. That is `new_id`, or the
    /// id of an interrupted recovery that continues. Without `member`, the node keeps its addresses. Blocks.
    pub fn finish(self, new_id: ClusterId, member: Option<Member>) -> Result<ClusterId, RecoveryError> {
        let Self { dir, stores, applied, feature_level, plan } = self;
        let path = || dir.path().to_owned();
        let node_id = plan.node_id;
        let member = member.or(plan.member).ok_or_else(|| RecoveryError::NoAddress { path: path(), node_id })?;
        let cluster_id = match dir.unfinished() {
            Some(OfflineOperation::Recovery { cluster_id, .. }) => cluster_id,
            _ => {
                dir.begin_operation(OfflineOperation::Recovery { cluster_id: new_id, epoch: plan.epoch })?;
                new_id
            }
        };
        let membership = single_voter(Some(applied), node_id, Member { feature_level, ..member });
        let Stores { log, state_machine, .. } = &stores;
        let written = state_machine.begin_epoch(plan.epoch, membership);
        let written = written.and_then(|()| log.reset_after(applied, node_id));
        written.map_err(|source| RecoveryError::Store { path: path(), source })?;
        drop(stores);
        dir.set_cluster_id(cluster_id)?;
        dir.finish_operation()?;
        Ok(cluster_id)
    }
}

/// Returns the epoch for a recovery: the current time in milliseconds, if that is later than `old`. The number after
/// `old` would not be safe, because an operator may already have recovered another member. Both clusters would then
/// have the same epoch.
fn epoch_after(old: Epoch) -> Epoch {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Epoch((since.as_millis() as u64).max(old.0 + 1))
}

/// Applies the log entries after the state. Returns how many entries come after `known`, the last one known to be
/// committed, and how many commands these have.
fn apply_remaining(stores: &Stores, known: Option<LogId>) -> Result<(u64, u64), StoreFailure> {
    let log = stores.log.reader();
    let (mut entries, mut commands) = (0, 0);
    loop {
        let next = stores.state.applied().map_or(0, |applied| applied.index + 1);
        let piece = log.read_from(next)?;
        if piece.is_empty() {
            return Ok((entries, commands));
        }
        for entry in piece {
            if Some(entry.log_id) > known {
                entries += 1;
                if let openraft::EntryPayload::Normal(payload) = &entry.payload {
                    commands += payload.proposal().len() as u64;
                }
            }
            stores.state_machine.apply_entry(entry);
        }
    }
}
