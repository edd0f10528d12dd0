//! Opens all stores of a node.

use std::io;
use std::panic::resume_unwind;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use rollcall_registry::Options;

use crate::data_dir::DataDir;
use crate::failure::{FailureWatch, Health};
use crate::log::{LogEnd, LogOpenError, LogStore, SimulatedDisk, SimulatedLog};
use crate::meter::Histogram;
use crate::quarantine::START_EMPTY;
use crate::state::{self, Backups, LoadedCheckpoint, SnapshotReceiver, StateHandle, StateMachine, StateOpenError};
use crate::types::LogId;

/// Why a node's stores cannot be opened. The node repairs nothing: an operator must replace a node that has lost
/// data.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("data directory {path} has no identity")]
    NoIdentity { path: PathBuf },
    #[error("directory {path} is missing")]
    Missing { path: PathBuf },
    #[error(
        "{path} has lost its data, although this node has run before: mount its disk; if the data is gone for good, \
         move the whole data directory aside, {START_EMPTY}, and run `rollcall cluster replace`"
    )]
    Emptied { path: PathBuf },
    #[error("remove old snapshots in {path}")]
    Snapshots {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("start the thread that checks the log")]
    Thread(#[source] io::Error),
    #[error("open the simulated disk")]
    SimulatedDisk(#[source] io::Error),
    #[error(transparent)]
    Log(#[from] LogOpenError),
    #[error(transparent)]
    State(#[from] StateOpenError),
    #[error("the log is purged up to {purged}, but the last checkpoint is at {applied:?}")]
    StateBehindLog { purged: LogId, applied: Option<LogId> },
}

/// The open stores of a node.
pub struct Stores<L = LogStore> {
    pub log: L,
    pub log_end: LogEnd,
    /// Changes the state. Only openraft uses it.
    pub state_machine: StateMachine,
    /// Reads the state.
    pub state: StateHandle,
    pub receiver: SnapshotReceiver,
    pub backups: Backups,
    pub failure: FailureWatch,
    /// The duration of each flush of the log.
    pub flush_durations: Arc<Histogram>,
}

/// Opens and checks a node's stores. The directory must have an identity. `options` configure the state in memory.
/// Blocks until everything is read.
pub fn open(dir: &DataDir, options: Options) -> Result<Stores, OpenError> {
    check_directories(dir)?;
    check_state(dir)?;
    open_stores(dir, options)
}

/// As [`open`], but a log that reaches back to its first entry may stand in for a lost state.
pub(crate) fn open_for_recovery(dir: &DataDir, options: Options) -> Result<Stores, OpenError> {
    check_directories(dir)?;
    open_stores(dir, options)
}

fn open_stores(dir: &DataDir, options: Options) -> Result<Stores, OpenError> {
    // RocksDB would leave files there.
    if !dir.is_in_first_start() && dir.log_path().read_dir().is_ok_and(|mut files| files.next().is_none()) {
        return Err(OpenError::Emptied { path: dir.log_path() });
    }
    let health = Health::new();
    // The log is created before the state. So if there is a state but no log, the log was lost, and must not be
    // created again.
    let (log, loaded) = if dir.has_state() {
        open_log_and_state(dir, options, &health)?
    } else {
        (LogStore::open(dir, dir.is_in_first_start(), health.clone())?, state::load(dir, options)?)
    };
    let state_machine = StateMachine::new(dir, options, loaded, Arc::new(log.reader()), health.clone());
    let parts = LogParts { end: log.end(), purged: log.purged(), flush_durations: log.flush_durations() };
    assemble(dir, log, parts, state_machine, &health)
}

/// As [`open`], but with the log on a simulated disk. Must be called within a runtime.
pub fn open_simulated(
    dir: &DataDir,
    options: Options,
    disk: &SimulatedDisk,
) -> Result<Stores<SimulatedLog>, OpenError> {
    check_directories(dir)?;
    check_state(dir)?;
    let health = Health::new();
    let log = SimulatedLog::open(disk, health.clone()).map_err(OpenError::SimulatedDisk)?;
    let loaded = state::load(dir, options)?;
    let state_machine = StateMachine::new(dir, options, loaded, Arc::new(log.reader()), health.clone());
    let parts = LogParts { end: log.end(), purged: log.purged(), flush_durations: log.flush_durations() };
    assemble(dir, log, parts, state_machine, &health)
}

fn check_directories(dir: &DataDir) -> Result<(), OpenError> {
    if dir.identity().is_none() {
        return Err(OpenError::NoIdentity { path: dir.path().to_owned() });
    }
    for path in [dir.log_path(), dir.state_path(), dir.snapshots_path()] {
        if !path.is_dir() {
            return Err(OpenError::Missing { path });
        }
    }
    Ok(())
}

/// With new stores, a node would have forgotten its votes, and node 1 would found a cluster under the old id (P17).
fn check_state(dir: &DataDir) -> Result<(), OpenError> {
    if dir.has_state() || dir.is_in_first_start() {
        Ok(())
    } else {
        Err(OpenError::Emptied { path: dir.state_path() })
    }
}

/// The parts of a log that are shared with others than openraft.
struct LogParts {
    end: LogEnd,
    purged: Option<LogId>,
    flush_durations: Arc<Histogram>,
}

fn assemble<L>(
    dir: &DataDir,
    log: L,
    parts: LogParts,
    state_machine: StateMachine,
    health: &Health,
) -> Result<Stores<L>, OpenError> {
    let LogParts { end: log_end, purged, flush_durations } = parts;
    let applied = state_machine.state().applied();
    if let Some(purged) = purged
        && applied < Some(purged)
    {
        return Err(OpenError::StateBehindLog { purged, applied });
    }
    let receiver = SnapshotReceiver::open(dir.snapshots_path(), health.clone())
        .map_err(|source| OpenError::Snapshots { path: dir.snapshots_path(), source })?;
    let (state, backups) = (state_machine.state().clone(), state_machine.backups());
    Ok(Stores { log, log_end, state_machine, state, receiver, backups, failure: health.watch(), flush_durations })
}

/// Checks the log and loads the state in parallel, because a restart waits for both.
fn open_log_and_state(
    dir: &DataDir,
    options: Options,
    health: &Health,
) -> Result<(LogStore, LoadedCheckpoint), OpenError> {
    let begun = Instant::now();
    let note = |store: &str| tracing::debug!(store, took = ?begun.elapsed(), "opened and checked a store");
    thread::scope(|scope| {
        let log = thread::Builder::new()
            .name("log-open".to_owned())
            .spawn_scoped(scope, || LogStore::open(dir, false, health.clone()).inspect(|_| note("log")))
            .map_err(OpenError::Thread)?;
        let loaded = state::load(dir, options).inspect(|_| note("state"));
        let log = log.join().unwrap_or_else(|panic| resume_unwind(panic))?;
        Ok((log, loaded?))
    })
}
