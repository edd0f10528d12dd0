//! Decides which changes cause an alert: each new condition of an instance, at most once in an interval.
//!
//! Plain state. Its only inputs are the registry's changes, in their order, and the time. So a new leader learns
//! which alerts were sent by reading the same changes again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_registry::state::InstanceKey;
use rollcall_registry::{Instance, InstanceId, Revision, WallTime};

use super::condition::{ConditionChange, InstanceCondition};
use super::successors::{Place, Successors};

/// How long to remember that an instance expired, so that its return counts as a recovery.
pub(super) const EXPIRED_MEMORY_MS: u64 = 600_000;

/// A client can let very many instances expire. While the tracker has more entries than this, it forgets expired
/// instances after the alert interval.
pub(super) const TRACKED_MAX: usize = 10_000;

/// A new condition of an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Alert {
    /// The condition of the last alert.
    pub(super) before: InstanceCondition,
    pub(super) now: InstanceCondition,
    /// Of the change that caused the condition.
    pub(super) revision: Revision,
    pub(super) wall: WallTime,
    pub(super) instance: Arc<Instance>,
    /// See [`ConditionChange::predecessor`].
    pub(super) predecessor: Option<InstanceId>,
}

impl Alert {
    /// The instance that the alert is about.
    pub(super) fn instance_id(&self) -> &str {
        self.predecessor.as_ref().map_or(self.instance.id(), InstanceId::as_str)
    }
}

#[derive(Debug)]
struct Entry {
    sent: InstanceCondition,
    sent_at: u64,
    /// The latest change since the last alert. Only this keeps a registration in memory.
    pending: Option<ConditionChange>,
    /// When to evaluate the entry again.
    timer: Option<u64>,
    /// Set while it is dead.
    place: Option<Place>,
}

/// The last alert of each instance that may cause another.
#[derive(Debug)]
pub(super) struct Tracker {
    interval_ms: u64,
    /// How long to remember expired instances.
    expired_memory_ms: u64,
    entries: BTreeMap<InstanceKey, Entry>,
    timers: BTreeSet<(u64, InstanceKey)>,
    successors: Successors,
}

impl Tracker {
    pub(super) fn new(interval_ms: u64, expired_memory_ms: u64) -> Self {
        Self {
            interval_ms,
            expired_memory_ms,
            entries: BTreeMap::new(),
            timers: BTreeSet::new(),
            successors: Successors::new(),
        }
    }

    /// Whether the tracker remembers alerts of this instance.
    pub(super) fn knows(&self, key: &InstanceKey) -> bool {
        self.entries.contains_key(key)
    }

    /// Whether an instance is offline, and a later one has begun to serve in its place.
    pub(super) fn has_successor(&self, instance: &Instance) -> bool {
        instance.is_lapsed() && self.successors.came_since(instance, 0)
    }

    /// Applies a change, and returns the alert to send now.
    pub(super) fn apply(&mut self, change: &ConditionChange) -> Option<Alert> {
        let (key, at, mut change) = (change.instance.key(), change.wall.0, change.clone());
        if change.begins_to_serve {
            self.relieve_predecessors(&change);
        } else if self.successors.is_replaced(&change) {
            (change.before, change.now) = (InstanceCondition::Fine, InstanceCondition::Removed);
        }
        let is_harmless = change.before.is_harmless() && change.now.is_harmless();
        if !self.knows(&key) && (is_harmless || self.is_crash_loop(&change)) {
            return None;
        }
        let new = Entry { sent: change.before, sent_at: 0, pending: None, timer: None, place: None };
        let entry = self.entries.entry(key.clone()).or_insert(new);
        self.successors.forget(entry.place, &key.1);
        (entry.place, entry.pending) = (self.successors.remember(&change), Some(change));
        self.evaluate(&key, at)
    }

    /// Each start of a program has another id. The alert of its first crash stands for all, until a start serves.
    fn is_crash_loop(&self, ConditionChange { now, instance, .. }: &ConditionChange) -> bool {
        let has_crashed = |id: &InstanceId| {
            let entry = self.entries.get(&(instance.tenant.clone(), id.clone()));
            entry.is_some_and(|entry| entry.sent == InstanceCondition::Crashed)
        };
        *now == InstanceCondition::Crashed && self.successors.dead_in_place_of(instance).any(has_crashed)
    }

    /// Lets [`Self::take_due`] end the alerts of the instances whose place this one takes.
    fn relieve_predecessors(&mut self, change: &ConditionChange) {
        for id in
            self.successors.serves(&change.instance).into_iter().filter(|id| id.as_str() != change.instance.id())
        {
            let key = (change.instance.tenant.clone(), id.clone());
            let Some(entry) = self.entries.get_mut(&key) else { continue };
            let (now, predecessor) = (InstanceCondition::Fine, Some(id));
            entry.pending = Some(ConditionChange { now, predecessor, quiet_until: 0, ..change.clone() });
            if let Some(timer) = entry.timer.replace(change.wall.0) {
                self.timers.remove(&(timer, key.clone()));
            }
            self.timers.insert((change.wall.0, key));
        }
    }

    /// Returns the alerts whose interval has passed, at most `count_max`.
    pub(super) fn take_due(&mut self, now: u64, count_max: usize) -> Vec<Alert> {
        let mut alerts = Vec::new();
        while let Some((at, key)) = self.timers.first().filter(|(at, _)| *at <= now).cloned()
            && alerts.len() < count_max
        {
            alerts.extend(self.evaluate(&key, at));
        }
        alerts
    }

    /// Whether [`Self::take_due`] would return more alerts.
    pub(super) fn is_overdue(&self, now: u64) -> bool {
        self.timers.first().is_some_and(|(at, _)| *at <= now)
    }

    /// Returns an alert, sets a timer, or forgets the instance.
    fn evaluate(&mut self, key: &InstanceKey, at: u64) -> Option<Alert> {
        let has_many = self.entries.len() > TRACKED_MAX;
        let entry = self.entries.get_mut(key)?;
        if let Some(timer) = entry.timer.take() {
            self.timers.remove(&(timer, key.clone()));
        }
        entry.pending.take_if(|change| change.now.is_equivalent(entry.sent));
        let quiet_until = entry.pending.as_ref().map_or(0, |change| change.quiet_until);
        let may_send_at = entry.sent_at.saturating_add(self.interval_ms);
        let alert = entry.pending.take_if(|_| at >= may_send_at.max(quiet_until)).map(|change| {
            entry.sent_at = at;
            let before = std::mem::replace(&mut entry.sent, change.now);
            change.into_alert(before)
        });
        let may_send_at = entry.sent_at.saturating_add(self.interval_ms);
        let timer = match entry.sent {
            _ if entry.pending.is_some() => Some(may_send_at.max(quiet_until)),
            sent if sent.is_final() && !has_many => {
                Some(entry.sent_at.saturating_add(self.expired_memory_ms.max(self.interval_ms)))
            }
            sent if sent.is_harmless() || sent.is_final() => Some(may_send_at),
            _ => None,
        };
        match timer {
            // The instance is well, and a new problem could cause an alert at once. So the entry is no longer needed.
            Some(timer) if timer <= at => {
                self.successors.forget(entry.place, &key.1);
                self.entries.remove(key);
            }
            Some(timer) => {
                entry.timer = Some(timer);
                self.timers.insert((timer, key.clone()));
            }
            None => {}
        }
        alert
    }
}

#[cfg(test)]
mod tests {
    use rollcall_api::stop::{CRASHED, STOPPING};
    use rollcall_registry::{
        ClusterTime, Command, Condition, InstanceId, MetadataValue, Options, OrderKind, Proposal, Registration,
        ServiceName, SettingChange, State, Status, TenantId, Term,
    };

    use super::super::services::ServiceAlerts;
    use super::*;

    const INTERVAL_MS: u64 = 60_000;

    fn tenant() -> TenantId {
        TenantId::parse("t").unwrap()
    }

    fn id() -> InstanceId {
        InstanceId::parse("a").unwrap()
    }

    fn register(ttl_ms: u32) -> Command {
        let registration = Registration::new(id(), ServiceName::parse("web").unwrap(), "http://a", ttl_ms).pack();
        Command::register(tenant(), registration, Condition::NewIncarnation)
    }

    fn heartbeat(status: Status) -> Command {
        Command::Heartbeat { tenant: tenant(), id: id(), lease: None, status: Some(status), metadata: None, by: None }
    }

    /// A registry with two followers: one that runs all the time, and one that starts again after each change.
    struct World {
        state: State,
        tracker: Tracker,
        changes: Vec<ConditionChange>,
    }

    impl World {
        fn new() -> Self {
            let tracker = Tracker::new(INTERVAL_MS, EXPIRED_MEMORY_MS);
            Self { state: State::new(Options::default()), tracker, changes: Vec::new() }
        }

        /// Returns the alerts that are due, and those of the command.
        fn at(&mut self, now: u64, command: Option<Command>) -> Vec<(InstanceCondition, InstanceCondition)> {
            let mut alerts = self.tracker.take_due(now, usize::MAX);
            let before = self.state.revision();
            let commands = command.into_iter().collect();
            self.state.apply(
                Term(1),
                &Proposal { stamp: ClusterTime(now), wall: WallTime(now), commands, once: Vec::new() },
            );
            let changes = self.state.changes_after(before).unwrap();
            let changes = changes.filter_map(|change| ConditionChange::from_registry(&self.state, &change));
            for change in changes.collect::<Vec<_>>() {
                alerts.extend(self.tracker.apply(&change));
                self.changes.push(change);
            }
            alerts.extend(self.tracker.take_due(now, usize::MAX));
            self.compare_with_new_leader(now);
            alerts.into_iter().map(|alert| (alert.before, alert.now)).collect()
        }

        /// A tracker that reads the same changes later must know the same.
        fn compare_with_new_leader(&self, now: u64) {
            let mut other = Tracker::new(INTERVAL_MS, EXPIRED_MEMORY_MS);
            for change in &self.changes {
                other.take_due(change.wall.0, usize::MAX);
                other.apply(change);
            }
            other.take_due(now, usize::MAX);
            let known = |tracker: &Tracker| {
                let entries = tracker.entries.iter();
                entries.map(|(key, entry)| (key.clone(), entry.sent, entry.sent_at, entry.timer)).collect::<Vec<_>>()
            };
            assert_eq!(known(&self.tracker), known(&other));
        }
    }

    #[test]
    fn many_instances_expire_or_return_at_once_but_do_not_fail() {
        use InstanceCondition::{Degraded, Error, Expired, Fine, Offline};
        let mut world = World::new();
        world.at(0, Some(register(10_000)));
        let is_mass = |(before, now)| {
            let change = ConditionChange { before, now, ..world.changes[0].clone() };
            change.mass_condition().is_some()
        };
        assert!([(Fine, Offline), (Fine, Expired), (Offline, Expired), (Offline, Fine)].into_iter().all(is_mass));
        let others = [(Fine, Error), (Degraded, Fine), (Offline, Error), (Offline, Offline), (Fine, Fine)];
        assert!(!others.into_iter().any(is_mass));
    }

    #[test]
    fn check_causes_an_alert_once_it_has_passed_or_the_start_is_over() {
        use rollcall_registry::{CheckDefinition, CheckSource, CheckState, HealthChange, NewCheck, Subject};
        let change =
            |change| Command::Health { tenant: tenant(), subject: Subject::Instance(id()), change, by: None };
        let (id, source) = ("c".into(), CheckSource::Reports { ttl_ms: 9_000 });
        let definition = CheckDefinition { id, name: "".into(), notes: "".into(), source, remove_after_ms: None };
        let check = NewCheck { definition, secret: None, first: CheckState::Unchecked, output: "".into() };
        let report = |state| Some(change(HealthChange::Report { id: "c".into(), state, output: "".into() }));
        let failure = [(InstanceCondition::Fine, InstanceCondition::Error)];
        let starting = || {
            let mut world = World::new();
            world.at(100_000, Some(register(600_000)));
            assert_eq!(world.at(100_000, Some(change(HealthChange::PutCheck(check.clone().into())))), []);
            assert_eq!(world.at(101_000, report(CheckState::Critical)), []);
            world
        };
        let mut never = starting();
        assert_eq!(never.at(159_999, None), []);
        assert_eq!(never.at(160_000, None), failure);
        let (mut healthy, mut brief) = (starting(), starting());
        assert_eq!([healthy.at(102_000, report(CheckState::Passing)), healthy.at(200_000, None)], [[], []]);
        brief.at(102_000, report(CheckState::Passing));
        assert_eq!(brief.at(103_000, report(CheckState::Critical)), failure);
    }

    /// A client of Eureka reports a status by a registration that differs from its last one.
    fn register_as(status: Status, changed_at: u64) -> Command {
        let mut registration = Registration::new(id(), ServiceName::parse("web").unwrap(), "http://a", 600_000);
        registration.metadata =
            rollcall_registry::Metadata::new([("at", MetadataValue::Text(&changed_at.to_string()))]);
        let mut command = Command::register(tenant(), registration.pack(), Condition::None);
        if let Command::Register { status: registered, .. } = &mut command {
            *registered = Some(rollcall_registry::RegisteredStatus::Now(status));
        }
        command
    }

    /// The alerts about the instance and about its service at each step. A step without a status deregisters.
    fn alerts_of_life(steps: &[(u64, Option<Status>)]) -> Vec<(u64, String)> {
        let (mut world, mut alerts) = (World::new(), Vec::new());
        let mut services = None;
        for now in (100_000..300_000).step_by(100) {
            let command = steps.iter().find(|(at, _)| 100_000 + at == now).map(|(_, status)| match status {
                Some(status) => register_as(*status, now),
                None => Command::deregister(tenant(), id(), None, Condition::None),
            });
            let mut due: Vec<_> = world.at(now, command).iter().map(|(_, now)| format!("{now:?}")).collect();
            let downs: Vec<_> = world.state.downs_of(&tenant()).collect();
            // The log follows the services of a tenant only from their first failure on.
            if !downs.is_empty() {
                let services = services.get_or_insert_with(|| ServiceAlerts::new(INTERVAL_MS, Revision(0), false));
                let about_services = services.take_due(&downs, world.state.revision(), WallTime(now), usize::MAX);
                due.extend(about_services.iter().map(|alert| format!("service {:?}", alert.kind())));
            }
            alerts.extend(due.into_iter().map(|alert| (now - 100_000, alert)));
        }
        alerts
    }

    #[test]
    fn error_that_comes_with_a_registration_causes_no_alert_at_a_start_or_a_stop() {
        let (up, down) = (Some(Status::Active), Some(Status::Error));
        for stop_ms in [3_000, 34_000] {
            let life = [(0, up), (100, down), (40_100, up), (90_000, down), (91_000, down), (90_000 + stop_ms, None)];
            assert_eq!(alerts_of_life(&life), []);
        }
    }

    #[test]
    fn error_that_comes_with_a_registration_causes_alerts_if_it_lasts() {
        let (up, down) = (Some(Status::Active), Some(Status::Error));
        // Further registrations do not prolong the wait.
        let alerts = alerts_of_life(&[(0, up), (10_000, down), (40_000, down), (150_000, up)]);
        let expected =
            [(55_000, "Error"), (55_100, "service Offline"), (150_000, "Fine"), (150_000, "service Recovered")];
        assert_eq!(alerts, expected.map(|(at, alert)| (at, alert.to_owned())));
    }

    fn other(name: &str, url: &str) -> Command {
        let (id, service) = (InstanceId::parse(name).unwrap(), ServiceName::parse("web").unwrap());
        Command::register(tenant(), Registration::new(id, service, url, 3_600_000).pack(), Condition::None)
    }

    const EXPIRE: Option<Command> = Some(Command::Expire { term: Term(1), up_to: ClusterTime(u64::MAX), limit: 10 });

    #[test]
    fn crash_outlasts_its_deregistration_until_a_successor_serves() {
        use InstanceCondition::{Crashed, Fine};
        let mut world = World::new();
        world.at(0, Some(register(600_000)));
        let metadata = Some(rollcall_registry::Metadata::new([(CRASHED, MetadataValue::Text("exit code 1"))]));
        let (tenant, status) = (tenant(), Some(Status::Error));
        let crash = Command::Heartbeat { tenant: tenant.clone(), id: id(), lease: None, status, metadata, by: None };
        assert_eq!(world.at(100_000, Some(crash)), [(Fine, Crashed)]);
        assert_eq!(world.at(100_000, Some(Command::deregister(tenant, id(), None, Condition::None))), []);
        assert_eq!(world.at(200_000, Some(other("elsewhere", "http://b"))), []);
        assert_eq!(world.at(201_000, Some(other("successor", "http://a/"))), [(Crashed, Fine)]);
    }

    #[test]
    fn program_that_crashes_at_each_start_causes_one_alert() {
        let failed_start = |name: &str, url| {
            let (id, service) = (InstanceId::parse(name).unwrap(), ServiceName::parse("web").unwrap());
            let mut registration = Registration::new(id, service, url, 10_000);
            registration.metadata = rollcall_registry::Metadata::new([(CRASHED, MetadataValue::Text("exit code 1"))]);
            let mut command = Command::register(tenant(), registration.pack(), Condition::None);
            if let Command::Register { status, .. } = &mut command {
                *status = Some(rollcall_registry::RegisteredStatus::Now(Status::Error));
            }
            Some(command)
        };
        let mut world = World::new();
        let starts = [("a", "http://a"), ("b", "http://a"), ("c", "http://a"), ("d", "http://d")];
        assert_eq!(starts.map(|(name, url)| world.at(100_000, failed_start(name, url)).len()), [1, 0, 0, 1]);
    }

    #[test]
    fn stop_of_a_failing_instance_is_no_recovery() {
        let metadata = Some(rollcall_registry::Metadata::new([(STOPPING, MetadataValue::Text("true"))]));
        let status = Some(Status::Maintenance);
        let stop = Command::Heartbeat { tenant: tenant(), id: id(), lease: None, status, metadata, by: None };
        let mut world = World::new();
        world.at(0, Some(register(600_000)));
        world.at(100_000, Some(heartbeat(Status::Error)));
        assert_eq!(world.at(200_000, Some(stop)), []);
        let left = world.at(207_000, Some(Command::deregister(tenant(), id(), None, Condition::None)));
        assert_eq!(left, [(InstanceCondition::Error, InstanceCondition::Removed)]);
        // The history of this leader begins with the stop.
        let mut late = Tracker::new(INTERVAL_MS, EXPIRED_MEMORY_MS);
        let alerts = world.changes[2..].iter().map(|change| late.apply(change).map(|alert| alert.now));
        assert_eq!(alerts.collect::<Vec<_>>(), [None, Some(InstanceCondition::Removed)]);
    }

    #[test]
    fn expiry_causes_no_alert_after_a_restart_or_during_maintenance() {
        let change = SettingChange::GiveOrder { id: id(), kind: OrderKind::Maintenance, reason: None };
        let order = Command::ChangeSetting { tenant: tenant(), change, by: None };
        for (at, command, alerts) in [
            (105_000, other("restart", "http://a"), 0),
            (105_000, order, 0),
            (100_100, other("worker", "http://a"), 1),
            (105_000, other("replica", "http://b"), 1),
        ] {
            let mut world = World::new();
            world.at(100_000, Some(register(10_000)));
            world.at(at, Some(command.clone()));
            assert_eq!(world.at(110_000, EXPIRE).len(), alerts, "{command:?}");
        }
    }

    #[test]
    fn degraded_causes_no_alert_while_the_instance_is_marked_as_stopping() {
        let degraded = |mark| {
            let metadata = Some(rollcall_registry::Metadata::new([(STOPPING, MetadataValue::Text(mark))]));
            let status = Some(Status::Degraded);
            Some(Command::Heartbeat { tenant: tenant(), id: id(), lease: None, status, metadata, by: None })
        };
        let mut world = World::new();
        world.at(0, Some(register(600_000)));
        assert_eq!(world.at(70_000, degraded("true")), []);
        assert_eq!(world.at(71_000, degraded("")), [(InstanceCondition::Fine, InstanceCondition::Degraded)]);
    }

    #[test]
    fn each_condition_change_causes_one_alert() {
        use InstanceCondition::{Degraded, Error, Fine};
        let mut world = World::new();
        assert_eq!(world.at(0, Some(register(600_000))), []);
        assert_eq!(world.at(70_000, Some(heartbeat(Status::Degraded))), [(Fine, Degraded)]);
        assert_eq!(world.at(71_000, Some(heartbeat(Status::Degraded))), []);
        assert_eq!(world.at(140_000, Some(heartbeat(Status::Error))), [(Degraded, Error)]);
        assert_eq!(world.at(210_000, Some(heartbeat(Status::Active))), [(Error, Fine)]);
        assert_eq!(world.at(280_000, None), []);
        assert!(
            world.tracker.entries.is_empty() && world.tracker.timers.is_empty(),
            "the tracker forgets solved problems"
        );
    }

    #[test]
    fn flapping_instance_causes_one_alert_per_interval() {
        use InstanceCondition::{Degraded, Fine};
        let mut world = World::new();
        world.at(0, Some(register(6_000_000)));
        let mut sent = Vec::new();
        for n in 0..240 {
            let status = if n % 2 == 0 { Status::Degraded } else { Status::Active };
            sent.extend(world.at(100_000 + n * 1_000, Some(heartbeat(status))));
        }
        // One at once, and one after each minute. The last changes come later than the alerts at the same times.
        assert_eq!(sent.len(), 4, "{sent:?}");
        assert!(sent.iter().all(|change| [(Fine, Degraded), (Degraded, Fine)].contains(change)));
        let last = sent.last().copied().unwrap().1;
        let rest = world.at(1_000_000, None);
        assert_eq!(rest, if last == Degraded { vec![(Degraded, Fine)] } else { vec![] });
    }

    #[test]
    fn fault_within_the_interval_causes_no_alert() {
        use InstanceCondition::{Degraded, Fine};
        let mut world = World::new();
        world.at(0, Some(register(6_000_000)));
        assert_eq!(world.at(100_000, Some(heartbeat(Status::Degraded))), [(Fine, Degraded)]);
        assert_eq!(world.at(110_000, Some(heartbeat(Status::Active))), []);
        assert_eq!(world.at(120_000, Some(heartbeat(Status::Degraded))), []);
        assert_eq!(world.at(400_000, None), [], "the last alert had the same condition");
        assert_eq!(world.at(401_000, Some(heartbeat(Status::Active))), [(Degraded, Fine)]);
    }

    #[test]
    fn expired_instance_that_returns_has_recovered() {
        use InstanceCondition::{Expired, Fine, Removed};
        let mut world = World::new();
        world.at(0, Some(register(5_000)));
        let expire = |now| Command::Expire { term: Term(1), up_to: ClusterTime(now), limit: 10 };
        assert_eq!(world.at(100_000, Some(expire(100_000))), [(Fine, Expired)]);
        assert_eq!(world.at(200_000, Some(register(5_000))), [(Expired, Fine)]);
        let deregister = Command::deregister(tenant(), id(), None, Condition::None);
        assert_eq!(world.at(201_000, Some(deregister.clone())), [], "the instance had no problem");
        world.at(300_000, Some(register(500_000)));
        assert_eq!(world.at(301_000, Some(heartbeat(Status::Error))), [(Fine, InstanceCondition::Error)]);
        assert_eq!(world.at(400_000, Some(deregister)), [(InstanceCondition::Error, Removed)]);
        // After this time, the tracker has forgotten the instance.
        world.at(500_000, Some(register(5_000)));
        assert_eq!(world.at(600_000, Some(expire(600_000))), [(Fine, Expired)]);
        assert_eq!(world.at(600_000 + EXPIRED_MEMORY_MS, None), []);
        assert!(world.tracker.entries.is_empty());
        assert_eq!(world.at(601_000 + EXPIRED_MEMORY_MS, Some(register(5_000))), []);
    }

    #[test]
    fn p11_tracker_remembers_a_limited_number_of_expired_instances() {
        let mut tracker = Tracker::new(INTERVAL_MS, EXPIRED_MEMORY_MS);
        let instance = |n: usize| {
            let mut state = State::new(Options::default());
            let id = InstanceId::parse(&format!("i-{n}")).unwrap();
            let registration = Registration::new(id.clone(), ServiceName::parse("web").unwrap(), "http://a", 5_000);
            let command = Command::register(tenant(), registration.pack(), Condition::NewIncarnation);
            let proposal =
                Proposal { stamp: ClusterTime(1), wall: WallTime(1), commands: vec![command], once: vec![] };
            state.apply(Term(1), &proposal);
            state.get(&tenant(), &id).unwrap().instance
        };
        for n in 0..TRACKED_MAX + 500 {
            let (revision, wall, instance) = (Revision(n as u64 + 1), WallTime(INTERVAL_MS), instance(n));
            let change = ConditionChange {
                revision,
                wall,
                before: InstanceCondition::Fine,
                now: InstanceCondition::Expired,
                instance,
                quiet_until: 0,
                begins_to_serve: false,
                predecessor: None,
            };
            assert!(tracker.apply(&change).is_some(), "each expiry causes an alert");
        }
        assert!(tracker.take_due(2 * INTERVAL_MS, usize::MAX).is_empty());
        assert_eq!(tracker.entries.len(), TRACKED_MAX);
    }
}
