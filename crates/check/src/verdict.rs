//! Decides when results change the verdict: only after enough equal ones in a row.

use rollcall_registry::Verdict;

/// How many equal results in a row change a verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Thresholds {
    pub passes: u32,
    pub failures: u32,
    /// How many checks in a row that could not run.
    pub obstacles: u32,
}

/// The same result several times in a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Repetition {
    verdict: Verdict,
    times: u32,
}

impl Repetition {
    fn extend(before: Option<Self>, verdict: Verdict) -> Option<Self> {
        let times =
            before.filter(|repetition| repetition.verdict == verdict).map_or(0, |repetition| repetition.times);
        Some(Self { verdict, times: times.saturating_add(1) })
    }
}

/// The latest results of one instance at this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Streak {
    results: Option<Repetition>,
    /// How many results in a row were not healthy.
    failures: u32,
    /// The obstacles since the last result.
    obstacles: Option<Repetition>,
}

impl Streak {
    /// Adds a result or an obstacle. An obstacle proves nothing, so the earlier results still count.
    pub fn add(&mut self, found: Verdict) {
        if found.is_obstacle() {
            self.obstacles = Repetition::extend(self.obstacles, found);
        } else {
            (self.results, self.obstacles) = (Repetition::extend(self.results, found), None);
            self.failures = if found == Verdict::Healthy { 0 } else { self.failures.saturating_add(1) };
        }
    }

    /// How many results in a row equal the last one.
    pub fn in_a_row(&self) -> u32 {
        self.results.map_or(0, |repetition| repetition.times)
    }

    /// Returns the new verdict if these results contradict the current one.
    pub fn verdict(&self, current: Option<Verdict>, needed: Thresholds) -> Option<Verdict> {
        let Repetition { verdict, times } =
            self.obstacles.or(self.results).filter(|repetition| Some(repetition.verdict) != current)?;
        let is_enough = match verdict {
            Verdict::Healthy => times >= needed.passes,
            _ if verdict.is_obstacle() => times >= needed.obstacles,
            // The verdict of a server that answers 429 and 500 in turn must not change with each check.
            _ if matches!(current, Some(Verdict::Degraded | Verdict::Error)) => times >= needed.failures,
            _ => self.failures >= needed.failures,
        };
        is_enough.then_some(verdict)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Verdict::{Degraded, Error, Healthy, NoAddress, NoRoute};

    fn thresholds(passes: u32, failures: u32) -> Thresholds {
        Thresholds { passes, failures, obstacles: failures }
    }

    /// Returns the verdict after each result, starting without one.
    fn verdicts(needed: Thresholds, results: &[Verdict]) -> Vec<Option<Verdict>> {
        let (mut streak, mut current) = (Streak::default(), None);
        results
            .iter()
            .map(|result| {
                streak.add(*result);
                current = streak.verdict(current, needed).or(current);
                current
            })
            .collect()
    }

    #[test]
    fn verdict_changes_after_enough_equal_results() {
        let needed = thresholds(2, 3);
        let results = [Healthy, Healthy, Degraded, Degraded, Healthy, Degraded, Degraded, Degraded, Healthy, Healthy];
        let expected = [
            None,
            Some(Healthy),
            Some(Healthy),
            Some(Healthy),
            Some(Healthy),
            Some(Healthy),
            Some(Healthy),
            Some(Degraded),
            Some(Degraded),
            Some(Healthy),
        ];
        assert_eq!(verdicts(needed, &results), expected);
    }

    #[test]
    fn flapping_instance_keeps_its_verdict() {
        let needed = thresholds(2, 2);
        for (kept, other) in [(Healthy, Degraded), (Degraded, Healthy)] {
            let flapping: Vec<_> = [kept, kept].into_iter().chain([other, kept].repeat(20)).collect();
            assert!(verdicts(needed, &flapping)[1..].iter().all(|verdict| *verdict == Some(kept)));
        }
    }

    #[test]
    fn threshold_of_one_needs_one_result() {
        let needed = thresholds(1, 1);
        assert_eq!(verdicts(needed, &[Healthy, Degraded]), [Some(Healthy), Some(Degraded)]);
    }

    #[test]
    fn occasional_obstacles_keep_the_verdict() {
        let needed = thresholds(2, 2);
        let results = [Healthy, Healthy, NoAddress, Degraded, NoAddress, Degraded];
        let expected = [None, Some(Healthy), Some(Healthy), Some(Healthy), Some(Healthy), Some(Degraded)];
        assert_eq!(verdicts(needed, &results), expected);
        assert_eq!(verdicts(needed, &[Degraded, Degraded, NoRoute, NoAddress, NoAddress])[3..], {
            [Some(Degraded), Some(NoAddress)]
        });
    }

    #[test]
    fn different_failures_count_together_until_one_is_the_verdict() {
        let needed = thresholds(1, 3);
        let results = [Healthy, Error, Degraded, Error, Degraded, Error, Degraded, Degraded, Degraded, Healthy];
        let expected = [Healthy, Healthy, Healthy, Error, Error, Error, Error, Error, Degraded, Healthy].map(Some);
        assert_eq!(verdicts(needed, &results), expected);
    }

    #[test]
    fn new_prober_keeps_the_current_verdict() {
        let needed = thresholds(2, 2);
        let mut streak = Streak::default();
        streak.add(Healthy);
        assert_eq!(streak.verdict(Some(Degraded), needed), None);
        streak.add(Healthy);
        assert_eq!(streak.verdict(Some(Degraded), needed), Some(Healthy));
        assert_eq!(streak.verdict(Some(Healthy), needed), None, "the verdict is already healthy");
    }
}
