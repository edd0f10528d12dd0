//! Decides which changes cause an alert: each new condition of an instance, at most once in an interval.
//!
//! Plain state. Its only inputs are the registry's changes, in their order, and the time. So a new leader learns
//! which alerts were sent by reading the same changes again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_api::copy_keys::STARTING;
use rollcall_api::stop::STOPPING;
use rollcall_registry::state::InstanceKey;
use rollcall_registry::{Change, ChangeKind, Instance, MetadataValue, Revision, Status, WallTime};

/// How long to remember that an instance expired, so that its return counts as a recovery.
pub(super) const EXPIRED_MEMORY_MS: u64 = 600_000;

/// A client can let very many instances expire. While the tracker has more entries than this, it forgets expired
/// instances after the alert interval.
pub(super) const TRACKED_MAX: usize = 10_000;

/// The condition of an instance in alerts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum InstanceCondition {
    /// Also for maintenance, because an operator took the instance out of service.
    Fine,
    Degraded,
    Error,
    /// The instance reports this, or its lease has expired.
    Offline,
    /// The registry removed the instance because it sent no heartbeats.
    Expired,
    /// The instance was deregistered.
    Removed,
}

impl InstanceCondition {
    pub(super) fn for_instance(instance: &Instance) -> Self {
        match instance.known_status() {
            Status::Active | Status::Maintenance => Self::Fine,
            Status::Degraded if is_marked(instance, STOPPING) => Self::Fine,
            Status::Degraded => Self::Degraded,
            Status::Error if is_marked(instance, STARTING) => Self::Fine,
            Status::Error => Self::Error,
            Status::Offline => Self::Offline,
        }
    }

    /// Whether no operator needs to act.
    pub(super) fn is_harmless(self) -> bool {
        matches!(self, Self::Fine | Self::Removed)
    }

    /// Whether a change between the two conditions causes no alert.
    fn is_equivalent(self, other: Self) -> bool {
        self == other || (self.is_harmless() && other.is_harmless())
    }
}

fn is_marked(instance: &Instance, key: &str) -> bool {
    matches!(instance.metadata_value(key), Some(MetadataValue::Text(mark)) if !mark.is_empty())
}

/// A change of the registry that may cause an alert.
#[derive(Clone, Debug)]
pub(super) struct ConditionChange {
    pub(super) revision: Revision,
    pub(super) wall: WallTime,
    before: InstanceCondition,
    now: InstanceCondition,
    /// The instance after the change, or before its removal.
    pub(super) instance: Arc<Instance>,
}

impl ConditionChange {
    /// None if the change cannot cause an alert.
    pub(super) fn from_registry(change: &Change<'_>) -> Option<Self> {
        let before = change.before.map_or(InstanceCondition::Fine, |before| InstanceCondition::for_instance(before));
        let now = match (change.kind, change.after) {
            (_, Some(after)) => InstanceCondition::for_instance(after),
            (ChangeKind::Expired, None) => InstanceCondition::Expired,
            (_, None) => InstanceCondition::Removed,
        };
        // A new instance may have expired before, and so recover now.
        let is_relevant = before != now || change.kind == ChangeKind::Registered;
        let (revision, wall, instance) = (change.revision, change.wall, change.instance().clone());
        is_relevant.then_some(Self { revision, wall, before, now, instance })
    }

    /// The new condition, if very many instances can get it at once: those whose leases expire, and those that return
    /// after that.
    pub(super) fn mass_condition(&self) -> Option<InstanceCondition> {
        let Self { before, now, .. } = *self;
        let has_expired = matches!(now, InstanceCondition::Offline | InstanceCondition::Expired);
        let returns = before == InstanceCondition::Offline && now.is_harmless();
        (before != now && (has_expired || returns)).then_some(now)
    }

    /// An alert that repeats the current condition.
    pub(super) fn to_repeated_alert(&self) -> Alert {
        let Self { revision, wall, before: _, now, instance } = self.clone();
        Alert { before: now, now, revision, wall, instance }
    }
}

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
}

#[derive(Debug)]
struct Entry {
    sent: InstanceCondition,
    sent_at: u64,
    /// The latest change since the last alert. Only this keeps a registration in memory.
    pending: Option<ConditionChange>,
    /// When to evaluate the entry again.
    timer: Option<u64>,
}

/// The last alert of each instance that may cause another.
#[derive(Debug)]
pub(super) struct Tracker {
    interval_ms: u64,
    /// How long to remember expired instances.
    expired_memory_ms: u64,
    entries: BTreeMap<InstanceKey, Entry>,
    timers: BTreeSet<(u64, InstanceKey)>,
}

impl Tracker {
    pub(super) fn new(interval_ms: u64, expired_memory_ms: u64) -> Self {
        Self { interval_ms, expired_memory_ms, entries: BTreeMap::new(), timers: BTreeSet::new() }
    }

    /// Whether the tracker remembers alerts of this instance.
    pub(super) fn knows(&self, key: &InstanceKey) -> bool {
        self.entries.contains_key(key)
    }

    /// Applies a change, and returns the alert to send now.
    pub(super) fn apply(&mut self, change: &ConditionChange) -> Option<Alert> {
        let key = change.instance.key();
        let at = change.wall.0;
        match self.entries.get_mut(&key) {
            Some(entry) => entry.pending = Some(change.clone()),
            None if change.before.is_equivalent(change.now) => return None,
            None => {
                let entry = Entry { sent: change.before, sent_at: 0, pending: Some(change.clone()), timer: None };
                self.entries.insert(key.clone(), entry);
            }
        }
        self.evaluate(&key, at)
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
        let may_send_at = entry.sent_at.saturating_add(self.interval_ms);
        let alert = entry.pending.take_if(|_| at >= may_send_at).map(|change| {
            entry.sent_at = at;
            let before = std::mem::replace(&mut entry.sent, change.now);
            Alert { before, now: change.now, revision: change.revision, wall: change.wall, instance: change.instance }
        });
        let may_send_at = entry.sent_at.saturating_add(self.interval_ms);
        let timer = match entry.sent {
            _ if entry.pending.is_some() => Some(may_send_at),
            InstanceCondition::Expired if !has_many => {
                Some(entry.sent_at.saturating_add(self.expired_memory_ms.max(self.interval_ms)))
            }
            sent if sent.is_harmless() || sent == InstanceCondition::Expired => Some(may_send_at),
            _ => None,
        };
        match timer {
            // The instance is well, and a new problem could cause an alert at once. So the entry is no longer needed.
            Some(timer) if timer <= at => drop(self.entries.remove(key)),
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
    use rollcall_registry::{
        ClusterTime, Command, Condition, InstanceId, Options, Proposal, Registration, ServiceName, State, TenantId,
        Term,
    };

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
            let changes = changes.filter_map(|change| ConditionChange::from_registry(&change));
            for change in changes.collect::<Vec<_>>() {
                alerts.extend(self.tracker.apply(&change));
                self.changes.push(change);
            }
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
    fn check_causes_no_alert_before_its_first_result() {
        use rollcall_registry::{CheckDefinition, CheckSource, CheckState, HealthChange, NewCheck, Subject};
        let change =
            |change| Command::Health { tenant: tenant(), subject: Subject::Instance(id()), change, by: None };
        let (id, source) = ("c".into(), CheckSource::Reports { ttl_ms: 9_000 });
        let definition = CheckDefinition { id, name: "".into(), notes: "".into(), source, remove_after_ms: None };
        let check = NewCheck { definition, secret: None, first: CheckState::Unchecked, output: "".into() };
        let mut world = World::new();
        world.at(0, Some(register(600_000)));
        assert_eq!(world.at(70_000, Some(change(HealthChange::PutCheck(check.into())))), []);
        let fail = HealthChange::Report { id: "c".into(), state: CheckState::Critical, output: "".into() };
        assert_eq!(world.at(71_000, Some(change(fail))), [(InstanceCondition::Fine, InstanceCondition::Error)]);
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
            };
            assert!(tracker.apply(&change).is_some(), "each expiry causes an alert");
        }
        assert!(tracker.take_due(2 * INTERVAL_MS, usize::MAX).is_empty());
        assert_eq!(tracker.entries.len(), TRACKED_MAX);
    }
}
