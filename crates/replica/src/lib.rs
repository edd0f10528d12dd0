//! One member of the Raft group that replicates the registry.
//!
//! A member batches commands, and proposes them or forwards them to the leader. The leader also runs the cluster
//! clock, expires leases and changes the membership.
//!
//! This crate knows openraft and the storage. It knows no HTTP, no JSON, no wire protocol and no rule for tenants. It
//! opens no socket: a [`Transport`] carries its bytes.
//!
//! - A member answers a write after it has applied the write itself. It never reports an unknown outcome as a
//!   refusal.
//! - Cluster time advances only while the leader has a quorum. It never runs faster than real time, and never goes
//!   back.
//! - A lease expires only by a log entry, which goes through the same queue as heartbeats.
//! - After its start, a member answers no read until it has caught up with the leader once.
//! - A member whose log is proven not to be the cluster's never votes or answers again.
//! - Every request between members names the cluster and the target node.
//!
//! Read in this order: [`Options`], [`Replica`], `core`, then the folders `write`, `read`, `leader`, `membership`, `peer`,
//! `integrity` and `observe`. `checkpoints` bounds the time of a restart, and [`offline`] works on a stopped node.

mod checkpoints;
mod core;
mod failure;
mod integrity;
mod leader;
mod membership;
mod observe;
pub mod offline;
mod options;
mod peer;
mod read;
mod replica;
mod token_secret;
mod write;

/// A member's decisions as plain state, without tasks, clocks or network. The tasks of a member use them, and
/// simulations do too.
pub mod logic {
    pub use rollcall_storage::log_id;

    pub use crate::leader::clock::{ClockOptions, LeaderClock, LeadershipClock, ReceivedClock};
    pub use crate::leader::expiry::{ExpiryPace, TICK, expire_request};
    pub use crate::peer::message::{LeaderReport, ProposeResponse, Stamp};
    pub use crate::peer::network::LeaderState;
    pub use crate::read::barrier::Need;
    pub use crate::read::freshness::{FreshnessTracker, Stamps};
    pub use crate::write::in_flight_batch::{AfterAttempt, AttemptResult, BatchStep, Delivery, InFlightBatch};
    pub use crate::write::merged::Commands;
    pub use crate::write::queue::{Answer, PendingRequest, Request, RequestState};
}

pub use failure::{Failure, OlderNode, StartError};
pub use leader::hanging_disk::HangingDisk;
pub use membership::autopilot::{Autopilot, AutopilotFinding, AutopilotReport, KeptBecause};
pub use membership::join_secret::JoinSecret;
pub use membership::operation::{Newcomer, Objection, OperateError, Operation, OperationOptions, OperationReport};
pub use membership::pending::PendingNode;
pub use membership::upgrade::UnfinishedUpgrade;
pub use membership::{ClusterStatus, MemberStatus};
pub use observe::backup_reports::{BackupDuty, BackupReport};
pub use observe::contacts::{Connections, ContactError};
pub use observe::meters::{Follower, Meters, Observation};
pub use observe::trace::{TraceContext, TraceLink};
pub use options::{Options, Search, StartMode};
#[cfg(any(test, fuzzing))]
pub use peer::handler::fuzz;
pub use peer::network::with_sources;
pub use peer::patience::Patience;
pub use peer::{ByteStream, Cause, Diagnosis, PeerRefusal, PeerRoute, SentFlag, Transport, TransportError};
pub use read::barrier::{BarrierError, Consistency, DigestError, Freshness};
pub use replica::{Applied, Check, Replica};
pub use rollcall_storage::meter;
pub use rollcall_storage::{Backup, ClusterId, Member, NodeId, StateHandle, StateSummary, store_files_max};
pub use token_secret::TokenSecret;
pub use write::queue::{BatchTimings, SubmitError};
