//! Gives an election the time that slow disks need.
//!
//! From a candidacy to the new leader's first commit, five flushes follow each other: the candidate's vote, the voter's
//! vote, the result at both, and the first entry. If they take longer than the election timeout, the next candidate
//! discards them, and so on for ever.
//!
//! So a node that has flushed a vote takes part in no pre-vote for a multiple of the time that the flush took. With a
//! fast disk that delays nothing. And a quorum of fast nodes never waits for a slow one, because it does not need its
//! pre-vote.

use std::sync::Arc;
use std::time::Duration;

use rollcall_storage::{LogEnd, StateHandle};

use crate::peer::activity::Activity;

/// After a node's flush, at most so many others come before the next message for it.
const FLUSHES_AWAITED: u32 = 3;

/// The longest wait for a vote or a result, in election timeouts. A disk that has hung once must not delay the next
/// election for as long again.
const TIMEOUTS_AWAITED_MAX: u32 = 10;

#[derive(Debug, thiserror::Error)]
#[error("the last election may still succeed, because the disk is slow")]
pub(crate) struct Undecided;

/// This node's part in the last election. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Election {
    log: LogEnd,
    state: StateHandle,
    pub(crate) wait_max: Duration,
    pub(crate) vote_requests: Arc<Activity>,
}

impl Election {
    pub(crate) fn new(log: LogEnd, state: StateHandle, election_timeout: Duration) -> Self {
        Self { log, state, wait_max: TIMEOUTS_AWAITED_MAX * election_timeout, vote_requests: Arc::default() }
    }

    /// Whether this node may start or support another election.
    pub(crate) fn check_decided(&self) -> Result<(), Undecided> {
        let Some(flush) = self.log.vote_flush() else { return Ok(()) };
        let has_result = self.state.applied().is_some_and(|entry| entry.committed_leader_id().term >= flush.term);
        let is_overdue = flush.ended_at.elapsed() >= self.wait_max.min(FLUSHES_AWAITED * flush.took);
        if has_result || is_overdue { Ok(()) } else { Err(Undecided) }
    }
}
