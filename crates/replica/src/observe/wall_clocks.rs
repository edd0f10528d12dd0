//! Measures the difference between the members' wall clocks. No decision depends on them, but differences confuse
//! people who compare logs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rollcall_storage::NodeId;
use tokio::time::{Instant, MissedTickBehavior};

use crate::core::{Core, wall_time};
use crate::membership::info_timeout;
use crate::peer::PeerRoute;
use crate::peer::message::InfoResponse;

/// How often a node asks the others. Clocks drift slowly.
const INTERVAL: Duration = Duration::from_secs(10);

/// A larger offset causes a warning.
pub(crate) const OFFSET_MS_MAX: i64 = 1_000;

/// The offset of each peer's wall clock from this node's.
#[derive(Debug, Default)]
pub(crate) struct WallClocks(Mutex<BTreeMap<NodeId, i64>>);

impl WallClocks {
    /// The largest offset in ms. It is positive if the peer's clock is ahead.
    pub(crate) fn farthest(&self) -> Option<i64> {
        self.0.lock().values().copied().max_by_key(|offset| offset.abs())
    }

    /// Stores a measurement. Returns true if the offset has become too large since the last one.
    fn note(&self, peer: NodeId, offset_ms: i64) -> bool {
        let before = self.0.lock().insert(peer, offset_ms);
        offset_ms.abs() > OFFSET_MS_MAX && before.is_none_or(|before| before.abs() <= OFFSET_MS_MAX)
    }

    fn retain(&self, peers: &[(NodeId, String)]) {
        self.0.lock().retain(|known, _| peers.iter().any(|(peer, _)| peer == known));
    }
}

/// The certain part of a clock's offset: the peer read its clock at some moment between `asked_ms` and `answered_ms`.
fn offset_ms(peer_ms: u64, asked_ms: u64, answered_ms: u64) -> i64 {
    let behind = peer_ms.saturating_sub(answered_ms);
    let ahead = asked_ms.saturating_sub(peer_ms);
    i64::try_from(behind).unwrap_or(i64::MAX) - i64::try_from(ahead).unwrap_or(i64::MAX)
}

pub(crate) async fn drive(core: Arc<Core>) {
    let mut ticks = tokio::time::interval_at(Instant::now() + Duration::from_secs(1), INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = core.stop.cancelled() => return,
            _ = ticks.tick() => {}
        }
        tokio::select! {
            () = core.stop.cancelled() => return,
            () = compare(&core) => {}
        }
    }
}

async fn compare(core: &Core) {
    let membership = core.metrics().membership_config;
    let others = membership.membership().nodes().filter(|(id, _)| **id != core.node_id);
    let peers: Vec<_> = others.map(|(id, member)| (*id, member.peer_address.clone())).collect();
    core.wall_clocks.retain(&peers);
    for (peer, address) in peers {
        let asked = wall_time();
        let info = core.network.call(peer, &address, PeerRoute::Info, (), info_timeout(core)).await;
        // `peer_warnings` reports unreachable members.
        let Ok(InfoResponse { wall: answer, .. }) = info else { continue };
        let offset_ms = offset_ms(answer.0, asked.0, wall_time().0);
        if core.wall_clocks.note(peer, offset_ms) {
            tracing::warn!(
                peer,
                offset_ms,
                "a peer's wall clock differs much from this node's: check the time synchronization of both"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_offset_ignores_network_delay() {
        assert_eq!(offset_ms(1_000, 990, 1_010), 0);
        assert_eq!(offset_ms(1_011, 990, 1_010), 1);
        assert_eq!(offset_ms(5_000, 990, 1_000), 4_000);
        assert_eq!(offset_ms(980, 990, 1_010), -10);
    }

    #[test]
    fn clock_offset_is_reported_once() {
        let clocks = WallClocks::default();
        assert_eq!(clocks.farthest(), None);
        let reported: Vec<bool> =
            [0, 1_001, 2_000, 10, -1_500].into_iter().map(|offset| clocks.note(2, offset)).collect();
        assert_eq!(reported, [false, true, false, false, true]);
        clocks.note(3, 700);
        assert_eq!(clocks.farthest(), Some(-1_500));
        clocks.retain(&[(3, String::new())]);
        assert_eq!(clocks.farthest(), Some(700));
    }
}
