//! Lets a node leave its load balancers before it is removed.
//!
//! A removed node gets no more entries, so it can finish neither a write nor a linearizable read. It must therefore lose
//! its clients while it is still a member.

use std::time::Duration;

use parking_lot::Mutex;
use rollcall_storage::{Member, NodeId};
use tokio::time::Instant;

use crate::core::Core;
use crate::membership::info_timeout;
use crate::membership::operate::change_deadline;
use crate::peer::PeerRoute;

/// Until when this node expects its removal. Nobody tells it if the removal fails, so the notice ends by itself.
#[derive(Debug, Default)]
pub(crate) struct Leaving(Mutex<Option<Instant>>);

impl Leaving {
    pub(crate) fn is_expected(&self) -> bool {
        self.0.lock().is_some_and(|until| Instant::now() < until)
    }
}

/// Makes this node unready. Returns how long its load balancers need to notice that, in milliseconds.
pub(crate) fn take_notice(core: &Core) -> u64 {
    let drain_ms = core.options.drain_ms;
    *core.leaving.0.lock() = Some(change_deadline(core) + Duration::from_millis(drain_ms));
    drain_ms
}

/// Tells a member of its removal, and waits until its clients have moved. A third of the time stays for the removal.
pub(crate) async fn give_notice(core: &Core, node_id: NodeId, member: &Member, deadline: Instant) {
    let latest = Instant::now() + deadline.saturating_duration_since(Instant::now()) * 2 / 3;
    let drained = async {
        match core.network.call(node_id, &member.peer_address, PeerRoute::Leaving, (), info_timeout(core)).await {
            Ok(drain_ms) => tokio::time::sleep(Duration::from_millis(drain_ms)).await,
            // Versions before 0.6 do not know the request.
            Err(error) => tracing::debug!(%error, node = node_id, "cannot tell a node that it is about to leave"),
        }
    };
    if tokio::time::timeout_at(latest, drained).await.is_err() {
        tracing::info!(node = node_id, "the request's timeout leaves the node less time than its drain_ms");
    }
}
