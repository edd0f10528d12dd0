//! The schedule of a node's checks: when each is due, and its last result. Plain state; time arrives as a number of
//! ticks.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use rollcall_api::CheckResult;
use rollcall_registry::{LeaseId, Subject, TenantId, Verdict, WallTime};
use slab::Slab;
use smallvec::SmallVec;

use super::share;
use crate::api_types::to_api_verdict;
use crate::time::rfc3339;
use rollcall_check::finding::{Finding, Obstacle, round_score};
use rollcall_check::plan::Plan;
use rollcall_check::verdict::Streak;

/// The precision of the schedule.
pub(super) const TICK_MS: u64 = 100;

/// At the shortest interval, this is far more than a node can check.
pub(super) const TARGETS_MAX: usize = 100_000;

/// How many results the node keeps of each target.
const RESULTS_MAX: usize = 50;

/// How many results it keeps of all targets, with about 50 bytes each. If there are more than 20,000 targets, each has
/// fewer results.
const ALL_RESULTS_MAX: usize = 1_000_000;

/// If all targets of one tenant hang, the node still checks those of others in time.
pub(super) const fn tenant_checks_max(checks_max: usize) -> usize {
    checks_max / 2
}

pub(super) type Key = Arc<(TenantId, Subject)>;

type Slot = usize;

/// What asks for a check. Results count only as long as this stays the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// A registration's `health_check`, its metadata, or its tenant's setting.
    Registration(LeaseId),
    Named {
        id: Box<str>,
        version: u64,
    },
}

/// A check that the schedule should have.
pub(super) struct Wanted {
    pub(super) origin: Origin,
    pub(super) plan: Plan,
    /// Whether an instance gets no traffic until the first result.
    pub(super) is_urgent: bool,
}

/// What the results of a check say after the last one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Recorded {
    pub(super) streak: Streak,
    /// Whether the last two results have the same fault.
    pub(super) repeats_fault: bool,
}

#[derive(Debug)]
pub(super) struct Schedule {
    /// No list is empty.
    by_key: HashMap<Key, SmallVec<[Slot; 2]>>,
    targets: Slab<Target>,
    /// The targets that wait for their time, by due tick. Excludes those in progress, and those that wait for others
    /// of their tenant.
    due: BTreeSet<(u64, Slot)>,
    /// Contains the tenants with checks in progress.
    tenant_jobs: HashMap<TenantId, TenantJobs>,
    /// Each target gets a new generation, because slots are used again.
    last_generation: u64,
    /// The number of the current scan of the registry.
    scan: u64,
    targets_max: usize,
    /// In progress at once.
    checks_max: usize,
    /// Whether a target was refused since the last scan began.
    has_refused: bool,
}

/// A tenant's checks in progress, and those that must wait for them.
#[derive(Debug, Default)]
struct TenantJobs {
    running: usize,
    waiting: BTreeSet<(u64, Slot)>,
}

#[derive(Debug)]
struct Target {
    key: Key,
    generation: u64,
    origin: Origin,
    plan: Arc<Plan>,
    streak: Streak,
    /// The results of the last checks that could run, newest first.
    results: VecDeque<PastResult>,
    /// Why checks cannot run, and since when.
    obstacle: Option<(WallTime, Verdict)>,
    /// The tick at which the next check is due, or at which the current one was.
    due: u64,
    /// The tick within each interval at which checks are due.
    phase: u64,
    last_scan: u64,
}

#[derive(Clone, Copy, Debug)]
struct PastResult {
    at: WallTime,
    /// How many results in a row were the same by then.
    in_a_row: u32,
    finding: Finding,
}

impl PastResult {
    fn to_api(self) -> CheckResult {
        let Self { at, in_a_row, finding } = self;
        CheckResult {
            checked_at: rfc3339(at),
            result: to_api_verdict(finding.result),
            in_a_row,
            score: Some(round_score(finding.score())),
            response_time_ms: finding.response_ms,
            parts: finding.parts().collect(),
            issues: finding.issues(),
        }
    }
}

/// A check to run now.
#[derive(Clone, Debug)]
pub(super) struct Job {
    slot: Slot,
    generation: u64,
    pub(super) key: Key,
    pub(super) origin: Origin,
    pub(super) plan: Arc<Plan>,
    /// In ticks.
    pub(super) late: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Insertion {
    Accepted,
    /// The schedule has its maximum of targets.
    Full,
}

impl Schedule {
    pub(super) fn new(checks_max: usize) -> Self {
        Self {
            by_key: HashMap::new(),
            targets: Slab::new(),
            due: BTreeSet::new(),
            tenant_jobs: HashMap::new(),
            last_generation: 0,
            scan: 0,
            targets_max: TARGETS_MAX,
            checks_max,
            has_refused: false,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.targets.len()
    }

    /// Whether a refused target would have room now.
    pub(super) fn has_room_again(&self) -> bool {
        self.has_refused && self.targets.len() < self.targets_max
    }

    /// Sets all checks of an instance or machine. One whose origin and plan are still the same keeps its results.
    pub(super) fn set(&mut self, key: (TenantId, Subject), wanted: Vec<Wanted>, now: u64) -> Insertion {
        let (key, mut known) = self.by_key.remove_entry(&key).unwrap_or_else(|| (Key::new(key), SmallVec::new()));
        let keep = |wanted: &Wanted| {
            let is_same = |target: &Target| target.origin == wanted.origin && *target.plan == wanted.plan;
            let index = known.iter().position(|slot| is_same(&self.targets[*slot]))?;
            Some(known.remove(index))
        };
        let kept: Vec<_> = wanted.iter().map(keep).collect();
        known.into_iter().for_each(|slot| self.remove_slot(slot));
        let (mut slots, mut insertion) = (SmallVec::new(), Insertion::Accepted);
        for (wanted, kept) in wanted.into_iter().zip(kept) {
            match kept {
                Some(slot) => {
                    self.targets[slot].last_scan = self.scan;
                    slots.push(slot);
                }
                None if self.targets.len() < self.targets_max => slots.push(self.add(&key, wanted, now)),
                None => (self.has_refused, insertion) = (true, Insertion::Full),
            }
        }
        if !slots.is_empty() {
            self.by_key.insert(key, slots);
        }
        insertion
    }

    fn add(&mut self, key: &Key, Wanted { origin, plan, is_urgent }: Wanted, now: u64) -> Slot {
        let name = match &key.1 {
            Subject::Instance(id) => id.as_str(),
            Subject::Machine(name) => name,
        };
        // Spreads the checks over their interval. All nodes choose the same times, so a handover postpones no check.
        // But the passes that admit an instance must be whole intervals apart.
        let interval = ticks(plan.interval_ms);
        let phase = if is_urgent && plan.needed.passes > 1 { now } else { share::hash(1, &key.0, name) } % interval;
        let due = if is_urgent { now } else { first_in_phase(now, phase, interval) };
        self.last_generation += 1;
        let slot = self.targets.insert(Target {
            key: key.clone(),
            generation: self.last_generation,
            origin,
            plan: Arc::new(plan),
            streak: Streak::default(),
            results: VecDeque::new(),
            obstacle: None,
            due,
            phase,
            last_scan: self.scan,
        });
        self.due.insert((due, slot));
        slot
    }

    pub(super) fn remove(&mut self, key: &(TenantId, Subject)) {
        for slot in self.by_key.remove(key).into_iter().flatten() {
            self.remove_slot(slot);
        }
    }

    fn remove_slot(&mut self, slot: Slot) {
        let target = self.targets.remove(slot);
        let (tenant, entry) = (&target.key.0, (target.due, slot));
        if !self.due.remove(&entry)
            && let Some(tenant_jobs) = self.tenant_jobs.get_mut(tenant)
        {
            tenant_jobs.waiting.remove(&entry);
        }
        self.release_next(tenant);
    }

    /// Lets the tenant's next waiting check start, because another has ended or was removed.
    fn release_next(&mut self, tenant: &TenantId) {
        let Some(tenant_jobs) = self.tenant_jobs.get_mut(tenant) else { return };
        self.due.extend(tenant_jobs.waiting.pop_first());
        if tenant_jobs.running == 0 && tenant_jobs.waiting.is_empty() {
            self.tenant_jobs.remove(tenant);
        }
    }

    /// Begins a scan of the registry. Targets that are not set again before its end are removed.
    pub(super) fn begin_scan(&mut self) {
        self.scan += 1;
        self.has_refused = false;
    }

    pub(super) fn end_scan(&mut self) {
        let stale = self.targets.iter().filter(|(_, target)| target.last_scan != self.scan);
        for key in stale.map(|(_, target)| target.key.clone()).collect::<Vec<_>>() {
            self.remove(&key);
        }
    }

    /// Returns the next check that is due. Passes over tenants that have reached their limit.
    pub(super) fn begin(&mut self, now: u64) -> Option<Job> {
        while let Some(entry @ (due, slot)) = self.due.first().copied().filter(|(due, _)| *due <= now) {
            self.due.remove(&entry);
            let target = &self.targets[slot];
            let tenant_jobs = self.tenant_jobs.entry(target.key.0.clone()).or_default();
            if tenant_jobs.running < tenant_checks_max(self.checks_max) {
                tenant_jobs.running += 1;
                let (key, plan) = (target.key.clone(), target.plan.clone());
                return Some(Job {
                    slot,
                    generation: target.generation,
                    key,
                    origin: target.origin.clone(),
                    plan,
                    late: now - due,
                });
            }
            tenant_jobs.waiting.insert(entry);
        }
        None
    }

    /// Records the result of a check, or why it could not run. Returns None if the target has changed or left.
    pub(super) fn record(&mut self, job: &Job, result: Result<Finding, Obstacle>, at: WallTime) -> Option<Recorded> {
        let kept = (ALL_RESULTS_MAX / self.targets.len().max(1)).clamp(1, RESULTS_MAX);
        let target = self.find_target(job)?;
        let fault = result.ok().and_then(|finding| finding.faults().next());
        let repeats_fault =
            fault.is_some() && fault == target.results.front().and_then(|last| last.finding.faults().next());
        match result {
            Ok(finding) => {
                target.streak.add(finding.result);
                target.results.truncate(kept - 1);
                // Gives memory back if there are many more targets than before.
                target.results.shrink_to(2 * kept);
                target.results.push_front(PastResult { at, in_a_row: target.streak.in_a_row(), finding });
                target.obstacle = None;
            }
            Err(obstacle) => {
                let verdict = obstacle.verdict();
                target.streak.add(verdict);
                target.obstacle = target.obstacle.filter(|(_, known)| *known == verdict).or(Some((at, verdict)));
            }
        }
        Some(Recorded { streak: target.streak, repeats_fault })
    }

    /// Ends a check and schedules the next one.
    pub(super) fn end(&mut self, job: &Job, now: u64) {
        let tenant = &job.key.0;
        self.tenant_jobs.get_mut(tenant).expect("the check has begun").running -= 1;
        self.release_next(tenant);
        let Some(target) = self.find_target(job) else { return };
        let interval = ticks(target.plan.interval_ms);
        // Missed checks are not repeated.
        target.due = first_in_phase(now.max(target.due) + 1, target.phase, interval);
        let due = (target.due, job.slot);
        self.due.insert(due);
    }

    fn find_target(&mut self, job: &Job) -> Option<&mut Target> {
        self.targets.get_mut(job.slot).filter(|target| target.generation == job.generation)
    }

    /// Without a name, the first check of the instance.
    fn find_check(&self, key: &(TenantId, Subject), lease: LeaseId, name: Option<&str>) -> Option<&Target> {
        self.by_key.get(key)?.iter().map(|slot| &self.targets[*slot]).find(|target| match &target.origin {
            Origin::Registration(own) => *own == lease && name.is_none(),
            Origin::Named { id, .. } => name.is_none_or(|name| name == &**id),
        })
    }

    /// Why this node cannot check an instance, and since when.
    pub(super) fn obstacle(&self, key: &(TenantId, Subject), lease: LeaseId) -> Option<(WallTime, Verdict)> {
        self.find_check(key, lease, None)?.obstacle
    }

    /// The result of this node's last check of an instance.
    pub(super) fn latest(
        &self,
        key: &(TenantId, Subject),
        lease: LeaseId,
        name: Option<&str>,
    ) -> Option<CheckResult> {
        self.find_check(key, lease, name)?.results.front().map(|result| result.to_api())
    }

    /// The results of this node's last checks of an instance, newest first.
    pub(super) fn results(&self, key: &(TenantId, Subject), lease: LeaseId, name: Option<&str>) -> Vec<CheckResult> {
        let target = self.find_check(key, lease, name);
        target.into_iter().flat_map(|target| &target.results).map(|result| result.to_api()).collect()
    }
}

fn first_in_phase(from: u64, phase: u64, interval: u64) -> u64 {
    from + (phase + interval - from % interval) % interval
}

fn ticks(interval_ms: u32) -> u64 {
    (u64::from(interval_ms) / TICK_MS).max(1)
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use rollcall_api::CheckType;
    use rollcall_registry::InstanceId;

    use super::*;
    use rollcall_check::finding::{Fault, PartKind};
    use rollcall_check::plan;
    use rollcall_check::verdict::Thresholds;

    const CONCURRENT_CHECKS_MAX: usize = 512;
    const TENANT_CHECKS_MAX: usize = tenant_checks_max(CONCURRENT_CHECKS_MAX);
    const INTERVAL_MS: u32 = 1_000;

    /// At this tick, each target that was inserted at 0 is due for the first time.
    const DUE: u64 = INTERVAL_MS as u64 / TICK_MS;

    fn key(tenant: &str, n: usize) -> (TenantId, Subject) {
        (TenantId::parse(tenant).unwrap(), Subject::Instance(InstanceId::parse(&n.to_string()).unwrap()))
    }

    fn insert(schedule: &mut Schedule, tenant: &str, n: usize) -> Insertion {
        schedule.set(key(tenant, n), vec![wanted()], 0)
    }

    fn wanted() -> Wanted {
        let (host, authority, path) = ("a".into(), "a:1".into(), "/".into());
        let plan = Plan {
            check_type: CheckType::Tcp,
            target: plan::Target { host, port: 1, tls: false, authority, path },
            endpoint: None,
            rigor: plan::Rigor::Lenient,
            options: plan::Options::default(),
            service: "".into(),
            interval_ms: INTERVAL_MS,
            timeout_ms: 100,
            needed: Thresholds { passes: 1, failures: 1, obstacles: 1, finds_errors: false },
            renews: false,
        };
        Wanted { origin: Origin::Registration(LeaseId(1)), plan, is_urgent: false }
    }

    #[test]
    fn named_checks_come_and_go_one_by_one() {
        let named = |id: &str, version| Wanted {
            origin: Origin::Named { id: id.into(), version },
            is_urgent: true,
            ..wanted()
        };
        let mut schedule = Schedule::new(CONCURRENT_CHECKS_MAX);
        schedule.set(key("a", 1), vec![named("kept", 1), named("changed", 1), named("removed", 1)], 3);
        let jobs: Vec<_> = std::iter::from_fn(|| schedule.begin(3)).collect();
        schedule.set(key("a", 1), vec![named("kept", 1), named("changed", 2)], 3);
        let counts = |job| schedule.record(job, Err(Obstacle::NoRoute), WallTime(0)).is_some();
        assert_eq!(jobs.iter().map(counts).collect::<Vec<_>>(), [true, false, false]);
        schedule.begin_scan();
        schedule.end_scan();
        assert_eq!((schedule.len(), schedule.by_key.len(), schedule.due.len()), (0, 0, 0));
    }

    #[test]
    fn p10_hanging_targets_of_one_tenant_delay_no_other() {
        let mut schedule = Schedule::new(CONCURRENT_CHECKS_MAX);
        for n in 0..CONCURRENT_CHECKS_MAX {
            insert(&mut schedule, "a", n);
        }
        insert(&mut schedule, "b", 0);
        let mut under_way: VecDeque<_> = std::iter::from_fn(|| schedule.begin(DUE)).collect();
        let count_of = |tenant: &str| under_way.iter().filter(|job| job.key.0.as_str() == tenant).count();
        assert_eq!((count_of("a"), count_of("b")), (TENANT_CHECKS_MAX, 1));
        // Each check that ends lets a waiting one start.
        let mut checked = HashSet::new();
        while let Some(job) = under_way.pop_front() {
            schedule.end(&job, DUE);
            checked.insert(job.key);
            under_way.extend(schedule.begin(DUE));
            assert!(under_way.len() <= TENANT_CHECKS_MAX + 1);
        }
        assert_eq!(checked.len(), CONCURRENT_CHECKS_MAX + 1);
        assert!(schedule.tenant_jobs.is_empty());
    }

    #[test]
    fn last_results_are_kept_and_newest_first() {
        let mut schedule = Schedule::new(CONCURRENT_CHECKS_MAX);
        insert(&mut schedule, "a", 1);
        assert!(schedule.results(&key("a", 1), LeaseId(1), None).is_empty());
        let job = schedule.begin(DUE).expect("it is due");
        let count = RESULTS_MAX as u64 + 7;
        for n in 1..=count {
            let outcome = if n % 10 == 0 { Err(Fault::NotListening) } else { Ok(()) };
            let finding = Finding::new(&[(PartKind::Connectivity, outcome)], outcome.is_ok().then_some(9));
            schedule.record(&job, Ok(finding), WallTime(n)).expect("the target is still there");
        }
        let results = schedule.results(&key("a", 1), LeaseId(1), None);
        assert_eq!((results.len(), &results[0].checked_at), (RESULTS_MAX, &rfc3339(WallTime(count))));
        let in_a_row: Vec<_> = results[..9].iter().map(|result| result.in_a_row).collect();
        assert_eq!(in_a_row, [7, 6, 5, 4, 3, 2, 1, 1, 9]);
        assert_eq!(results[7].issues, ["connectivity: connection refused"]);
        assert_eq!(schedule.latest(&key("a", 1), LeaseId(1), None), results.into_iter().next());
        assert!(schedule.results(&key("a", 1), LeaseId(2), None).is_empty(), "another incarnation");
    }

    #[test]
    fn handover_postpones_no_check() {
        let mut first = Schedule::new(CONCURRENT_CHECKS_MAX);
        insert(&mut first, "a", 1);
        let job = first.begin(DUE).expect("it is due");
        let due = DUE - job.late;
        for now in due + 1..=due + DUE {
            let mut next = Schedule::new(CONCURRENT_CHECKS_MAX);
            next.set(key("a", 1), vec![wanted()], now);
            assert_eq!(next.begin(due + DUE).map(|job| job.late), Some(0), "taken over at {now}");
        }
    }

    #[test]
    fn past_result_is_small() {
        assert!(size_of::<PastResult>() <= 56, "{}", size_of::<PastResult>());
    }

    #[test]
    fn refused_target_is_retried_when_there_is_room() {
        let mut schedule = Schedule { targets_max: 1, ..Schedule::new(CONCURRENT_CHECKS_MAX) };
        assert_eq!(
            (insert(&mut schedule, "a", 1), insert(&mut schedule, "a", 2)),
            (Insertion::Accepted, Insertion::Full)
        );
        assert!(!schedule.has_room_again());
        schedule.remove(&key("a", 1));
        assert!(schedule.has_room_again());
        schedule.begin_scan();
        assert!(!schedule.has_room_again());
    }
}
