//! The options of a member.

use std::path::PathBuf;
use std::sync::Arc;

use openraft::{Config, SnapshotPolicy};
use rollcall_registry::{FeatureLevel, HistoryLimits, KeySource};

use crate::failure::StartError;
use crate::membership::autopilot::Autopilot;
use crate::membership::pending::PendingNode;
use crate::observe::trace::TraceLink;
use crate::peer::patience::Patience;

#[derive(Clone, Debug)]
pub struct Options {
    pub data_dir: PathBuf,
    /// `host:port` where clients reach this node. Other nodes pass it on.
    pub api_address: String,
    /// `host:port` where peers reach this node.
    pub peer_address: String,
    /// What operators call this node. None if its peer address gives it its name.
    pub name: Option<String>,
    pub start: StartMode,
    /// Stay a learner: store everything and answer reads, but never vote.
    pub learner: bool,
    /// The feature level of this program. Tests set a lower one to simulate an older program.
    pub feature_level: FeatureLevel,
    /// Refuse nodes that join without a token. A token that is sent must be valid in any case.
    pub join_token_required: bool,
    /// Changes that the leader makes to the membership on its own.
    pub autopilot: Autopilot,
    /// How often a leader sends appends to idle followers. At least one round trip between the nodes.
    pub heartbeat_interval_ms: u64,
    /// At least ten round trips between the nodes. All timeouts for peers depend on it.
    pub election_timeout_ms_min: u64,
    pub election_timeout_ms_max: u64,
    /// How long this node is unready before the leader removes it.
    pub drain_ms: u64,
    /// Log entries between two checkpoints.
    pub snapshot_entries: u64,
    /// Log entries kept behind a checkpoint, so that a follower that was away briefly needs no snapshot.
    pub log_entries_kept: u64,
    /// How many past changes are kept for watches and paging.
    pub history: HistoryLimits,
    /// The further keys by which this node finds instances.
    pub keys: &'static [&'static KeySource],
    /// The version of this program.
    pub version: &'static str,
    /// How to propagate traces. None if traces are not collected.
    pub trace: Option<TraceLink>,
}

impl Options {
    /// The lowest level of the cluster at which this program takes writes: that of the previous release.
    pub(crate) fn feature_level_min(&self) -> FeatureLevel {
        self.feature_level.previous()
    }

    pub(crate) fn patience(&self) -> Patience {
        Patience::new(self.election_timeout_ms_min)
    }

    /// The configuration of openraft.
    pub(crate) fn raft_config(&self) -> Result<Arc<Config>, StartError> {
        let config = Config {
            cluster_name: "rollcall".to_owned(),
            heartbeat_interval: self.heartbeat_interval_ms,
            election_timeout_min: self.election_timeout_ms_min,
            election_timeout_max: self.election_timeout_ms_max,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_entries),
            max_in_snapshot_log_to_keep: self.log_entries_kept,
            purge_batch_size: (self.log_entries_kept / 8).clamp(1, 1_024),
            max_payload_entries: 256,
            install_snapshot_timeout: 600_000,
            enable_pre_vote: Some(true),
            // A restarted leader would stand without a pre-vote, and could depose its successor.
            enable_leader_restore: Some(false),
            quorum_loss_probe_interval: Some(2 * self.election_timeout_ms_max),
            backoff: Some("50ms 100ms 200ms 400ms ...1s".to_owned()),
            ..Config::default()
        };
        let config = config.validate().map_err(|error| StartError::Timing { reason: error.to_string() })?;
        Ok(Arc::new(config))
    }
}

/// How a node gets its identity. A directory that already has one resumes in every mode.
#[derive(Clone, Debug)]
pub enum StartMode {
    /// Founds a cluster with this node as its only member.
    Bootstrap,
    /// Asks the nodes at these peer addresses until one accepts this node.
    Join { peers: Vec<String>, token: Option<String> },
    /// Waits until an operator adds this node.
    Wait(PendingNode),
    /// Like `Join` and `Wait` at once: a refusal does not end the start. It may also found a cluster.
    Search(Search),
}

impl StartMode {
    /// The peer addresses at which the node looks for its cluster.
    pub(crate) fn peers(&self) -> &[String] {
        match self {
            Self::Join { peers, .. } | Self::Search(Search { peers, .. }) => peers,
            Self::Bootstrap | Self::Wait(_) => &[],
        }
    }
}

/// What a node may do by itself to become a member.
#[derive(Clone, Debug)]
pub struct Search {
    pub peers: Vec<String>,
    pub token: Option<String>,
    /// The peers found a cluster if all of them are empty. This node may be one of them.
    pub founds: bool,
    /// The node takes the place of a voter that had its peer address, also on a directory that has lost data.
    pub replaces_lost: bool,
    /// On the directory of a removed node, the node joins as a new one.
    pub rejoins: bool,
    pub pending: PendingNode,
}
