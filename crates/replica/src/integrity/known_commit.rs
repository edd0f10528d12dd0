//! Keeps a node from electing a leader that it knows to lack a committed entry (P1).
//!
//! With sound disks, such a candidate finds no quorum anyway. With an old one it can. It would then also pass on a commit
//! that its log does not have, and its followers would skip entries.

use std::sync::Arc;

use parking_lot::Mutex;
use rollcall_storage::LogId;

/// The last entry that a leader has reported as committed since this node's start. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct KnownCommit(Arc<Mutex<Option<LogId>>>);

#[derive(Debug, thiserror::Error)]
#[error("the candidate lacks entry {0}, which a leader has committed")]
pub(crate) struct LacksCommit(pub u64);

impl KnownCommit {
    pub(crate) fn note(&self, committed: Option<LogId>) {
        let mut known = self.0.lock();
        *known = committed.max(*known);
    }

    pub(crate) fn check_candidate(&self, last_log_id: Option<LogId>) -> Result<(), LacksCommit> {
        match *self.0.lock() {
            Some(known) if last_log_id < Some(known) => Err(LacksCommit(known.index)),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use rollcall_storage::log_id;

    use super::*;

    #[test]
    fn p1_candidate_must_reach_the_highest_known_commit() {
        let known = KnownCommit::default();
        assert!(known.check_candidate(None).is_ok());
        // A new leader may know less than the last one.
        [Some(log_id(2, 1, 9)), None].into_iter().for_each(|committed| known.note(committed));
        for (term, index, may_lead) in [(1, 20, false), (2, 8, false), (2, 9, true), (3, 10, true)] {
            assert_eq!(known.check_candidate(Some(log_id(term, 1, index))).is_ok(), may_lead, "{term}, {index}");
        }
    }
}
