//! Where the last terms begin and end in the log.

use serde::{Deserialize, Serialize};

use crate::stored::Stored;
use crate::types::LogId;

/// Two for each term. Most clusters need months for so many elections.
const BOUNDS_MAX: usize = 256;

/// The first and the last entry that this node has applied of each term. They outlive the log, so a leader can still
/// show a node that was away for long whether its last entry is the cluster's. Terms that came by a snapshot are missing.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct TermBounds(Vec<Stored<LogId>>);

impl TermBounds {
    pub(super) fn note(&mut self, applied: LogId) {
        if let [.., Stored(first), Stored(last)] = &mut self.0[..]
            && first.leader_id == applied.leader_id
        {
            *last = applied;
            return;
        }
        if self.0.len() >= BOUNDS_MAX {
            self.0.remove(0);
        }
        self.0.push(Stored(applied));
    }

    pub fn entries(&self) -> impl Iterator<Item = LogId> {
        self.0.iter().map(|Stored(entry)| *entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::log_id;

    #[test]
    fn first_and_last_entry_of_the_last_terms_are_kept() {
        let mut bounds = TermBounds::default();
        for (index, term) in (0..).zip([1, 1, 1, 1, 2, 4, 4, 4]) {
            bounds.note(log_id(term, 1, index));
        }
        assert!(bounds.entries().map(|entry| entry.index).eq([0, 3, 4, 5, 7]));
        (8..1_000).for_each(|index| bounds.note(log_id(index, 1, index)));
        assert!(bounds.entries().map(|entry| entry.index).eq(1_000 - BOUNDS_MAX as u64..1_000));
    }
}
