//! Disk storage of one node: the Raft log, the vote, checkpoints of the state, and received snapshots.
//!
//! This crate makes no decisions. openraft decides what is written and when, and [`rollcall_registry`] defines what
//! an entry does. The crate never guesses. A record that is damaged, missing or of an unknown version is an error.
//! After a failed write or flush, the process must end.
//!
//! Invariants:
//! - The crate acknowledges a write only after its flush.
//! - After a power loss, a start finds everything that was flushed. If some of it is damaged, the start fails.
//! - A data directory belongs to one node of one cluster, and one process at a time uses it.
//! - The log has no gap, and reaches back to the last checkpoint.
//! - Every record on disk has a kind, a version and a checksum.
//!
//! Read in this order: [`types`], [`codec`], [`data_dir`], `rocks`, [`log`], [`state`], [`open()`], `offline`.
//! [`meter`] has counters and histograms for metrics.

pub mod codec;
pub mod data_dir;
mod failure;
mod founding;
mod fs;
pub mod log;
pub mod meter;
mod offline;
mod open;
mod ownership;
mod quarantine;
mod rocks;
pub mod state;
pub mod stored;
pub mod types;

pub use data_dir::{
    ClusterId, ClusterIdError, DataDir, DataDirError, Identity, OfflineOperation, ReleaseNotice, WeakDataDir,
};
pub use failure::{FailureWatch, StoreFailure};
pub use founding::{Agreement, DiskId, Founder, Founding};
pub use log::{
    FlushDelay, LogEnd, LogOpenError, LogReader, LogStore, NodeLog, SimulatedDisk, SimulatedLog, VoteFlush,
};
pub use offline::{DroppedMember, Recovery, RecoveryError, RecoveryPlan, RestoreError, restore};
pub use open::{OpenError, Stores, open, open_simulated};
pub use quarantine::{Quarantine, Quarantined};
#[cfg(any(test, fuzzing))]
pub use rocks::fuzz;
pub use rocks::{DatabaseError, UnflushedError, store_files_max};
pub use state::{
    Backup, BackupError, BackupSummary, Backups, CheckpointBuilder, GenerationError, ReceiveError, RestoreStateError,
    SnapshotData, SnapshotError, SnapshotReceiver, StateHandle, StateMachine, StateMeters, StateOpenError,
    StateSummary, TermBounds, receive_backup, verify_backup,
};
pub use types::{
    JointStep, LogEntry, LogId, Member, NodeId, Payload, Reply, Snapshot, SnapshotMeta, StoredMembership, TypeConfig,
    Vote, log_id, lowest_feature_level,
};
