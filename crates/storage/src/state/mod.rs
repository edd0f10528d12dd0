//! The replicated state: in memory for readers, and as checkpoints in RocksDB.
//!
//! The log makes entries durable, so the state needs a checkpoint only now and then. A checkpoint is what openraft
//! calls a snapshot. It takes all changes since the last one under one lock. Then it writes them in one batch, with
//! the applied position and the membership. After its flush, openraft may purge the log up to this position.
//!
//! There is no snapshot file, because it would contain the whole state, and the database has it already. A snapshot
//! for a follower is streamed from a consistent view of the database. Only a received snapshot is a file.
//!
//! Invariants:
//! - A checkpoint is the state after exactly the applied position that is stored with it.
//! - The state in memory is never older than the checkpoint, and the log has all entries between the two.
//! - Revisions and cluster time never go back, not even by a snapshot.
//!
//! Read in this order: `handle`, `terms`, `rows`, `texts`, `past`, `checkpoints`, `frames`, `snapshot`, `receive`,
//! `backup`.

mod backup;
mod checkpoints;
mod frames;
mod generation;
mod handle;
mod loader;
mod past;
mod receive;
mod rows;
mod snapshot;
mod terms;
#[cfg(test)]
mod tests;
mod texts;

use std::io;
use std::sync::Arc;

use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use rollcall_registry::{Command, Epoch, FEATURE_LEVEL, FeatureLevel, Options, State};

pub(crate) use backup::BackupReader;
pub use backup::{Backup, BackupError, BackupSummary, Backups, StateSummary, receive_backup, verify_backup};
use checkpoints::Checkpoints;
pub use frames::SnapshotError;
pub(crate) use generation::CURRENT;
use generation::Generation;
pub use generation::GenerationError;
use handle::ReplicatedState;
pub use handle::{StateHandle, StateMeters};
pub use receive::{ReceiveError, SnapshotReceiver};
use rows::StateHeader;
use snapshot::CheckpointView;
pub use snapshot::SnapshotData;
pub use terms::TermBounds;

use crate::data_dir::DataDir;
use crate::failure::{Health, StoreFailure};
use crate::log::FlushLog;
use crate::types::{LogEntry, LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig};

#[derive(Debug, thiserror::Error)]
pub enum StateOpenError {
    #[error("open the checkpointed state")]
    Generation(#[from] GenerationError),
    #[error("load the checkpointed state")]
    Load(#[from] SnapshotError),
    #[error("this program has feature level {FEATURE_LEVEL}, but the state is at {level}")]
    TooOld { level: FeatureLevel },
}

#[derive(Debug, thiserror::Error)]
pub enum RestoreStateError {
    #[error(transparent)]
    Backup(#[from] BackupError),
    #[error("write the state")]
    Rows(#[from] rocksdb::Error),
    #[error("create the state")]
    Generation(#[from] GenerationError),
}

impl From<SnapshotError> for RestoreStateError {
    fn from(error: SnapshotError) -> Self {
        Self::Backup(error.into())
    }
}

/// The state as openraft changes it. Readers use a [`StateHandle`].
pub struct StateMachine {
    state: StateHandle,
    checkpoints: Arc<Checkpoints>,
    health: Health,
}

/// The last checkpoint, on disk and in memory.
pub(crate) struct LoadedCheckpoint {
    generation: Arc<Generation>,
    replicated: ReplicatedState,
}

/// Stores the state of a backup, durably, with a new epoch and membership. Returns its position in the log, which
/// stays the same.
pub(crate) fn restore_backup<R: io::Read>(
    dir: &DataDir,
    options: Options,
    backup: &mut BackupReader<R>,
    epoch: Epoch,
    membership: impl FnOnce(Option<LogId>) -> StoredMembership,
) -> Result<LogId, RestoreStateError> {
    let generation = Generation::open_current(&dir.state_path())?;
    let for_new_cluster = |mut header: StateHeader| {
        header.header.epoch = epoch;
        header.membership = membership(header.applied);
        header
    };
    let filled: Result<_, RestoreStateError> = checkpoints::fill(&generation, options, for_new_cluster, |take| {
        while let Some(frame) = backup.next()? {
            take(frame)?;
        }
        Ok(())
    });
    filled?.and_then(|(_, header)| header.applied).ok_or(RestoreStateError::Backup(BackupError::Empty))
}

/// Loads the last checkpoint. openraft then applies the log entries after it.
pub(crate) fn load(dir: &DataDir, options: Options) -> Result<LoadedCheckpoint, StateOpenError> {
    let generation = Arc::new(Generation::open_current(&dir.state_path())?);
    let view = CheckpointView::open(generation.clone());
    // Before all else, because the records of a later level would look damaged.
    if let Some(level) = view.feature_level()?.filter(|level| *level > FEATURE_LEVEL) {
        return Err(StateOpenError::TooOld { level });
    }
    let loaded: Result<_, SnapshotError> = loader::load(options, &generation.index, |take| view.read(take));
    let mut replicated = match loaded? {
        Some((replicated, _)) => replicated,
        None => ReplicatedState::new(State::new(options), None, StoredMembership::default()),
    };
    if let Some(terms) = view.terms()? {
        replicated.terms = terms;
    }
    Ok(LoadedCheckpoint { generation, replicated })
}

impl StateMachine {
    pub(crate) fn new(
        dir: &DataDir,
        options: Options,
        loaded: LoadedCheckpoint,
        log: Arc<dyn FlushLog>,
        health: Health,
    ) -> Self {
        let state = StateHandle::new(loaded.replicated);
        let checkpoints =
            Checkpoints::new(state.clone(), loaded.generation, options, health.clone(), log, dir.clone());
        Self { state, checkpoints: Arc::new(checkpoints), health }
    }

    pub fn state(&self) -> &StateHandle {
        &self.state
    }

    pub(crate) fn backups(&self) -> Backups {
        Backups(Arc::downgrade(&self.checkpoints))
    }

    /// Describes the state as the next checkpoint would store it.
    pub(crate) fn summary(&self) -> StateSummary {
        self.state.write(|replicated| StateSummary::new(&replicated.header()))
    }

    /// Applies an entry without openraft.
    pub(crate) fn apply_entry(&self, entry: LogEntry) {
        self.state.apply(entry);
    }

    /// Starts an epoch with a new membership, durably. If the state is already in this epoch, only writes it.
    pub(crate) fn begin_epoch(&self, epoch: Epoch, membership: StoredMembership) -> Result<(), StoreFailure> {
        self.state.write(|replicated| {
            if replicated.state.epoch() < epoch {
                replicated.state.begin_epoch(epoch);
            }
            replicated.membership = membership;
        });
        self.checkpoints.take();
        self.checkpoints.write().map(drop)
    }
}

/// Runs blocking work on a separate thread. A panic there counts as a storage failure, because it may have left work
/// half done. For example, a checkpoint may have been taken but not written.
async fn run_blocking<T: Send + 'static>(
    checkpoints: &Arc<Checkpoints>,
    f: impl FnOnce(&Checkpoints) -> Result<T, StoreFailure> + Send + 'static,
) -> Result<T, io::Error> {
    let on_thread = checkpoints.clone();
    match tokio::task::spawn_blocking(move || f(&on_thread)).await {
        Ok(result) => Ok(result?),
        Err(panic) if panic.is_panic() => Err(checkpoints.fail(panic).into()),
        // The runtime is shutting down.
        Err(cancelled) => Err(io::Error::other(cancelled)),
    }
}

fn has_expiry(entry: &LogEntry) -> bool {
    let EntryPayload::Normal(payload) = &entry.payload else { return false };
    payload.proposal().commands.iter().any(|command| matches!(command, Command::Expire { .. }))
}

/// Lets the leader tell its followers that an entry is committed, before it applies the entry itself. So all nodes apply
/// it at the same time, and the next entry does not wait for one after the other.
async fn let_followers_begin() {
    // The task that tells them lets others run once, too.
    for _ in 0..2 {
        tokio::task::yield_now().await;
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = CheckpointBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.state.applied(), self.state.membership()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        self.health.check()?;
        let _applying = self.state.begin_apply();
        let mut answers = Vec::new();
        while let Some((entry, responder)) = entries.try_next().await? {
            // Expiries can take milliseconds, and other entries are faster than a message to a follower.
            if has_expiry(&entry) {
                let_followers_begin().await;
            }
            let reply = self.state.apply(entry);
            answers.extend(responder.map(|responder| (responder, reply)));
        }
        // Published before the replies are sent, so that a caller with a reply also sees the applied index.
        self.state.publish();
        for (responder, reply) in answers {
            responder.send(reply);
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<CheckpointBuilder> {
        if !force && self.checkpoints.has_pending() {
            return None;
        }
        Some(self.get_snapshot_builder().await)
    }

    async fn get_snapshot_builder(&mut self) -> CheckpointBuilder {
        self.checkpoints.take();
        CheckpointBuilder(self.checkpoints.clone())
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: SnapshotData) -> Result<(), io::Error> {
        let meta = meta.clone();
        run_blocking(&self.checkpoints, move |checkpoints| checkpoints.install(&meta, &data)).await
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        run_blocking(&self.checkpoints, Checkpoints::current).await
    }
}

/// Writes the checkpoint that was taken when this builder was created, and any earlier one. If the builder is
/// dropped, the next one writes its checkpoint.
pub struct CheckpointBuilder(Arc<Checkpoints>);

impl RaftSnapshotBuilder<TypeConfig> for CheckpointBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let written = run_blocking(&self.0, Checkpoints::write).await?;
        Ok(written.expect("a checkpoint was written when its builder was made or before"))
    }
}
