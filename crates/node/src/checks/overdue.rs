//! The leases that checks renew, and what the leader knows of those whose renewal is overdue. Plain state; time
//! arrives as cluster time.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use rollcall_registry::{ClusterTime, LeaseId, TenantId};

use super::STARTS_PER_TICK_MAX;
use super::schedule::tenant_checks_max;

/// The slowest check ends within this time.
const LEAD_MS_MAX: u64 = 30_000;

/// An instance has at least this long to answer, also beyond its deadline. Later expiries wait meanwhile, so it must
/// stay well below the second of P4.
const ANSWER_MS_MIN: u64 = 500;

/// How long an instance has to answer while other checks wait for room.
const CROWDED_ANSWER_MS: u64 = 1_000;

/// How long before its deadline a lease is overdue. The regular check may be late by a quarter of the spare time.
pub(super) fn lead_ms(ttl_ms: u32, interval_ms: u32) -> u64 {
    (u64::from(ttl_ms.saturating_sub(interval_ms)) * 3 / 4).min(LEAD_MS_MAX)
}

/// A lease at one of its deadlines. What a check finds says nothing about a later deadline.
pub(super) type Due = (ClusterTime, LeaseId);

#[derive(Clone, Copy, Debug)]
pub(super) enum CheckEnd {
    Passed,
    Failed,
    /// The leader lacked the means.
    NotRun,
}

/// `C` is a running check, which ends when it is dropped.
enum Stage<C> {
    Waiting,
    Checking { since: ClusterTime, _check: C },
    Ended(CheckEnd),
}

struct Lease {
    tenant: TenantId,
    lead_ms: u64,
    /// As last read. Renewals may have moved it since.
    deadline: ClusterTime,
}

impl Lease {
    fn overdue_at(&self) -> ClusterTime {
        ClusterTime(self.deadline.0.saturating_sub(self.lead_ms))
    }
}

/// What the leader must do now.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Decision {
    pub(super) passed: Vec<Due>,
    /// These reached their deadline without a check.
    pub(super) unchecked: Vec<Due>,
    /// The first deadline at which a lease must not expire.
    pub(super) held_from: Option<ClusterTime>,
}

/// Each lease is either in `timely` or in `overdue`.
pub(super) struct CheckedLeases<C> {
    leases: HashMap<LeaseId, Lease>,
    /// By the time at which they become overdue.
    timely: BTreeSet<(ClusterTime, LeaseId)>,
    overdue: BTreeMap<Due, Stage<C>>,
    /// In progress at once.
    checks_max: usize,
}

impl<C> CheckedLeases<C> {
    pub(super) fn new(checks_max: usize) -> Self {
        Self { leases: HashMap::new(), timely: BTreeSet::new(), overdue: BTreeMap::new(), checks_max }
    }

    pub(super) fn contains(&self, id: LeaseId) -> bool {
        self.leases.contains_key(&id)
    }

    /// Adds a lease that is not here yet. It is [doubtful](Self::doubtful) until its deadline is set.
    pub(super) fn insert(&mut self, id: LeaseId, tenant: TenantId, lead_ms: u64) {
        self.put(id, Lease { tenant, lead_ms, deadline: ClusterTime(0) });
    }

    fn put(&mut self, id: LeaseId, lease: Lease) {
        self.timely.insert((lease.overdue_at(), id));
        self.leases.insert(id, lease);
    }

    fn take(&mut self, id: LeaseId) -> Option<Lease> {
        let lease = self.leases.remove(&id)?;
        self.timely.remove(&(lease.overdue_at(), id));
        self.overdue.remove(&(lease.deadline, id));
        Some(lease)
    }

    pub(super) fn remove(&mut self, id: LeaseId) {
        self.take(id);
    }

    /// The leases that are overdue unless they were renewed. Their deadlines must be set before a decision.
    pub(super) fn doubtful(&self, now: ClusterTime) -> Vec<LeaseId> {
        let reached = self.timely.iter().take_while(|(at, _)| *at <= now);
        self.overdue.keys().chain(reached).map(|(_, id)| *id).collect()
    }

    pub(super) fn set_deadline(&mut self, id: LeaseId, deadline: ClusterTime) {
        if !self.overdue.contains_key(&(deadline, id))
            && let Some(lease) = self.take(id)
        {
            self.put(id, Lease { deadline, ..lease });
        }
    }

    pub(super) fn record(&mut self, due: Due, end: CheckEnd) {
        if let Some(stage) = self.overdue.get_mut(&due) {
            *stage = Stage::Ended(end);
        }
    }

    /// Ends all checks, and forgets their results.
    pub(super) fn forget_results(&mut self) {
        self.overdue.values_mut().for_each(|stage| *stage = Stage::Waiting);
    }

    /// Starts checks of overdue leases, the nearest deadlines first, and decides about the others.
    pub(super) fn decide(&mut self, now: ClusterTime, start: impl FnMut(Due) -> C) -> Decision {
        while let Some((_, id)) = self.timely.first().copied().filter(|(at, _)| *at <= now) {
            self.timely.pop_first();
            self.overdue.insert((self.leases[&id].deadline, id), Stage::Waiting);
        }
        self.start_checks(now, start);
        let mut decision = Decision::default();
        for (due @ (deadline, _), stage) in &self.overdue {
            match stage {
                Stage::Ended(CheckEnd::Failed) => continue,
                Stage::Checking { since, .. } if since.plus_ms(ANSWER_MS_MIN) <= now => continue,
                Stage::Ended(CheckEnd::Passed) => decision.passed.push(*due),
                Stage::Waiting | Stage::Ended(CheckEnd::NotRun) if *deadline <= now => decision.unchecked.push(*due),
                _ => {}
            }
            decision.held_from.get_or_insert(*deadline);
        }
        decision
    }

    fn start_checks(&mut self, now: ClusterTime, mut start: impl FnMut(Due) -> C) {
        // For each tenant, how many checks run, and the slow ones among them. Only its own checks displace those.
        let mut tenants: HashMap<&TenantId, (usize, Vec<&mut Stage<C>>)> = HashMap::new();
        let (mut waiting, mut running, mut started) = (Vec::new(), 0, 0);
        for (due, stage) in self.overdue.iter_mut().rev() {
            let tenant = &self.leases[&due.1].tenant;
            match *stage {
                Stage::Waiting => waiting.push((*due, tenant, stage)),
                Stage::Checking { since, .. } => {
                    let (own, slow) = tenants.entry(tenant).or_default();
                    (*own, running) = (*own + 1, running + 1);
                    slow.extend((since.plus_ms(CROWDED_ANSWER_MS) <= now).then_some(stage));
                }
                Stage::Ended(_) => {}
            }
        }
        while started < STARTS_PER_TICK_MAX
            && let Some((due, tenant, stage)) = waiting.pop()
        {
            let (own, slow) = tenants.entry(tenant).or_default();
            if *own < tenant_checks_max(self.checks_max) && running < self.checks_max {
                (*own, running) = (*own + 1, running + 1);
            } else if let Some(displaced) = slow.pop() {
                *displaced = Stage::Ended(CheckEnd::Failed);
            } else {
                continue;
            }
            *stage = Stage::Checking { since: now, _check: start(due) };
            started += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TENANT_CHECKS_MAX: usize = 256;
    const DEADLINE: ClusterTime = ClusterTime(30_000);
    const FIRST: Due = (DEADLINE, LeaseId(0));

    fn add(leases: &mut CheckedLeases<()>, tenant: &str, id: u64) {
        leases.insert(LeaseId(id), TenantId::parse(tenant).unwrap(), lead_ms(30_000, 10_000));
        leases.set_deadline(LeaseId(id), DEADLINE);
    }

    fn leases(count: u64) -> CheckedLeases<()> {
        let mut leases = CheckedLeases::new(2 * TENANT_CHECKS_MAX);
        (0..count).for_each(|id| add(&mut leases, "a", id));
        leases
    }

    /// Also returns the checks that began.
    fn decide(leases: &mut CheckedLeases<()>, now: u64) -> (Decision, Vec<Due>) {
        let mut started = Vec::new();
        (leases.decide(ClusterTime(now), |due| started.push(due)), started)
    }

    #[test]
    fn p5_lease_that_passed_is_held_until_it_is_renewed() {
        let mut leases = leases(1);
        assert_eq!(decide(&mut leases, 14_999), Default::default());
        assert_eq!(decide(&mut leases, 15_000).1, [FIRST]);
        leases.record(FIRST, CheckEnd::Passed);
        let held = Decision { passed: vec![FIRST], unchecked: vec![], held_from: Some(DEADLINE) };
        assert_eq!(decide(&mut leases, 40_000), (held, vec![]));
        leases.set_deadline(FIRST.1, ClusterTime(70_000));
        assert_eq!(decide(&mut leases, 40_100), Default::default());
    }

    #[test]
    fn p5_failure_counts_for_one_deadline_and_one_leadership() {
        let mut leases = leases(1);
        decide(&mut leases, 15_000);
        leases.record(FIRST, CheckEnd::Failed);
        leases.set_deadline(FIRST.1, DEADLINE);
        assert_eq!(decide(&mut leases, 15_100), Default::default());
        leases.forget_results();
        assert_eq!(decide(&mut leases, 15_200).1, [FIRST]);
        leases.set_deadline(FIRST.1, ClusterTime(50_000));
        leases.record(FIRST, CheckEnd::Failed);
        assert_eq!(decide(&mut leases, 50_000).0.held_from, Some(ClusterTime(50_000)));
    }

    #[test]
    fn p5_check_that_the_leader_could_not_run_is_no_failure() {
        let mut leases = leases(1);
        decide(&mut leases, 15_000);
        leases.record(FIRST, CheckEnd::NotRun);
        assert_eq!(decide(&mut leases, 30_000).0.unchecked, [FIRST]);
    }

    #[test]
    fn p4_late_check_that_hangs_holds_expiry_briefly() {
        let mut leases = leases(1);
        assert_eq!(decide(&mut leases, 30_000).0, Decision { held_from: Some(DEADLINE), ..Decision::default() });
        assert_eq!(decide(&mut leases, 30_000 + ANSWER_MS_MIN), Default::default());
    }

    #[test]
    fn p4_thousands_of_hanging_instances_are_checked_by_their_deadline() {
        let mut leases = leases(3_000);
        add(&mut leases, "b", 3_000);
        let started: Vec<_> = (150..300).flat_map(|tick| decide(&mut leases, tick * 100).1).collect();
        assert_eq!((started.len(), started[TENANT_CHECKS_MAX].1), (3_001, LeaseId(3_000)));
        assert_eq!(decide(&mut leases, 30_000), Default::default());
    }

    #[test]
    fn p5_lease_without_room_for_its_check_is_not_silent() {
        let (decision, started) = decide(&mut leases(1_000), 30_000);
        assert_eq!((started.len(), decision.unchecked.len()), (STARTS_PER_TICK_MAX, 1_000 - STARTS_PER_TICK_MAX));
    }
}
