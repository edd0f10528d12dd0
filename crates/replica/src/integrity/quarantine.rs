//! Stops a member for good once its leader proves that a disk has lost data: its own, or another one.
//!
//! openraft assumes that this never happens. It takes every entry up to its commit index for a match, so it would go
//! on with two states.

use std::cmp::Ordering;
use std::sync::Arc;

use rollcall_storage::{LogId, Quarantine, Quarantined, Vote};
use tokio::sync::oneshot;

use crate::core::Core;
use crate::failure::Failure;
use crate::peer::message::Acknowledgement;

/// Whether one log can have both entries. Its terms never fall.
fn fit(one: LogId, other: LogId) -> bool {
    match one.index.cmp(&other.index) {
        Ordering::Less => one.leader_id <= other.leader_id,
        Ordering::Equal => one == other,
        Ordering::Greater => one.leader_id >= other.leader_id,
    }
}

/// Checks entries of the leader's log against the last one that this node has applied. That one is enough: to get past
/// it, the leader must send its own entry at that index, or begin its term before it.
pub(crate) async fn check_entries(core: &Core, leader: Vote, entries: impl IntoIterator<Item = LogId>) {
    let Some(applied) = core.registry.applied() else { return };
    if !entries.into_iter().all(|entry| fit(entry, applied)) {
        leader_lacks(core, leader, applied.index).await;
    }
}

/// Stops this node, unless the leader was deposed. Only then may it lack a committed entry.
pub(crate) async fn leader_lacks(core: &Core, leader: Vote, committed: u64) {
    if Position::read(core).await.is_some_and(|own| leader.committed && leader >= own.vote) {
        begin(core, Quarantine::Contradicted { leader: leader.leader_id.node_id, committed });
    }
}

/// Stops this node if its log is shorter than it once acknowledged to a leader. Only a later leader may have removed
/// the entries.
pub(crate) async fn check_acknowledged(core: &Core, Acknowledgement { vote, acknowledged }: Acknowledgement) {
    if let Some(Position { vote: own, last_log_index: last, .. }) = Position::read(core).await
        && own.leader_id <= vote.leader_id
        && last < acknowledged
    {
        begin(core, Quarantine::Lost { acknowledged, last });
    }
}

/// Where openraft is at this moment. Its metrics may lag behind.
pub(crate) struct Position {
    pub vote: Vote,
    pub leads: bool,
    pub last_log_index: u64,
}

impl Position {
    /// None if openraft has stopped.
    pub(crate) async fn read(core: &Core) -> Option<Self> {
        let (answer, answered) = oneshot::channel();
        let asked = core.raft.external_request(|state| {
            let last_log_index = state.log_ids.last().map_or(0, |last| last.index);
            // The caller may have given up, which `with_raft_state` would log as an error.
            let _ =
                answer.send(Self { vote: *state.vote_ref(), leads: state.server_state.is_leader(), last_log_index });
        });
        asked.await.ok()?;
        answered.await.ok()
    }
}

/// Blocks until the directory is marked, so that nothing can cancel that.
fn begin(core: &Core, why: Quarantine) {
    let Some(dir) = core.dir.upgrade().filter(|_| !core.quarantine.initialized()) else { return };
    let quarantined = Quarantined { path: dir.path().to_owned(), node_id: core.node_id, why };
    let failure = match dir.quarantine(why) {
        Ok(()) => Failure::Quarantined(quarantined),
        Err(error) => Failure::QuarantineUnmarked { error: crate::with_sources(&error), source: quarantined },
    };
    // Only the first reason counts.
    let _ = core.quarantine.set(failure);
}

/// Stops openraft at once. The process needs seconds to end, and could stand for election meanwhile.
pub(crate) async fn drive(core: Arc<Core>) {
    if core.stop.run_until_cancelled(core.quarantine.wait()).await.is_some() {
        // The member has failed already.
        let _ = core.raft.shutdown().await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt;
    use rollcall_storage::{DataDir, DataDirError, log_id};
    use tokio::time::Instant;

    use super::*;
    use crate::peer::handler::tests::member;
    use crate::{BarrierError, Consistency, PeerRefusal, PeerRoute};

    #[test]
    fn p2_entries_fit_if_terms_do_not_fall() {
        for (term, fits) in [(4, [true, false, false]), (5, [true, true, true]), (6, [false, false, true])] {
            assert_eq!([9, 10, 11].map(|index| fit(log_id(term, 1, index), log_id(5, 1, 10))), fits, "term {term}");
        }
        assert!(!fit(log_id(5, 2, 10), log_id(5, 1, 10)));
    }

    #[tokio::test]
    async fn p2_only_a_current_leader_stops_a_member_which_then_neither_votes_nor_answers() {
        let dir = tempfile::tempdir().unwrap();
        let member = member(&dir).await;
        let deadline = Instant::now() + Duration::from_secs(60);
        let linearizable = Consistency { linearizable: true, ..Consistency::default() };
        member.barrier(linearizable, deadline).await.unwrap();
        for (term, stops) in [(0, false), (9, true)] {
            check_entries(&member.core, Vote::new_committed(term, 2), [log_id(term, 2, 1)]).await;
            assert_eq!(member.failed().now_or_never().is_some(), stops, "term {term}");
        }
        for wanted in [Consistency::default(), linearizable] {
            assert_eq!(member.barrier(wanted, deadline).await, Err(BarrierError::NotReady));
        }
        let vote = member.handle_peer(PeerRoute::Vote, bytes::Bytes::new()).await;
        assert!(matches!(vote, Err(PeerRefusal::Unavailable(_))), "{vote:?}");
        member.shutdown().await;
        let locked = DataDir::lock_for_successor(&dir.path().join("node"), true, true);
        assert!(matches!(locked, Err(DataDirError::Quarantined(_))), "{locked:?}");
    }
}
