//! The leader notices that its followers have stopped calling it, while they still answer its appends.
//!
//! Heartbeats at those nodes cannot reach the leader then, but it could still commit expiries. So it holds these back
//! until the followers have had the time to replace it (P18).

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use rollcall_storage::NodeId;
use tokio::time::Instant;

use crate::core::Core;
use crate::leader::link;
use crate::membership::{operate, quorum};

/// When each member last tested its link to this node.
#[derive(Default)]
pub(crate) struct Callers(Mutex<BTreeMap<NodeId, Instant>>);

/// A follower's first test has a probe.
pub(crate) fn note_probe(core: &Core, from: NodeId) {
    if core.peer_address(from).is_some() {
        core.callers.0.lock().entry(from).or_insert_with(Instant::now);
    }
}

pub(crate) fn note_call(core: &Core, from: NodeId) {
    core.callers.0.lock().entry(from).and_modify(|at| *at = Instant::now());
}

/// Whether the calls of a quorum have stopped a short while ago. If no other node takes over, expiry must go on (P4).
pub(crate) fn have_just_stopped(core: &Core) -> bool {
    let (metrics, called_at) = (core.metrics(), core.callers.0.lock());
    let lacks_quorum_for = |period: Duration| {
        let mut calling = operate::voters(&metrics);
        calling.retain(|id| called_at.get(id).is_none_or(|at| at.elapsed() <= period));
        quorum::shortage_of_any(&metrics, &calling).is_some()
    };
    lacks_quorum_for(link::INTERVAL * 3 / 2 + core.patience().round_trips(2))
        && !lacks_quorum_for(3 * link::tolerance(core))
}
