//! Writes checkpoints, and replaces the state by a snapshot. All functions block.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use rocksdb::{WriteBatch, WriteOptions};
use rollcall_registry::state::UnsortedDelta;
use rollcall_registry::{Options, WallClock};
use tokio::task::JoinError;

use super::frames::{Frame, Row, SnapshotError};
use super::generation::{Generation, GenerationError};
use super::handle::{ReplicatedState, StateHandle};
use super::loader;
use super::past::put_sequence;
use super::rows::{StateHeader, delta_bytes, put_delta, put_header, put_terms, put_wall_clock};
use super::snapshot::{CheckpointView, SnapshotData, Source};
use super::terms::TermBounds;
use crate::data_dir::DataDir;
use crate::failure::{Health, StoreFailure};
use crate::log::FlushLog;
use crate::types::{Snapshot, SnapshotMeta};

#[derive(Debug, thiserror::Error)]
enum InstallError {
    #[error("read the snapshot to be installed")]
    Snapshot(#[from] SnapshotError),
    #[error("write the snapshot's rows")]
    Rows(#[from] rocksdb::Error),
    #[error("make the snapshot's state current")]
    Generation(#[from] GenerationError),
    #[error("the snapshot is empty")]
    Empty,
    #[error("the snapshot has another log position than announced")]
    OtherPosition,
    #[error("the snapshot is older than the state")]
    Backwards,
}

/// A checkpoint that was taken but not yet written.
#[derive(Debug)]
struct PendingCheckpoint {
    header: StateHeader,
    wall_clock: WallClock,
    terms: TermBounds,
    delta: UnsortedDelta,
}

/// The checkpoints of one data directory.
///
/// The state returns each delta only once, so none may get lost or out of order. For this reason, a delta is queued
/// under the lock under which it was taken. The queue is written in order, and the process must end after a failed
/// write.
pub(super) struct Checkpoints {
    state: StateHandle,
    options: Options,
    health: Health,
    log: Arc<dyn FlushLog>,
    current: Mutex<Arc<Generation>>,
    pending: Mutex<VecDeque<PendingCheckpoint>>,
    /// Held during writes, so that they do not overlap, and the generation does not change.
    writing: Mutex<()>,
    /// Keeps the data directory locked while the state is open.
    _dir: DataDir,
}

impl Checkpoints {
    pub(super) fn new(
        state: StateHandle,
        generation: Arc<Generation>,
        options: Options,
        health: Health,
        log: Arc<dyn FlushLog>,
        dir: DataDir,
    ) -> Self {
        generation.monitor(&health);
        Self {
            state,
            options,
            health,
            log,
            current: Mutex::new(generation),
            pending: Mutex::default(),
            writing: Mutex::default(),
            _dir: dir,
        }
    }

    /// Takes all changes since the last call, and queues them. The cost depends on the number of visible changes, not
    /// on the size of the state or the number of renewals.
    pub(super) fn take(&self) {
        self.state.write(|replicated| {
            let delta = replicated.state.take_unsorted_delta();
            let header = StateHeader {
                applied: replicated.applied,
                membership: replicated.membership.clone(),
                header: delta.header().clone(),
            };
            let (wall_clock, terms) = (replicated.state.wall_clock(), replicated.terms.clone());
            self.pending.lock().push_back(PendingCheckpoint { header, wall_clock, terms, delta });
        });
    }

    pub(super) fn has_pending(&self) -> bool {
        !self.pending.lock().is_empty()
    }

    /// Writes all queued checkpoints in one batch, durably. Returns a view of the last one.
    pub(super) fn write(&self) -> Result<Option<Snapshot>, StoreFailure> {
        Ok(self.write_and_view()?.map(snapshot))
    }

    /// As [`Self::write`], but returns the header with the view.
    pub(super) fn write_and_view(&self) -> Result<Option<(StateHeader, SnapshotData)>, StoreFailure> {
        let _writing = self.writing.lock();
        self.health.check()?;
        let pending = std::mem::take(&mut *self.pending.lock());
        let generation = self.current.lock().clone();
        if let Some(newest) = pending.back() {
            let (begun, header, wall_clock) = (Instant::now(), newest.header.clone(), newest.wall_clock);
            let terms = newest.terms.clone();
            let deltas: Vec<_> = pending.into_iter().map(|pending| pending.delta.sort()).collect();
            // A batch that grows would take twice the memory, and keep it.
            let bytes = deltas.iter().map(delta_bytes).sum();
            let mut batch = WriteBatch::with_capacity_bytes(bytes);
            for delta in &deltas {
                put_delta(&generation.db, &mut batch, &mut generation.index.lock(), delta);
                let put = put_sequence(&generation.db, &mut batch, &delta.history);
                self.health.guard("read the history of the last checkpoint", put)?;
            }
            put_header(&generation.db, &mut batch, &header);
            put_wall_clock(&generation.db, &mut batch, &wall_clock);
            put_terms(&generation.db, &mut batch, &terms);
            // openraft may apply entries before they are flushed. A power loss must not leave a checkpoint that is
            // ahead of the log.
            self.log.flush_log()?;
            self.health.guard("write a checkpoint", generation.db.begin_writing())?;
            self.health.guard("write a checkpoint", generation.db.write(batch))?;
            self.health.guard("flush a checkpoint", generation.db.flush())?;
            self.state.meters().checkpoint.observe_duration(begun.elapsed());
        }
        self.view(generation)
    }

    /// Records the panic of a task as a failure.
    pub(super) fn fail(&self, panic: JoinError) -> StoreFailure {
        self.health.fail("work on the state", panic)
    }

    /// Returns a view of the last checkpoint, or none before the first one.
    pub(super) fn current(&self) -> Result<Option<Snapshot>, StoreFailure> {
        self.health.check()?;
        let generation = self.current.lock().clone();
        Ok(self.view(generation)?.map(snapshot))
    }

    fn view(&self, generation: Arc<Generation>) -> Result<Option<(StateHeader, SnapshotData)>, StoreFailure> {
        let view = CheckpointView::open(generation);
        let header = self.health.guard("read a checkpoint", view.header())?;
        Ok(header.map(|header| (header, SnapshotData(Source::View(view)))))
    }

    /// Replaces the state by a snapshot, in memory and on disk. Ignores a snapshot that is not newer than the state.
    pub(super) fn install(&self, meta: &SnapshotMeta, data: &SnapshotData) -> Result<(), StoreFailure> {
        let _writing = self.writing.lock();
        self.health.check()?;
        if meta.last_log_id <= self.state.applied() {
            tracing::warn!(?meta.last_log_id, "a snapshot that is not ahead of the state is not installed");
            return Ok(());
        }
        // openraft has truncated entries that conflict with the snapshot. If a power loss brought them back, they
        // would be older than the state, and the node could not start.
        self.log.flush_log()?;
        let installed = self.install_ahead(meta, data);
        self.health.guard("install a snapshot", installed)
    }

    fn install_ahead(&self, meta: &SnapshotMeta, data: &SnapshotData) -> Result<(), InstallError> {
        let before = self.current.lock().clone();
        let next = before.make_next()?;
        next.monitor(&self.health);
        let filled: Result<_, InstallError> = fill(&next, self.options, |header| header, |take| data.read(take));
        let (mut replicated, header) = filled?.ok_or(InstallError::Empty)?;
        if header.meta() != *meta {
            return Err(InstallError::OtherPosition);
        }
        if self.state.read(|state| header.is_behind(state)) {
            return Err(InstallError::Backwards);
        }
        next.make_current()?;
        before.supersede();
        *self.current.lock() = Arc::new(next);
        let replaced = self.state.write(|current| {
            // The queued checkpoints belong to the old generation.
            self.pending.lock().clear();
            replicated.state.continue_from(&current.state);
            std::mem::replace(current, replicated)
        });
        self.state.publish();
        drop(replaced);
        Ok(())
    }
}

fn snapshot((header, snapshot): (StateHeader, SnapshotData)) -> Snapshot {
    Snapshot { meta: header.meta(), snapshot }
}

/// Writes a snapshot's rows to an empty generation, durably, and builds the state from them. `change_header` may
/// change the stored header. Returns none if there is no frame.
pub(super) fn fill<E: From<SnapshotError> + From<rocksdb::Error>>(
    generation: &Generation,
    options: Options,
    change_header: impl FnOnce(StateHeader) -> StateHeader,
    read: impl FnOnce(&mut dyn FnMut(Frame) -> Result<(), E>) -> Result<(), E>,
) -> Result<Option<(ReplicatedState, StateHeader)>, E> {
    // A part of the rows is useless after a crash. So these writes need no WAL, only a flush at the end.
    let mut unlogged = WriteOptions::default();
    unlogged.disable_wal(true);
    let db = &generation.db;
    let loaded = loader::load(options, &generation.index, |take| {
        read(&mut |frame| {
            if let Frame::Rows { table, rows } = &frame {
                let mut batch = WriteBatch::default();
                for Row { key, record } in rows.iter() {
                    batch.put_cf(table.family(db), key, record);
                }
                db.write_opt(batch, &unlogged)?;
            }
            take(frame)
        })
    })?;
    let Some((replicated, header)) = loaded else { return Ok(None) };
    let header = change_header(header);
    let mut batch = WriteBatch::default();
    put_header(db, &mut batch, &header);
    put_wall_clock(db, &mut batch, &replicated.state.wall_clock());
    db.write_opt(batch, &unlogged)?;
    generation.flush()?;
    Ok(Some((replicated, header)))
}
