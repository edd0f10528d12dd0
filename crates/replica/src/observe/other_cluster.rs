//! Notices that a cluster calls this node, although the node does not belong to it.

use std::time::Duration;

use parking_lot::Mutex;
use rollcall_storage::{ClusterId, NodeId};
use tokio::time::Instant;

use crate::membership::presence::Presence;

/// Leaders and candidates call each member several times within this time.
const REMEMBERED_FOR: Duration = Duration::from_secs(10);

/// The last such calls.
#[derive(Debug, Default)]
pub(crate) struct OtherCluster {
    as_member: Mutex<Option<(Instant, ClusterId, NodeId)>>,
    presence: Mutex<Option<(Instant, Presence)>>,
}

impl OtherCluster {
    /// Returns whether the calls have just begun.
    pub(crate) fn note_call(&self, cluster: ClusterId, target: NodeId) -> bool {
        let last = self.as_member.lock().replace((Instant::now(), cluster, target));
        last.is_none_or(|(at, ..)| at.elapsed() >= REMEMBERED_FOR)
    }

    /// Returns whether the calls have just begun.
    pub(crate) fn note_presence(&self, presence: Presence) -> bool {
        let mut last = self.presence.lock();
        let silence = last.as_ref().map_or(Duration::MAX, |(at, _)| at.elapsed());
        // One caller is kept while it calls, because each new description is logged.
        let is_same = last.as_ref().is_some_and(|(_, known)| known.api_address == presence.api_address);
        if is_same || silence >= REMEMBERED_FOR / 2 {
            *last = Some((Instant::now(), presence));
        }
        silence >= REMEMBERED_FOR
    }

    /// Describes the last calls, however old: a cluster that has stopped may still have its data.
    pub(crate) fn has_called(&self) -> Option<String> {
        self.calls_within(REMEMBERED_FOR).or_else(|| self.calls_within(Duration::MAX))
    }

    fn calls_within(&self, time: Duration) -> Option<String> {
        if let Some((_, cluster, target)) = self.as_member.lock().filter(|(at, ..)| at.elapsed() < time) {
            return Some(format!("cluster {cluster} calls this node as its node {target}"));
        }
        let (_, Presence { cluster, api_address }) =
            self.presence.lock().clone().filter(|(at, _)| at.elapsed() < time)?;
        Some(format!("a member of cluster {cluster}, at {}, has this node in `join`", api_address.escape_debug()))
    }

    /// The warning for a member of the cluster `own`, while the calls go on.
    pub(crate) fn warning(&self, own: ClusterId) -> Option<String> {
        Some(format!(
            "{}, but this node belongs to another cluster, {own}: `rollcall discover` at both shows which has your \
             registry; stop the nodes of the other one, move their data aside, and let them join without `bootstrap`; \
             if you want both, take this node out of the caller's members and `join`",
            self.calls_within(REMEMBERED_FOR)?
        ))
    }
}
