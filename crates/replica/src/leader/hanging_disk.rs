//! A member whose flush does not return can acknowledge nothing, although it could answer from memory.
//!
//! So it refuses to describe itself, and all others count it as a member that does not answer.
//! If it leads, it hands over.
//!
//! After a fast flush, the next one runs on the replica's own thread. If that one hangs, the member is silent like a
//! frozen one, and the others elect a leader by themselves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rollcall_storage::NodeId;
use tokio::time::Instant;

use crate::core::Core;
use crate::leader::transfer;
use crate::membership::{operate, quorum};

/// Slow disks need a second or two. An operator whose disks need more has raised the election timeout.
const FLUSH_TIME_MAX: Duration = Duration::from_secs(3);
const FLUSH_ROUND_TRIPS: u32 = 75;

const INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("its disk hangs: a flush of the log has not returned for {} s", .0.as_secs())]
pub struct HangingDisk(Duration);

fn flush_time_max(core: &Core) -> Duration {
    core.patience().wait(FLUSH_TIME_MAX, FLUSH_ROUND_TRIPS)
}

pub(crate) fn find(core: &Core) -> Option<HangingDisk> {
    let waited = core.log_end.disk_wait();
    (waited >= flush_time_max(core)).then_some(HangingDisk(waited))
}

pub(crate) async fn drive(core: Arc<Core>) {
    let time_max = flush_time_max(&core);
    let watching = async {
        // A follower answers an append only after its flush. One that was late just now would lead no better.
        let mut late_at = BTreeMap::new();
        loop {
            tokio::time::sleep(INTERVAL).await;
            if core.log_end.disk_wait() < INTERVAL || core.leader_time().is_none() {
                continue;
            }
            let mut flushing = operate::voters(&core.metrics());
            flushing.remove(&core.node_id);
            let late = flushing.iter().filter(|id| !core.answered_within(**id, time_max / 2));
            late_at.extend(late.map(|id| (*id, Instant::now())));
            late_at.retain(|_, at: &mut Instant| at.elapsed() < time_max);
            flushing.retain(|id| !late_at.contains_key(id));
            if find(&core).is_some() && quorum::shortage_of_any(&core.metrics(), &flushing).is_none() {
                hand_over(&core, &flushing).await;
            }
        }
    };
    core.stop.run_until_cancelled(watching).await;
}

async fn hand_over(core: &Core, flushing: &BTreeSet<NodeId>) {
    // A voter that has just ended is not late yet.
    let deadline = operate::change_deadline(core);
    if quorum::shortage_of_any(&core.metrics(), &quorum::answering(core, deadline).await).is_some() {
        return;
    }
    let Some(successor) = transfer::best_successor(core, flushing).await else { return };
    tracing::warn!(successor, "this leader hands over, because its disk hangs");
    transfer::transfer_to(core, successor, deadline).await;
    transfer::pause_before_retry(core).await;
}
