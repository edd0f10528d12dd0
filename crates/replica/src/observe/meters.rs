//! Metrics of a member: counters, and a snapshot of its state.

use std::sync::Arc;
use std::time::Duration;

use rollcall_registry::{ClusterTime, FeatureLevel, Revision, Tally};
use rollcall_storage::NodeId;
use rollcall_storage::meter::{COUNT_BOUNDS, Counter, Histogram};

use crate::core::Core;
use crate::leader::hanging_disk;
use crate::membership::upgrade::cluster_feature_level;

#[derive(Debug)]
pub struct Meters {
    pub log_flush: Arc<Histogram>,
    /// The time from a proposal at this leader until it has applied the entry.
    pub commit: Histogram,
    /// The time from sending a batch to the leader until its answer.
    pub forward: Histogram,
    /// Commands in each proposed entry. Every renewed lease counts as one.
    pub entry_commands: Histogram,
    pub leader_changes: Counter,
    pub snapshots_sent: Arc<Counter>,
    pub snapshots_received: Counter,
    pub autopilot_removals: Counter,
    pub digest_comparisons: Counter,
    pub outages: Counter,
    pub leases_spared: Counter,
}

impl Meters {
    pub(crate) fn new(log_flush: Arc<Histogram>, snapshots_sent: Arc<Counter>) -> Self {
        Self {
            log_flush,
            commit: Histogram::for_durations(),
            forward: Histogram::for_durations(),
            entry_commands: Histogram::new(COUNT_BOUNDS),
            leader_changes: Counter::default(),
            snapshots_sent,
            snapshots_received: Counter::default(),
            autopilot_removals: Counter::default(),
            digest_comparisons: Counter::default(),
            leases_spared: Counter::default(),
            outages: Counter::default(),
        }
    }
}

/// The state of a member at one moment, as far as it knows by itself.
#[derive(Clone, Debug)]
pub struct Observation {
    pub is_leader: bool,
    /// None if no leader has contacted this node recently and since its start.
    pub leader: Option<NodeId>,
    pub term: u64,
    pub last_log_index: u64,
    pub committed_index: u64,
    pub applied_index: u64,
    pub voters: usize,
    pub learners: usize,
    /// The cluster's feature level, and that of this node's program.
    pub feature_level: FeatureLevel,
    pub program_feature_level: FeatureLevel,
    /// All other members. Empty if this node does not lead.
    pub followers: Vec<Follower>,
    /// None if this node has not been current since its start.
    pub staleness: Option<Duration>,
    pub revision: Revision,
    pub cluster_time: ClusterTime,
    /// In all tenants, including offline instances.
    pub instances: usize,
    /// Instances that protection keeps registered, and tenants with active protection.
    pub suspects: usize,
    pub tenants_protected: usize,
    /// In all tenants, and their approximate size.
    pub definitions: usize,
    pub definition_bytes: usize,
    /// Changes that this node has applied since its start.
    pub tally: Tally,
    /// For how long the flush that is under way has been waiting for the disk.
    pub disk_wait: Duration,
    pub waiting_requests: usize,
    pub waiting_bytes: usize,
    /// The largest difference between this node's wall clock and a peer's, in ms. None before the first measurement.
    pub clock_offset_ms: Option<i64>,
    /// The members that had another state at their last comparison with this node.
    pub differing_peers: Vec<NodeId>,
}

/// Another member as the leader sees it.
#[derive(Clone, Copy, Debug)]
pub struct Follower {
    pub node_id: NodeId,
    pub voter: bool,
    /// Whether it has answered within the longest election timeout.
    pub answers: bool,
    /// Entries of the leader's log that it has not acknowledged.
    pub lag_entries: u64,
}

pub(crate) fn observe(core: &Core) -> Observation {
    let metrics = core.metrics();
    let membership = metrics.membership_config.membership();
    let last_log_index = metrics.last_log_index.unwrap_or(0);
    let period = Duration::from_millis(core.options.election_timeout_ms_max);
    let others = membership.nodes().map(|(id, _)| *id).filter(|id| *id != core.node_id);
    // A leader whose disk hangs cannot store its successor's term, so only the loss of its quorum shows that it has one.
    let is_leader =
        metrics.state.is_leader() && (hanging_disk::find(core).is_none() || core.current_leader().is_some());
    let followers = metrics.replication.as_ref().filter(|_| is_leader).map(|replication| {
        let voters: Vec<NodeId> = membership.voter_ids().collect();
        let follower = |node_id| {
            let matched = replication.get(&node_id).and_then(Option::as_ref).map_or(0, |log_id| log_id.index());
            Follower {
                node_id,
                voter: voters.contains(&node_id),
                answers: core.answered_within(node_id, period),
                lag_entries: last_log_index.saturating_sub(matched),
            }
        };
        others.map(follower).collect()
    });
    let (applied_index, (revision, instances, tally)) =
        core.registry.read_with_index(|state| (state.revision(), state.len(), state.tally()));
    let (suspects, tenants_protected) = core.registry.read(|state| (state.suspects(), state.tenants_protected()));
    let (definitions, definition_bytes) = core.registry.read(|state| {
        let definitions = state.definitions();
        (definitions.len(), definitions.bytes())
    });
    let (waiting_requests, waiting_bytes) = core.queue.waiting();
    Observation {
        is_leader,
        leader: core.leader_of(metrics.current_term),
        term: metrics.current_term,
        last_log_index,
        committed_index: core.committed_index(),
        applied_index,
        voters: membership.voter_ids().count(),
        learners: membership.non_write_voter_ids().count(),
        feature_level: cluster_feature_level(core),
        program_feature_level: core.options.feature_level,
        followers: followers.unwrap_or_default(),
        staleness: core.staleness(),
        revision,
        cluster_time: core.cluster_time(),
        instances,
        suspects,
        tenants_protected,
        definitions,
        definition_bytes,
        tally,
        disk_wait: core.log_end.disk_wait(),
        waiting_requests,
        waiting_bytes,
        clock_offset_ms: core.wall_clocks.farthest(),
        differing_peers: core.comparisons.equal_and_different().1,
    }
}
