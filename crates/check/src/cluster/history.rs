//! The last results of one check, which only its node keeps.

use std::collections::VecDeque;

use rollcall_registry::{Verdict, WallTime};

use crate::finding::{Finding, Found};
use crate::verdict::Streak;

/// How many results a node keeps of each check.
const RESULTS_MAX: usize = 50;

/// How many it keeps of all checks, with about 50 bytes each.
const ALL_RESULTS_MAX: usize = 1_000_000;

#[derive(Clone, Copy, Debug)]
pub struct PastResult {
    pub at: WallTime,
    /// How many results in a row were the same by then.
    pub in_a_row: u32,
    pub finding: Finding,
}

#[derive(Debug, Default)]
pub struct History {
    pub(super) streak: Streak,
    /// Of the checks that could run, newest first.
    pub results: VecDeque<PastResult>,
    /// Since when checks cannot run, and why.
    pub obstacle: Option<(WallTime, Verdict)>,
}

impl History {
    /// Lets a result count towards the verdict.
    pub(super) fn count(&mut self, found: Found) {
        self.streak.add(found.map_or_else(|obstacle| obstacle.verdict(), |finding| finding.result));
    }

    /// `checks` is how many the node has. Returns whether the last two results have the same fault.
    pub(super) fn add(&mut self, found: Found, at: WallTime, checks: usize) -> bool {
        let fault = found.ok().and_then(|finding| finding.fault());
        let repeats_fault = fault.is_some() && fault == self.results.front().and_then(|last| last.finding.fault());
        match found {
            Ok(finding) => {
                let kept = (ALL_RESULTS_MAX / checks.max(1)).clamp(1, RESULTS_MAX);
                self.results.truncate(kept - 1);
                // Gives memory back if there are many more checks than before.
                self.results.shrink_to(2 * kept);
                self.results.push_front(PastResult { at, in_a_row: self.streak.in_a_row(), finding });
                self.obstacle = None;
            }
            Err(obstacle) => {
                let verdict = obstacle.verdict();
                self.obstacle = self.obstacle.filter(|(_, known)| *known == verdict).or(Some((at, verdict)));
            }
        }
        repeats_fault
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finding::{Fault, PartKind};

    #[test]
    fn last_results_are_kept_and_newest_first() {
        let mut history = History::default();
        for n in 1..=57 {
            let outcome = if n % 10 == 0 { Err(Fault::NotListening) } else { Ok(()) };
            let found = Ok(Finding::new(&[(PartKind::Endpoint, outcome)], None));
            history.count(found);
            history.add(found, WallTime(n), 1);
        }
        assert_eq!((history.results.len(), history.results[0].at), (RESULTS_MAX, WallTime(57)));
        let in_a_row: Vec<_> = history.results.iter().take(9).map(|result| result.in_a_row).collect();
        assert_eq!(in_a_row, [7, 6, 5, 4, 3, 2, 1, 1, 9]);
        assert!(size_of::<PastResult>() <= 56, "{}", size_of::<PastResult>());
    }
}
