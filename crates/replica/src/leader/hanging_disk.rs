//! A member whose flush does not return can acknowledge nothing, although it could answer from memory.
//!
//! So it refuses to describe itself, and all others, also those of earlier releases, count it as a member that does
//! not answer. If it leads, it hands over.
//!
//! After a fast flush, the next one runs on the replica's own thread. If that one hangs, the member is silent like a
//! frozen one, and the others elect a leader by themselves.

use std::sync::Arc;
use std::time::Duration;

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

pub(crate) fn find(core: &Core) -> Option<HangingDisk> {
    let waited = core.log_end.disk_wait();
    (waited >= core.patience().wait(FLUSH_TIME_MAX, FLUSH_ROUND_TRIPS)).then_some(HangingDisk(waited))
}

pub(crate) async fn drive(core: Arc<Core>) {
    let watching = async {
        loop {
            tokio::time::sleep(INTERVAL).await;
            if find(&core).is_some() && core.is_confirmed_leader() {
                hand_over(&core).await;
            }
        }
    };
    core.stop.run_until_cancelled(watching).await;
}

/// Does nothing unless the other voters can commit without this one.
async fn hand_over(core: &Core) {
    let metrics = core.metrics();
    // A follower answers an append only after its flush.
    let mut flushing = operate::voters(&metrics);
    flushing.retain(|id| *id != core.node_id && core.answered_within(*id, core.quorum_lease()));
    if quorum::shortage_of_any(&metrics, &flushing).is_some() {
        return;
    }
    let Some(successor) = transfer::best_successor(core, &flushing).await else { return };
    tracing::warn!(successor, "this leader hands over, because its disk hangs");
    transfer::transfer_to(core, successor, operate::change_deadline(core)).await;
    transfer::pause_before_retry(core).await;
}
