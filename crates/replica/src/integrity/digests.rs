//! Compares this member's state with that of each other one (P2).
//!
//! Every node has the digests of its last entries in memory, so a comparison computes nothing. A difference does not
//! show which node is right, and a bug could make all of them differ. So it only tells the operator.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use rollcall_registry::Digest;
use rollcall_storage::{NodeId, Vote, stored};
use serde::{Deserialize, Serialize};

use crate::core::Core;
use crate::integrity::quarantine;
use crate::membership::{info_timeout, operate};
use crate::peer::PeerRoute;

/// The first comparison comes early, because a start is when an old disk returns.
const FIRST_AFTER: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_secs(5);

/// The answer to a node that has sent its applied index. The order of the fields is fixed.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct DigestResponse {
    /// The last entry that both nodes have applied.
    index: u64,
    /// None if that entry is too old.
    digest: Option<Digest>,
    /// Its vote, if it leads. After a power loss, a former leader may lack entries that its followers committed.
    #[serde(with = "stored")]
    leader: Option<Vote>,
    last_log_index: u64,
}

/// Whether each member had this node's state at their last comparison. Its silence changes nothing.
#[derive(Debug, Default)]
pub(crate) struct Comparisons(Mutex<BTreeMap<NodeId, bool>>);

impl Comparisons {
    /// The members with this node's state, and those with another one.
    pub(crate) fn equal_and_different(&self) -> (Vec<NodeId>, Vec<NodeId>) {
        let is_equal = self.0.lock();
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
pub(crate) async fn answer(core: &Core, applied_there: u64) -> Option<DigestResponse> {
    let read = core.raft.with_raft_state(|state| {
        (state.server_state.is_leader().then(|| *state.vote_ref()), state.log_ids.last().map_or(0, |last| last.index))
    });
    let (leader, last_log_index) = read.await.ok()?;
    let index = applied_there.min(core.registry.applied_index());
    Some(DigestResponse { index, digest: core.registry.digest_at(index), leader, last_log_index })
}

pub(crate) async fn drive(core: Arc<Core>) {
    let comparing = async {
        tokio::time::sleep(FIRST_AFTER).await;
        loop {
            let mut peers = operate::nodes(&core.metrics());
            peers.remove(&core.node_id);
            core.comparisons.0.lock().retain(|peer, _| peers.contains_key(peer));
            join_all(peers.iter().map(|(peer, member)| compare(&core, *peer, &member.peer_address))).await;
            tokio::time::sleep(INTERVAL).await;
        }
    };
    core.stop.run_until_cancelled(comparing).await;
}

async fn compare(core: &Core, peer: NodeId, address: &str) {
    let applied = core.registry.applied_index();
    let asked = core.network.call_if_known(peer, address, PeerRoute::Digest, applied, info_timeout(core));
    // `peer_warnings` reports unreachable members.
    let Ok(Some(DigestResponse { index, digest, leader, last_log_index })) = asked.await else { return };
    // A leader with an old disk can win the same term again. Then none of its entries shows that it lacks some.
    if let Some(leader) = leader
        && last_log_index < applied
    {
        quarantine::leader_lacks(core, leader, applied).await;
    }
    let Some((own, other)) = core.registry.digest_at(index).zip(digest) else { return };
    core.meters.digest_comparisons.add(1);
    let was_equal = core.comparisons.0.lock().insert(peer, own == other).unwrap_or(true);
    match (was_equal, own == other) {
        (true, false) => tracing::warn!(
            peer, index, %own, %other,
            "the digest of this node's state differs from a peer's: keep the data of both, and run `rollcall cluster doctor`"
        ),
        (false, true) => tracing::info!(peer, index, "this node and a peer have the same state again"),
        (true, true) | (false, false) => {}
    }
}
