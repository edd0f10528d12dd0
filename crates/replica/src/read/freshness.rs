//! The maximum age of local reads, as plain state: callers pass the current time in.
//!
//! A leader reports with its appends what it had applied when a quorum last answered it. Once this node has applied
//! as much, its state is at least as recent as that moment.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use crate::peer::message::{LeaderReport, Stamp};

/// The number of marks kept while this node applies entries late. Beyond it the staleness only gets less precise.
const MARKS_MAX: usize = 64;

/// Two clocks are never read at the same moment. A smaller difference between them is no suspension.
const SUSPENSION_MIN: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub struct FreshnessTracker {
    /// The latest moment at which this node is known to have been current.
    current_at: Option<Instant>,
    /// Moments with the index that makes this node current as of them. Both are ascending.
    marks: VecDeque<(Instant, u64)>,
    /// The total suspended time of the machine at the last update.
    suspended: Option<Duration>,
    /// When this node last found that the machine had been suspended.
    woke_at: Option<Instant>,
}

impl FreshnessTracker {
    /// Notes that `committed` was the commit index of the cluster at `at`.
    pub fn note(&mut self, at: Instant, committed: u64, applied: u64) {
        self.settle(applied);
        if !self.is_awake_since(at) || self.current_at.is_some_and(|current| at <= current) {
            return;
        }
        if committed <= applied {
            self.current_at = Some(at);
            return;
        }
        if let Some(newest) = self.marks.back()
            && (newest.0 >= at || newest.1 > committed)
        {
            return;
        }
        if self.marks.len() == MARKS_MAX {
            self.marks.pop_back();
        }
        self.marks.push_back((at, committed));
    }

    /// Takes over a leader's report.
    pub fn note_report(&mut self, report: &LeaderReport, stamps: &Stamps, applied: u64) {
        if let Some(at) = stamps.quorum_moment(report) {
            self.note(at, report.applied_index, applied);
        }
    }

    /// Takes over the total suspended time of the machine. On Linux no `Instant` counts it, so everything known from
    /// before is that much older.
    pub fn note_suspended(&mut self, suspended: Duration, now: Instant) {
        let before = *self.suspended.get_or_insert(suspended);
        let missed = suspended.saturating_sub(before);
        if missed < SUSPENSION_MIN {
            return;
        }
        self.suspended = Some(suspended);
        self.woke_at = Some(now);
        self.current_at = self.current_at.and_then(|at| at.checked_sub(missed));
        self.marks.clear();
    }

    pub fn is_awake_since(&self, at: Instant) -> bool {
        self.woke_at.is_none_or(|woke_at| at >= woke_at)
    }

    /// The maximum age of the local state. None if this node has not been current since its start.
    pub fn staleness(&mut self, now: Instant, applied: u64) -> Option<Duration> {
        self.settle(applied);
        self.current_at.map(|at| now.saturating_duration_since(at))
    }

    fn settle(&mut self, applied: u64) {
        while let Some((at, committed)) = self.marks.front().copied()
            && committed <= applied
        {
            self.current_at = Some(self.current_at.map_or(at, |current| current.max(at)));
            self.marks.pop_front();
        }
    }
}

/// Creates and reads the stamps that this process sends to its peers.
#[derive(Clone, Copy, Debug)]
pub struct Stamps {
    process: u64,
    start: Instant,
}

impl Stamps {
    pub fn new(process: u64, start: Instant) -> Self {
        Self { process, start }
    }

    pub(crate) fn process(&self) -> u64 {
        self.process
    }

    pub fn at(&self, moment: Instant) -> Stamp {
        let since_start = moment.saturating_duration_since(self.start);
        Stamp { process: self.process, ms: u64::try_from(since_start.as_millis()).unwrap_or(u64::MAX) }
    }

    /// When a quorum last answered the leader, at the earliest. The leader wrote its report after it had received this
    /// node's last answer. The time that it took to arrive is unknown.
    pub(crate) fn quorum_moment(&self, report: &LeaderReport) -> Option<Instant> {
        self.moment(report.echo?)?.checked_sub(Duration::from_millis(report.quorum_age_ms))
    }

    /// The moment of a returned stamp. None if another process created it.
    fn moment(&self, stamp: Stamp) -> Option<Instant> {
        let since_start = Duration::from_millis(stamp.ms);
        (stamp.process == self.process).then(|| self.start.checked_add(since_start)).flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p8_node_is_current_once_it_has_applied_the_reported_index() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut freshness = FreshnessTracker::default();
        assert_eq!(freshness.staleness(at(0), 0), None);
        freshness.note(at(10), 5, 3);
        assert_eq!(freshness.staleness(at(20), 4), None);
        freshness.note(at(30), 9, 4);
        assert_eq!(freshness.staleness(at(40), 5), Some(Duration::from_millis(30)));
        assert_eq!(freshness.staleness(at(50), 9), Some(Duration::from_millis(20)));
        // An older report that arrives late changes nothing.
        freshness.note(at(20), 2, 9);
        assert_eq!(freshness.staleness(at(50), 9), Some(Duration::from_millis(20)));
    }

    #[test]
    fn p8_state_ages_while_the_machine_is_suspended() {
        let (start, hour) = (Instant::now(), Duration::from_secs(3_600));
        let at = |ms| start + Duration::from_millis(ms);
        let mut freshness = FreshnessTracker::default();
        // The machine was suspended before this process started.
        freshness.note_suspended(hour, at(0));
        freshness.note(at(10), 5, 5);
        freshness.note(at(20), 6, 5);
        assert_eq!(freshness.staleness(at(60), 5), Some(Duration::from_millis(50)));
        freshness.note_suspended(2 * hour, at(70));
        assert_eq!(freshness.staleness(at(70), 6), Some(hour + Duration::from_millis(60)));
        // The leader sent this before the suspension, and this node received it afterwards.
        freshness.note(at(65), 6, 6);
        assert_eq!(freshness.staleness(at(80), 6), Some(hour + Duration::from_millis(70)));
        freshness.note(at(90), 6, 6);
        assert_eq!(freshness.staleness(at(100), 6), Some(Duration::from_millis(10)));
    }

    #[test]
    fn p8_marks_are_bounded_while_the_apply_lags() {
        let start = Instant::now();
        let mut freshness = FreshnessTracker::default();
        for n in 0..1_000 {
            freshness.note(start + Duration::from_millis(n), n + 1, 0);
        }
        assert_eq!(freshness.marks.len(), MARKS_MAX);
        assert!(freshness.staleness(start + Duration::from_secs(1), 1_000).is_some());
    }
}
