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
//! - Every request between members names the cluster and the target node.
//!
//! Read in this order:
//!
//! 1. [`Options`], [`Replica`], `core`; a node without an identity: `start`, `founding`, `pending`
//! 2. writes: `submit`, `queue`, `count_notify`, `merged`, `in_flight_batch`, `driver`
//! 3. cluster time: `clock`, `expiry`; how long a restart takes: `checkpoints`
//! 4. reads: `freshness`, `read_index`, `barrier`
//! 5. leadership: `backoff`, `patience`, `transfer`, `takeover`
//! 6. membership: `membership`, `membership_lock`, `admission`, `node_ids`, `join_secret`, `token_secret`, `announce`,
//!    `names`, `autopilot`, `operation`, `operate`, `change_text`, `quorum`, `upgrade`
//! 7. messages between nodes: `peer`, `message`, `raft_message`, `network`, `handler`, `questions`
//! 8. for operators: `meters`, `contacts`, `peer_warnings`, `other_cluster`, `wall_clocks`, `backup_reports`, `trace`, [`offline`]

mod admission;
mod announce;
mod autopilot;
mod backoff;
mod backup_reports;
mod barrier;
mod change_text;
mod checkpoints;
mod clock;
mod contacts;
mod core;
mod count_notify;
mod driver;
mod expiry;
mod failure;
mod founding;
mod freshness;
mod gathering;
mod handler;
mod in_flight_batch;
mod join_secret;
mod membership;
mod membership_lock;
mod merged;
mod message;
mod meters;
mod names;
mod network;
mod node_ids;
pub mod offline;
mod operate;
mod operation;
mod options;
mod other_cluster;
mod patience;
mod peer;
mod peer_warnings;
mod pending;
mod questions;
mod queue;
mod quorum;
mod raft_message;
mod read_index;
mod replica;
mod start;
mod submit;
mod takeover;
mod token_secret;
mod trace;
mod transfer;
mod upgrade;
mod wall_clocks;

/// A member's decisions as plain state, without tasks, clocks or network. The tasks of a member use them, and
/// simulations do too.
pub mod logic {
    pub use rollcall_storage::log_id;

    pub use crate::barrier::Need;
    pub use crate::clock::{ClockOptions, LeaderClock, LeadershipClock, ReceivedClock};
    pub use crate::expiry::{ExpiryPace, TICK, expire_request};
    pub use crate::freshness::{FreshnessTracker, Stamps};
    pub use crate::in_flight_batch::{AfterAttempt, AttemptResult, BatchStep, Delivery, InFlightBatch};
    pub use crate::merged::Commands;
    pub use crate::message::{LeaderReport, ProposeResponse, Stamp};
    pub use crate::network::LeaderState;
    pub use crate::queue::{Answer, PendingRequest, Request, RequestState};
}

pub use autopilot::{Autopilot, AutopilotFinding, AutopilotReport, KeptBecause};
pub use backup_reports::{BackupDuty, BackupReport};
pub use barrier::{BarrierError, Consistency, DigestError, Freshness};
pub use contacts::{Connections, ContactError};
pub use failure::{Failure, StartError};
#[cfg(any(test, fuzzing))]
pub use handler::fuzz;
pub use join_secret::JoinSecret;
pub use membership::{ClusterStatus, MemberStatus};
pub use meters::{Follower, Meters, Observation};
pub use operation::{Newcomer, Objection, OperateError, Operation, OperationOptions, OperationReport};
pub use options::{Options, Search, StartMode};
pub use patience::Patience;
pub use peer::{ByteStream, Cause, Diagnosis, PeerRefusal, PeerRoute, SentFlag, Transport, TransportError};
pub use pending::PendingNode;
pub use queue::{BatchTimings, SubmitError};
pub use replica::{Applied, Check, Replica};
pub use rollcall_storage::meter;
pub use rollcall_storage::{Backup, ClusterId, Member, NodeId, StateHandle, StateSummary};
pub use token_secret::TokenSecret;
pub use trace::{TraceContext, TraceLink};
pub use upgrade::UnfinishedUpgrade;
