//! Notices that a cluster calls this node as its member, although the node does not belong to it.

use std::time::Duration;

use parking_lot::Mutex;
use rollcall_storage::{ClusterId, NodeId};
use tokio::time::Instant;

/// Leaders and candidates call each member several times within this time.
const REMEMBERED_FOR: Duration = Duration::from_secs(10);

/// The last such call.
#[derive(Debug, Default)]
pub(crate) struct OtherCluster(Mutex<Option<(Instant, ClusterId, NodeId)>>);

impl OtherCluster {
    /// Returns whether the calls have just begun.
    pub(crate) fn note_call(&self, cluster: ClusterId, target: NodeId) -> bool {
        let last = self.0.lock().replace((Instant::now(), cluster, target));
        last.is_none_or(|(at, ..)| at.elapsed() >= REMEMBERED_FOR)
    }

    /// Describes the calls, if they go on.
    pub(crate) fn calls(&self) -> Option<String> {
        let (_, cluster, target) = self.0.lock().filter(|(at, ..)| at.elapsed() < REMEMBERED_FOR)?;
        Some(format!("cluster {cluster} calls this node as its node {target}"))
    }

    /// The warning for a member of the cluster `own`.
    pub(crate) fn warning(&self, own: ClusterId) -> Option<String> {
        Some(format!(
            "{}, but this node belongs to another cluster, {own}: if it lost its disk and founded a second cluster, \
             start it on an empty directory without `bootstrap`, and use `rollcall cluster replace`; otherwise remove \
             it from the cluster that calls",
            self.calls()?
        ))
    }
}
