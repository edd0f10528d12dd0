//! Decides which measurements are repeated because the host disturbed them, and which attempt counts: the first
//! undisturbed one, or else the last.
//!
//! A step depends on what the steps before it have left in the cluster. So each attempt runs the scenario from its
//! beginning, on a new cluster. A step that ends without a report stays failed, so that no attempt hides it.

use std::collections::BTreeSet;

use crate::store::{Record, Store, StoreError};

/// The attempts at one repetition of a scenario, at one target.
pub(crate) struct Attempts<'a> {
    store: &'a Store,
    count_max: u32,
    /// From 1.
    number: u32,
    /// The steps whose result no later report replaces.
    settled: BTreeSet<String>,
    failed: BTreeSet<String>,
    /// The disturbed records of this attempt.
    disturbed: Vec<Record>,
}

impl<'a> Attempts<'a> {
    pub(crate) fn new(store: &'a Store, count_max: u32) -> Self {
        Self { store, count_max, number: 1, settled: BTreeSet::new(), failed: BTreeSet::new(), disturbed: Vec::new() }
    }

    /// Whether this attempt's report of the step would count.
    pub(crate) fn needs(&self, step: &str) -> bool {
        !self.settled.contains(step)
    }

    /// Stores the parts of a step, unless an earlier attempt has settled it.
    pub(crate) fn keep(&mut self, mut parts: Vec<Record>) -> Result<(), StoreError> {
        parts.retain(|part| self.needs(&part.step));
        for part in parts {
            let record = Record { attempt: Some(self.number), ..part };
            self.store.save(&record)?;
            if record.host.has_disturbed() {
                self.disturbed.push(record);
            } else {
                self.settled.insert(record.step);
            }
        }
        Ok(())
    }

    /// Stores a failure, also in place of the report of an earlier attempt.
    pub(crate) fn fail(&mut self, failure: Record) -> Result<(), StoreError> {
        let record = Record { attempt: Some(self.number), ..failure };
        self.store.save(&record)?;
        self.disturbed.retain(|disturbed| disturbed.step != record.step);
        self.settled.insert(record.step.clone());
        self.failed.insert(record.step);
        Ok(())
    }

    /// Begins another attempt if this one was disturbed and is not the last. Returns whether it did.
    pub(crate) fn repeat(&mut self) -> Result<bool, StoreError> {
        if self.disturbed.is_empty() || self.number == self.count_max {
            return Ok(false);
        }
        for record in self.disturbed.drain(..) {
            self.store.set_aside(&record, self.number)?;
        }
        self.number += 1;
        Ok(true)
    }

    pub(crate) fn failed_steps(&self) -> usize {
        self.failed.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disturbance::Host;
    use crate::golden::{good, record, report};
    use crate::store::{Outcome, Target};

    fn measured(step: &str, stolen_percent: u64) -> Vec<Record> {
        let host = Host { stolen_percent_of_all: Some(stolen_percent), ..Host::default() };
        let part = |part| Record { part, host, ..record(step, Target::Etcd, 1, good(report(1.0, 1.0, 1))) };
        vec![part(1), part(2)]
    }

    /// Each step with its attempt and its steal time.
    fn stored(store: &Store) -> Vec<String> {
        let shown = |it: &Record| Some(format!("{} {} {}", it.step, it.attempt?, it.host.stolen_percent_of_all?));
        store.records().unwrap().iter().filter(|record| record.part == 2).filter_map(shown).collect()
    }

    #[test]
    fn first_undisturbed_attempt_counts_or_else_the_last() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path()).unwrap();
        let mut attempts = Attempts::new(&store, 3);
        for (percents, is_repeated) in [([1, 40, 20], true), ([50, 2, 30], true), ([0, 0, 60], false)] {
            for (step, percent) in ["a", "b", "c"].into_iter().zip(percents) {
                attempts.keep(measured(step, percent)).unwrap();
            }
            assert_eq!(attempts.repeat().unwrap(), is_repeated);
        }
        assert_eq!(stored(&store), ["a 1 1", "b 2 2", "c 3 60"]);
        let first = Store::open(&directory.path().join("disturbed-1")).unwrap();
        assert_eq!(stored(&first), ["b 1 40", "c 1 20"]);
    }

    #[test]
    fn failure_is_neither_repeated_nor_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path()).unwrap();
        let failure = Outcome::Failure("a node has panicked".to_owned());
        let mut attempts = Attempts::new(&store, 3);
        attempts.keep(measured("a", 40)).unwrap();
        attempts.fail(record("a", Target::Etcd, 1, failure.clone())).unwrap();
        assert!(!attempts.repeat().unwrap());
        attempts.keep(measured("a", 0)).unwrap();
        assert_eq!((&store.records().unwrap()[0].outcome, attempts.failed_steps()), (&failure, 1));
    }
}
