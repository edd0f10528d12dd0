//! Compares this member's log and state with those of each other one: before its first vote, and then regularly.
//!
//! Every node has the digests of its last entries in memory, so a comparison computes nothing. A difference does not
//! show which node is right, and a bug could make all of them differ. So it only tells the operator.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use rollcall_registry::Digest;
use rollcall_storage::NodeId;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use crate::core::Core;
use crate::integrity::quarantine::{self, Position};
use crate::membership::{info_timeout, operate};
use crate::peer::PeerRoute;
use crate::peer::message::{Acknowledgement, LeaderTerms};

/// The second round comes early, because nodes often start together, and miss each other in the first.
const SECOND_AFTER: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_secs(5);

/// The answer to a node that has sent its applied index. The order of the fields is fixed.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct CompareResponse {
    /// The last entry that both nodes have applied.
    index: u64,
    /// None if that entry is too old.
    digest: Option<Digest>,
    /// Only if it leads. After a power loss, a former leader may lack entries that its followers committed.
    leader: Option<LeaderTerms>,
    last_log_index: u64,
    /// What the asking node has acknowledged to it, also in an earlier term.
    acknowledged: Option<Acknowledgement>,
}

#[derive(Debug, Default)]
pub(crate) struct Comparisons {
    /// Whether each member had this node's state at their last comparison. Its silence changes nothing.
    is_equal: Mutex<BTreeMap<NodeId, bool>>,
    /// Cancelled once each member has answered or timed out. Votes wait for that: a leader without a quorum sends few
    /// appends, so a node with an old disk could elect another one before it hears of its loss.
    pub first_round: CancellationToken,
}

impl Comparisons {
    /// The members with this node's state, and those with another one.
    pub(crate) fn equal_and_different(&self) -> (Vec<NodeId>, Vec<NodeId>) {
        let is_equal = self.is_equal.lock();
        is_equal.keys().partition(|peer| is_equal[*peer])
    }

    pub(crate) fn warning(&self) -> Option<String> {
        let list = |nodes: &[NodeId]| match nodes {
            [] => "no other node".to_owned(),
            _ => nodes.iter().map(|id| format!("node {id}")).collect::<Vec<_>>().join(", "),
        };
        let (equal, different) = self.equal_and_different();
        (!different.is_empty()).then(|| {
            let (equal, different) = (list(&equal), list(&different));
            format!(
                "at the same log index, the digest of its state differs from {different}, and agrees with {equal}"
            )
        })
    }
}

/// None if openraft has stopped.
pub(crate) async fn answer(core: &Core, peer: NodeId, applied_there: u64) -> Option<CompareResponse> {
    let Position { vote, leads, last_log_index } = Position::read(core).await?;
    let index = applied_there.min(core.registry.applied_index());
    Some(CompareResponse {
        index,
        digest: core.registry.digest_at(index),
        leader: leads.then(|| LeaderTerms { vote, terms: core.registry.term_bounds() }),
        last_log_index,
        acknowledged: core.network.acknowledgement(peer),
    })
}

pub(crate) async fn drive(core: Arc<Core>) {
    let comparing = async {
        compare_with_members(&core).await;
        core.raft.runtime_config().elect(!core.quarantine.initialized());
        core.comparisons.first_round.cancel();
        tokio::time::sleep(SECOND_AFTER).await;
        loop {
            compare_with_members(&core).await;
            tokio::time::sleep(INTERVAL).await;
        }
    };
    core.stop.run_until_cancelled(comparing).await;
}

async fn compare_with_members(core: &Core) {
    let mut peers = operate::nodes(&core.metrics());
    peers.remove(&core.node_id);
    core.comparisons.is_equal.lock().retain(|peer, _| peers.contains_key(peer));
    join_all(peers.iter().map(|(peer, member)| compare(core, *peer, &member.peer_address))).await;
}

pub(crate) async fn compare(core: &Core, peer: NodeId, address: &str) {
    let applied = core.registry.applied_index();
    let asked = core.network.call_unrecorded(peer, address, PeerRoute::Compare, applied, info_timeout(core));
    // `peer_warnings` reports unreachable members.
    let Ok(CompareResponse { index, digest, leader, last_log_index, acknowledged }) = asked.await else {
        return;
    };
    if let Some(LeaderTerms { vote, terms }) = leader {
        quarantine::check_entries(core, vote, terms.entries()).await;
        // A leader with an old disk can win the same term again. Then none of its entries shows that it lacks some.
        if last_log_index < applied {
            quarantine::leader_lacks(core, vote, applied).await;
        }
    }
    if let Some(acknowledgement) = acknowledged {
        quarantine::check_acknowledged(core, acknowledgement).await;
    }
    let Some((own, other)) = core.registry.digest_at(index).zip(digest) else { return };
    core.meters.digest_comparisons.add(1);
    let was_equal = core.comparisons.is_equal.lock().insert(peer, own == other).unwrap_or(true);
    match (was_equal, own == other) {
        (true, false) => tracing::warn!(
            peer, index, %own, %other,
            "the digest of this node's state differs from a peer's: keep the data of both, and run `rollcall cluster doctor`"
        ),
        (false, true) => tracing::info!(peer, index, "this node and a peer have the same state again"),
        (true, true) | (false, false) => {}
    }
}
