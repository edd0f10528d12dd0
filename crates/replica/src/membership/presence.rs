//! Members make their cluster known to the nodes in their `join`, so that these found no second one.
//!
//! Founders ask only each other, and a cluster can outlive all their disks: it grew from one node, moved to other
//! machines, or was recovered on a later one. This helps only while a member runs and reaches them, so it is no promise.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rollcall_storage::ClusterId;
use serde::{Deserialize, Serialize};

use crate::core::Core;
use crate::peer::{PeerRoute, SentFlag, network};

const CALL_PAUSE: Duration = Duration::from_millis(500);

/// Connecting takes most of it.
const CALL_TIMEOUT: Duration = Duration::from_millis(1_500);
const CALL_ROUND_TRIPS: u32 = 6;

/// How long a founder listens before it proposes a cluster. Covers a call that times out, and the next one.
pub(crate) const LISTEN_TIME: Duration = Duration::from_secs(3);
pub(crate) const LISTEN_ROUND_TRIPS: u32 = 2 * CALL_ROUND_TRIPS;

/// Other nodes read this, so the order of fields is fixed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Presence {
    pub cluster: ClusterId,
    /// Where an operator reaches the caller.
    pub api_address: String,
}

pub(crate) async fn drive(core: Arc<Core>) {
    let peers = core.options.start.peers().iter().filter(|peer| **peer != core.options.peer_address);
    core.stop.run_until_cancelled(join_all(peers.map(|peer| keep_calling(&core, peer)))).await;
}

async fn keep_calling(core: &Core, peer: &str) {
    let presence = Presence { cluster: core.cluster, api_address: core.options.api_address.clone() };
    let (transport, timeout) = (core.network.transport(), core.patience().wait(CALL_TIMEOUT, CALL_ROUND_TRIPS));
    loop {
        if !leader_calls(core, peer) {
            // Errors are usual: the machine is gone, or its version does not know the route.
            let _: Result<(), _> =
                network::call(transport, peer, PeerRoute::Presence, &presence, timeout, SentFlag::default()).await;
        }
        tokio::time::sleep(CALL_PAUSE).await;
    }
}

fn leader_calls(core: &Core, peer: &str) -> bool {
    core.staleness().is_some_and(|staleness| staleness < CALL_PAUSE)
        && core.metrics().membership_config.membership().nodes().any(|(_, member)| member.peer_address == peer)
}

/// A member has got such a call.
pub(crate) fn note(core: &Core, presence: Presence) {
    if presence.cluster != core.cluster
        && core.other_cluster.note_presence(presence)
        && let Some(warning) = core.other_cluster.warning(core.cluster)
    {
        tracing::warn!("{warning}");
    }
}
