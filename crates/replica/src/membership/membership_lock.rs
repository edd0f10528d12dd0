//! Lets one change of the membership run at a time, and makes each see the result of the last.
//!
//! This crate reads the membership from openraft's metrics. openraft publishes them after it has answered a request,
//! and on a busy machine much later. Until then they show a finished change as unfinished, or not at all.

use openraft::RaftState;
use openraft::async_runtime::WatchReceiver;
use openraft::error::Fatal;
use rollcall_storage::TypeConfig;
use tokio::sync::MutexGuard;

use crate::core::{Core, Raft};

/// Waits until no other change runs, and until the metrics show the current membership. None if this node does not
/// lead then.
pub(crate) async fn as_leader(core: &Core) -> Option<MutexGuard<'_, ()>> {
    let lock = core.membership.lock().await;
    // This comes first: a new leader commits the last leader's change with its own first entry.
    core.leader_time()?;
    wait_for_metrics(&core.raft).await.ok()?;
    Some(lock)
}

/// Waits until openraft's metrics show the latest and the committed membership as openraft has them.
pub(crate) async fn wait_for_metrics(raft: &Raft) -> Result<(), Fatal<TypeConfig>> {
    let log_ids = |state: &RaftState<TypeConfig>| {
        [*state.membership_state.effective().log_id(), *state.membership_state.committed().log_id()]
    };
    let mut metrics = raft.metrics();
    // Each round asks again, because the membership may change or be rolled back meanwhile.
    loop {
        let current = raft.with_raft_state(log_ids).await?;
        let published = {
            let metrics = metrics.borrow_and_update();
            [*metrics.membership_config.log_id(), *metrics.committed_membership_config.log_id()]
        };
        if published == current {
            return Ok(());
        }
        metrics.changed().await.map_err(|_| Fatal::Stopped)?;
    }
}
