use rollcall_api::stop::{CRASHED, STOPPING};
use rollcall_registry::{
    ClusterTime, Command, Condition, InstanceId, MetadataValue, Options, Proposal, Registration, ServiceName,
    SettingChange, State, Status, TenantId, Term,
};

use super::super::downs::Downs;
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
        Self { state: State::for_test(Options::default()), tracker, changes: Vec::new() }
    }

    /// Returns the alerts that are due, and those of the command.
    fn at(&mut self, now: u64, command: Option<Command>) -> Vec<(InstanceCondition, InstanceCondition)> {
        let mut alerts = self.tracker.take_due(now, usize::MAX);
        let before = self.state.revision();
        let commands = command.into_iter().collect();
        self.state
            .apply(Term(1), &Proposal { stamp: ClusterTime(now), wall: WallTime(now), commands, once: Vec::new() });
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
    let change = |change| Command::Health { tenant: tenant(), subject: Subject::Instance(id()), change, by: None };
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
    registration.metadata = rollcall_registry::Metadata::new([("at", MetadataValue::Text(&changed_at.to_string()))]);
    let mut command = Command::register(tenant(), registration.pack(), Condition::None);
    if let Command::Register { status: registered, .. } = &mut command {
        *registered = Some(rollcall_registry::RegisteredStatus::Now(status));
    }
    command
}

/// The alerts about the instance and about its service at each step. A step without a status deregisters.
fn alerts_of_life(steps: &[(u64, Option<Status>)]) -> Vec<(u64, String)> {
    let (mut world, mut alerts) = (World::new(), Vec::new());
    let (mut services, mut downs) = (None, Downs::default());
    for now in (100_000..300_000).step_by(100) {
        let command = steps.iter().find(|(at, _)| 100_000 + at == now).map(|(_, status)| match status {
            Some(status) => register_as(*status, now),
            None => Command::deregister(tenant(), id(), None, Condition::None),
        });
        let mut due: Vec<_> = world.at(now, command).iter().map(|(_, now)| format!("{now:?}")).collect();
        downs.update(&world.state, &tenant(), WallTime(now));
        // The log follows the services of a tenant only from their first failure on.
        if !downs.list.is_empty() {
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
    assert_eq!(world.at(101_000, Some(other("elsewhere", "http://b"))), [(Crashed, Fine)]);
}

/// Three replicas, of which those at `http://a` and `http://b` have expired.
fn two_of_three_expired() -> World {
    let mut world = World::new();
    for (name, ttl_ms) in [("a", 10_000), ("b", 10_000), ("c", 3_600_000)] {
        let (id, service) = (InstanceId::parse(name).unwrap(), ServiceName::parse("web").unwrap());
        let registration = Registration::new(id, service, &format!("http://{name}"), ttl_ms);
        world.at(100_000, Some(Command::register(tenant(), registration.pack(), Condition::None)));
    }
    assert_eq!(world.at(110_000, EXPIRE).len(), 2);
    world
}

fn open_problems(tracker: &Tracker) -> Vec<&str> {
    tracker.entries.iter().filter(|(_, entry)| !entry.sent.is_harmless()).map(|(key, _)| key.1.as_str()).collect()
}

#[test]
fn each_new_instance_replaces_one_dead_one_and_prefers_that_at_its_url() {
    let mut world = two_of_three_expired();
    let report = |status| {
        let id = InstanceId::parse("c").unwrap();
        Some(Command::Heartbeat { tenant: tenant(), id, lease: None, status: Some(status), metadata: None, by: None })
    };
    world.at(111_000, report(Status::Maintenance));
    assert_eq!(world.at(112_000, report(Status::Active)), [], "a replica that returns replaces no other");
    world.at(113_000, Some(other("restart", "http://b/")));
    assert_eq!(open_problems(&world.tracker), ["a"]);
    world.at(114_000, Some(other("moved", "http://d")));
    assert_eq!(open_problems(&world.tracker), [""; 0]);
}

#[test]
fn replacement_at_another_address_before_the_expiry_ends_the_alert_soon_after_it() {
    use InstanceCondition::{Expired, Fine};
    let mut world = World::new();
    world.at(100_000, Some(register(10_000)));
    world.at(105_000, Some(other("moved", "http://b")));
    assert_eq!(world.at(110_000, EXPIRE), [(Fine, Expired)]);
    assert_eq!([world.at(139_999, None), world.at(140_000, None)], [vec![], vec![(Expired, Fine)]]);
}

#[test]
fn dismissal_ends_the_alerts_that_began_before_it_and_what_follows_from_them() {
    let mut world = two_of_three_expired();
    let fail = Command::Heartbeat {
        tenant: tenant(),
        id: InstanceId::parse("c").unwrap(),
        lease: None,
        status: Some(Status::Error),
        metadata: None,
        by: None,
    };
    world.at(111_000, Some(fail));
    let (revision, at) = (world.state.revision(), WallTime(112_000));
    let dismissal = |service: &str| [ServiceDismissal { tenant: tenant(), service: service.into(), revision, at }];
    world.tracker.dismiss(&dismissal("other"));
    assert_eq!(world.tracker.take_due(112_000, usize::MAX), []);
    world.tracker.dismiss(&dismissal("web"));
    assert_eq!(world.tracker.take_due(112_000, usize::MAX).len(), 3);

    let last = world.changes.last().unwrap().clone();
    let later = |now, seconds: u64| {
        let (revision, wall) = (Revision(revision.0 + seconds), WallTime(at.0 + seconds * 1_000));
        ConditionChange { now, revision, wall, ..last.clone() }
    };
    let conditions =
        [(InstanceCondition::Expired, 100), (InstanceCondition::Fine, 200), (InstanceCondition::Error, 300)];
    let alerts = conditions.map(|(now, seconds)| world.tracker.apply(&later(now, seconds)).is_some());
    assert_eq!(alerts, [false, false, true]);
    world.tracker.dismiss(&dismissal("web"));
    assert_eq!(open_problems(&world.tracker), ["c"]);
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

/// Registers an instance at one URL with an error, which may be a part of its start.
fn starts(world: &mut World, now: u64, name: &str) {
    let mut command = other(name, "http://a");
    if let Command::Register { status, .. } = &mut command {
        *status = Some(rollcall_registry::RegisteredStatus::Now(Status::Error));
    }
    assert_eq!(world.at(now, Some(command)), []);
}

/// Returns how many alerts the last report of an instance and its deregistration cause.
fn ends(world: &mut World, now: u64, name: &str, status: Status, mark: &str) -> usize {
    let metadata = Some(rollcall_registry::Metadata::new([(mark, MetadataValue::Text("true"))]));
    let (id, status) = (InstanceId::parse(name).unwrap(), Some(status));
    let report = Command::Heartbeat { tenant: tenant(), id: id.clone(), lease: None, status, metadata, by: None };
    let leave = Command::deregister(tenant(), id, None, Condition::None);
    [report, leave].map(|command| world.at(now, Some(command)).len()).iter().sum()
}

#[test]
fn starts_that_crash_after_their_registration_cause_one_alert() {
    let mut world = World::new();
    let alerts = [("a", 100_000), ("b", 105_000), ("c", 110_000)].map(|(name, now)| {
        starts(&mut world, now, name);
        ends(&mut world, now + 4_000, name, Status::Error, CRASHED)
    });
    assert_eq!((alerts, world.at(300_000, None)), ([1, 0, 0], vec![]));
}

#[test]
fn start_that_is_stopped_in_time_causes_no_alert() {
    let mut world = World::new();
    starts(&mut world, 100_000, "a");
    assert_eq!(ends(&mut world, 130_000, "a", Status::Maintenance, STOPPING), 0);
    assert_eq!(world.at(300_000, None), []);
}

#[test]
fn dismissal_of_a_degraded_instance_does_not_cover_its_failure() {
    let mut world = World::new();
    world.at(0, Some(register(600_000)));
    world.at(100_000, Some(heartbeat(Status::Degraded)));
    let (revision, at) = (world.state.revision(), WallTime(101_000));
    world.tracker.dismiss(&[ServiceDismissal { tenant: tenant(), service: "web".into(), revision, at }]);
    assert_eq!(world.tracker.take_due(101_000, usize::MAX).len(), 1);
    let (revision, wall, now) = (Revision(revision.0 + 1), WallTime(200_000), InstanceCondition::Error);
    let failure = ConditionChange { now, revision, wall, ..world.changes.last().unwrap().clone() };
    assert_eq!(world.tracker.apply(&failure).map(|alert| alert.now), Some(now));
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
    let change = SettingChange::OperatorMaintenance { id: id(), reason: None };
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
        let mut state = State::for_test(Options::default());
        let id = InstanceId::parse(&format!("i-{n}")).unwrap();
        let registration = Registration::new(id.clone(), ServiceName::parse("web").unwrap(), "http://a", 5_000);
        let command = Command::register(tenant(), registration.pack(), Condition::NewIncarnation);
        let proposal = Proposal { stamp: ClusterTime(1), wall: WallTime(1), commands: vec![command], once: vec![] };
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
            has_served: true,
            ending: None,
        };
        assert!(tracker.apply(&change).is_some(), "each expiry causes an alert");
    }
    assert!(tracker.take_due(2 * INTERVAL_MS, usize::MAX).is_empty());
    assert_eq!(tracker.entries.len(), TRACKED_MAX);
}
