//! Services that are down, and orders with a filter. A replica that restarts after each entry must know the same.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_registry::state::MemoryCheckpoint;
use rollcall_registry::{
    Cause, CheckDefinition, CheckSource, CheckState, ClientOrder, ClusterTime, Command, Condition, DOWN_MS_MAX, Down,
    EndedBy, HealthChange, InstanceId, LeaseId, LifetimeChoice, Metadata, MetadataValue, NewCheck, Options,
    OrderFilter, Outcome, Proposal, Refusal, RegisteredChecks, RegisteredStatus, Registration, ServiceName,
    SettingChange, State, Status, Subject, TenantId, Term, VersionRange, Viewer, WallTime, marks,
};

use crate::random::Random;

const EXPIRE: Command = Command::Expire { term: Term(1), up_to: ClusterTime(u64::MAX), limit: u32::MAX };
const LONG_MS: u32 = u32::MAX;

struct World {
    state: State,
    restarted: State,
    kept: MemoryCheckpoint,
    now: u64,
}

impl World {
    fn new() -> Self {
        let [state, restarted] = [1, 2].map(|seed| State::for_test(Options { seed, ..Options::default() }));
        Self { state, restarted, kept: MemoryCheckpoint::default(), now: 0 }
    }

    fn apply(&mut self, commands: impl IntoIterator<Item = Command>) -> Vec<Outcome> {
        self.now += 1_000;
        let (stamp, wall) = (ClusterTime(self.now), WallTime(self.now));
        let proposal = Proposal { stamp, wall, commands: commands.into_iter().collect(), once: Vec::new() };
        let outcomes = self.state.apply(Term(1), &proposal);
        self.restarted.apply(Term(1), &proposal);
        self.kept.write(self.restarted.take_delta());
        self.restarted = self.kept.restore(Options::default()).expect("a sound checkpoint");
        self.state.assert_consistent();
        assert_eq!(self.state.digest(), self.restarted.digest());
        for at in [wall, WallTime(self.now + 100_000)] {
            assert_eq!(self.state.downs_of(&tenant(), at), self.restarted.downs_of(&tenant(), at), "{proposal:?}");
        }
        outcomes
    }

    fn down(&self) -> BTreeMap<String, Cause> {
        self.down_after(0)
    }

    /// If nothing changes for so long.
    fn down_after(&self, ms: u64) -> BTreeMap<String, Cause> {
        let at = WallTime(self.now + ms);
        let lasting = self.state.downs_of(&tenant(), at).into_iter().filter(|down| down.lasts(at));
        lasting.map(|down| (down.service().to_owned(), down.cause)).collect()
    }

    fn downs(&self) -> Vec<Down> {
        self.state.downs_of(&tenant(), WallTime(self.now))
    }

    fn offered(&self) -> u64 {
        self.state.count_offered(&tenant(), "web", &Viewer::All)
    }
}

fn tenant() -> TenantId {
    TenantId::parse("t").expect("a name")
}

fn id(text: &str) -> InstanceId {
    InstanceId::parse(text).expect("an id")
}

fn service(name: &str) -> ServiceName {
    ServiceName::parse(name).expect("a name")
}

fn register(instance: &str, name: &str, host: &str, ttl_ms: u32) -> Command {
    let mut registration = Registration::new(id(instance), service(name), &format!("http://{host}:80/"), ttl_ms);
    registration.version = Some("1.2.0".into());
    Command::register(tenant(), registration.pack(), Condition::NewIncarnation)
}

fn report(instance: &str, status: Status, (key, text): (&str, &str)) -> Command {
    let metadata = Some(Metadata::new([(key, MetadataValue::Text(text))]));
    Command::Heartbeat { tenant: tenant(), id: id(instance), lease: None, status: Some(status), metadata, by: None }
}

fn crash(instance: &str) -> Command {
    report(instance, Status::Error, (marks::CRASHED, "exit code 1"))
}

fn leave(instance: &str) -> Command {
    Command::deregister(tenant(), id(instance), None, Condition::None)
}

fn setting(change: SettingChange) -> Command {
    Command::ChangeSetting { tenant: tenant(), change, by: None }
}

fn host(host: &str) -> Box<OrderFilter> {
    Box::new(OrderFilter { host: Some(host.into()), name: None, version: None })
}

fn order(filter: Box<OrderFilter>) -> Command {
    setting(SettingChange::GiveFilterOrder { filter, reason: None, orders_seen: None })
}

#[test]
fn only_the_failure_of_the_last_instance_takes_a_service_down() {
    let other = || register("b", "web", "b", LONG_MS);
    let stop = |instance| report(instance, Status::Degraded, (marks::STOPPING, "true"));
    let error = || report("a", Status::Error, ("note", "x"));
    for (commands, cause) in [
        (vec![EXPIRE], Some(Cause::Expiry)),
        (vec![crash("a"), leave("a")], Some(Cause::Crash)),
        (vec![error()], Some(Cause::Report)),
        (vec![other(), stop("b"), crash("a"), leave("b")], Some(Cause::Crash)),
        (vec![order(host("a")), error(), setting(SettingChange::LiftFilterOrder(host("a")))], Some(Cause::Report)),
        (vec![order(host("a")), error()], None),
        (vec![error(), order(host("a"))], None),
        (vec![error(), leave("a")], None),
        (vec![leave("a")], None),
        (vec![stop("a"), EXPIRE], None),
        (vec![order(host("a")), EXPIRE], None),
        (vec![other(), EXPIRE, leave("b")], None),
        (vec![EXPIRE, other()], None),
    ] {
        let mut world = World::new();
        world.apply([register("a", "web", "a", 500)]);
        commands.iter().for_each(|command| drop(world.apply([command.clone()])));
        assert_eq!(world.down().get("web").copied(), cause, "{commands:?}");
    }
}

#[test]
fn failed_first_check_counts_only_if_the_service_was_just_down() {
    for (end, cause) in [(crash("a"), Some(Cause::Check)), (leave("a"), None)] {
        let mut world = World::new();
        world.apply([register("a", "web", "a", LONG_MS), end]);
        let mut checked = Registration::new(id("b"), service("web"), "http://b:80/", LONG_MS);
        checked.extras.health_check = Some(rollcall_registry::registration::JsonText("{}".into()));
        world.apply([Command::register(tenant(), checked.pack(), Condition::None)]);
        assert!(world.down().is_empty());
        let lease = LeaseId(world.state.revision().0);
        world.apply([Command::observe_unnamed(tenant(), id("b"), lease, CheckState::Critical)]);
        assert_eq!((world.offered(), world.down().get("web").copied()), (0, cause));
    }
}

#[test]
fn crash_at_the_start_is_one_outage_of_a_service_that_has_served() {
    let failed_start = |instance: &str| {
        let mut command = register(instance, "web", "a", LONG_MS);
        if let Command::Register { status, .. } = &mut command {
            *status = Some(RegisteredStatus::Now(Status::Error));
        }
        [command, crash(instance), leave(instance)]
    };
    let mut world = World::new();
    world.apply(failed_start("first"));
    world.apply([register("good", "web", "a", LONG_MS)]);
    world.apply(failed_start("beside"));
    world.apply([leave("good")]);
    assert_eq!(world.downs(), []);
    world.apply(failed_start("broken"));
    world.apply(failed_start("again"));
    let downs = world.downs().into_iter().map(|down| (down.instance.key().1, down.cause, down.end));
    assert_eq!(downs.collect::<Vec<_>>(), [(id("broken"), Cause::Crash, None)]);
}

fn register_as(instance: &str, status: Status, mark: Option<&str>) -> Command {
    let mut registration = Registration::new(id(instance), service("web"), "http://a:80/", LONG_MS);
    registration.metadata = Metadata::new(mark.map(|mark| (mark, MetadataValue::Text("x"))));
    let mut command = Command::register(tenant(), registration.pack(), Condition::NewIncarnation);
    if let Command::Register { status: registered, .. } = &mut command {
        *registered = Some(RegisteredStatus::Now(status));
    }
    command
}

fn register_with_check(instance: &str, first: CheckState) -> Command {
    let (id, source) = ("c".into(), CheckSource::Reports { ttl_ms: 3_600_000 });
    let definition = CheckDefinition { id, name: "".into(), notes: "".into(), source, remove_after_ms: None };
    let check = NewCheck { definition, secret: None, first, output: "".into() };
    let mut command = register(instance, "web", "a", LONG_MS);
    if let Command::Register { checks, .. } = &mut command {
        *checks = Some(Box::new(RegisteredChecks {
            checks: vec![check],
            replace: true,
            machine: None,
            lifetime: LifetimeChoice::Lease,
        }));
    }
    command
}

/// A service whose only instance was stopped in order.
fn stopped() -> World {
    let mut world = World::new();
    world.apply([register("old", "web", "a", LONG_MS)]);
    world.apply([report("old", Status::Degraded, (marks::STOPPING, "true")), leave("old")]);
    world
}

#[test]
fn start_that_never_succeeds_is_an_outage_after_its_minute_if_the_service_has_served() {
    for (start, cause) in [
        (register_with_check("new", CheckState::Unchecked), Cause::Start),
        (register_with_check("new", CheckState::Critical), Cause::Start),
        (register_as("new", Status::Error, Some(marks::STARTING)), Cause::Start),
        (register_as("new", Status::Maintenance, Some(marks::STARTING)), Cause::Start),
        (register_as("new", Status::Error, None), Cause::Report),
    ] {
        let (mut world, mut first) = (stopped(), World::new());
        first.apply([start.clone()]);
        assert!(first.down_after(100_000).is_empty() && world.down_after(100_000).is_empty(), "{start:?}");
        world.apply([start.clone()]);
        assert!(world.down_after(59_999).is_empty(), "{start:?}");
        assert_eq!(world.down_after(60_000).get("web"), Some(&cause), "{start:?}");
        world.now += 70_000;
        world.apply([register("good", "web", "b", LONG_MS)]);
        assert_eq!(world.downs()[0].end.map(|end| end.by), Some(EndedBy::Serving));
    }
    let mut world = stopped();
    world.apply([register_as("new", Status::Error, Some(marks::REASON))]);
    assert_eq!(world.down().get("web"), Some(&Cause::Start), "its supervisor has waited already");
}

#[test]
fn start_that_succeeds_or_is_stopped_in_time_leaves_no_trace() {
    for end in [register("good", "web", "b", LONG_MS), leave("new"), order(host("a"))] {
        let mut world = stopped();
        world.apply([register_with_check("new", CheckState::Unchecked)]);
        world.now += 55_000;
        world.apply([end.clone()]);
        world.now += 5_000;
        assert!(world.downs().is_empty() && world.down_after(100_000).is_empty(), "{end:?}");
    }
}

#[test]
fn start_keeps_its_minute_if_its_lease_lapses_before_its_first_report() {
    let (mut world, mut start) = (stopped(), register_with_check("new", CheckState::Critical));
    if let Command::Register { registration, .. } = &mut start {
        let mut brief = Registration::new(id("new"), service("web"), "http://a:80/", 10_000);
        brief.reap_after_ms = LONG_MS;
        *registration = brief.pack();
    }
    world.apply([start]);
    world.now += 10_000;
    world.apply([Command::Expire { term: Term(1), up_to: ClusterTime(world.now + 1_000), limit: 9 }]);
    assert!(world.down_after(48_000).is_empty());
    assert_eq!(world.down_after(49_000).get("web"), Some(&Cause::Expiry));
}

#[test]
fn starts_that_follow_each_other_are_one_outage_which_ends_when_they_do() {
    let mut world = stopped();
    for attempt in 0..6 {
        world.apply([register_with_check(&format!("try-{attempt}"), CheckState::Unchecked)]);
        world.now += 25_000;
        world.apply([leave(&format!("try-{attempt}"))]);
        assert_eq!(world.down().len(), usize::from(attempt >= 2), "attempt {attempt}");
    }
    assert!(!world.downs()[0].is_repeated && world.down_after(15_000).is_empty());
    world.now += 20_000;
    world.apply([register_with_check("later", CheckState::Unchecked)]);
    assert!(world.down_after(59_000).is_empty(), "a later start gets a minute of its own");
}

#[test]
fn orderly_stop_of_the_last_working_instance_leaves_the_service_to_the_failing_ones() {
    let beside_broken = || {
        let mut world = World::new();
        world.apply([register("a", "web", "a", LONG_MS), register("b", "web", "b", LONG_MS)]);
        world.apply([report("a", Status::Error, ("note", "x"))]);
        world.apply([leave("b")]);
        world
    };
    assert_eq!(beside_broken().down_after(10_000).get("web"), Some(&Cause::Report));
    let mut scaled_to_zero = beside_broken();
    scaled_to_zero.apply([leave("a")]);
    assert!(scaled_to_zero.down_after(11_000).is_empty());
}

#[test]
fn service_stays_down_when_its_failed_instance_is_cleared_away() {
    let mut world = World::new();
    world.apply([register("a", "web", "a", LONG_MS), report("a", Status::Error, ("note", "x"))]);
    world.now += 60_000;
    world.apply([report("a", Status::Maintenance, (marks::STOPPING, "true")), leave("a")]);
    assert_eq!(world.down_after(100_000).len(), 1);
}

#[test]
fn expiry_ends_the_wait_for_an_orderly_stop() {
    let mut world = World::new();
    world.apply([register("a", "web", "a", 1_500), report("a", Status::Error, ("note", "x"))]);
    world.apply([]);
    assert!(world.downs()[0].may_be_orderly(WallTime(world.now)));
    world.apply([EXPIRE]);
    assert!(world.state.is_empty() && !world.downs()[0].may_be_orderly(WallTime(world.now)));
}

#[test]
fn down_services_agree_with_a_model_however_entries_group_the_changes() {
    for seed in 0..20 {
        let (mut world, mut random) = (World::new(), Random::new(seed));
        let (mut serving, mut down) = (BTreeMap::new(), BTreeSet::new());
        for _ in 0..40 {
            let commands = (0..random.pick(&[1, 2, 6])).map(|_| {
                let (instance, name) = (random.pick(&["a", "b", "c", "d"]), random.pick(&["web", "db"]));
                let served = serving.remove(instance);
                if random.once_in(2) {
                    serving.insert(instance, name);
                    down.remove(name);
                    register(instance, name, "h", LONG_MS)
                } else if random.once_in(2) {
                    down.extend(served.filter(|name| !serving.values().any(|other| other == name)));
                    crash(instance)
                } else {
                    leave(instance)
                }
            });
            world.apply(commands);
            assert!(world.down().keys().eq(&down), "seed {seed}: {:?} is not {down:?}", world.down());
        }
    }
}

#[test]
fn dismissal_ends_one_failure_and_a_day_any() {
    let mut world = World::new();
    let fail = || [register("a", "web", "a", LONG_MS), crash("a")];
    world.apply(fail());
    world.apply([setting(SettingChange::DismissService(service("web")))]);
    assert!(world.down().is_empty());
    world.apply(fail());
    assert_eq!(world.down().len(), 1);
    assert!(world.down_after(DOWN_MS_MAX).is_empty());
}

#[test]
fn p11_tenant_with_a_name_for_each_job_keeps_its_latest_failures() {
    let mut world = World::new();
    world.apply((0..2_500).map(|job| register(&format!("j{job}"), &format!("job-{job}"), "h", 500)));
    world.apply([EXPIRE]);
    assert!((900..=1_000).contains(&world.down().len()) && world.down().contains_key("job-2499"));
}

#[test]
fn p10_p11_failures_of_large_tenants_displace_none_of_a_small_one() {
    let mut world = World::new();
    world.apply([register("a", "web", "a", LONG_MS), crash("a")]);
    let job = |n: u32| {
        let (tenant, name) = (TenantId::parse(&format!("t{}", n / 1_000)).expect("a name"), format!("j{n}"));
        Command::register(
            tenant,
            Registration::new(id(&name), service(&name), "http://h", 500).pack(),
            Condition::None,
        )
    };
    // Restarts would take long with so many changes.
    for (at, commands) in [(2_000, (0..17_000).map(job).collect()), (3_000, vec![EXPIRE])] {
        world
            .state
            .apply(Term(1), &Proposal { stamp: ClusterTime(at), wall: WallTime(at), commands, once: Vec::new() });
    }
    let all: usize =
        world.state.tenants_with_downs().iter().map(|tenant| world.state.downs_of(tenant, WallTime(0)).len()).sum();
    assert!((10_000..16_000).contains(&all) && world.down().contains_key("web"), "{all}");
}

#[test]
fn order_reaches_present_instances_in_steps_and_new_ones_at_once() {
    let mut world = World::new();
    world.apply((0..600).map(|n| register(&format!("i{n}"), "web", "Box.", LONG_MS)));
    world.apply([order(host("box")), register("z", "web", "box", LONG_MS)]);
    assert_eq!(world.offered(), 600 - 256);
    for (command, offered) in [(order(host("box")), 0), (setting(SettingChange::LiftFilterOrder(host("box"))), 601)] {
        world.apply([command]);
        while world.state.next_due_by(ClusterTime(world.now)).is_some() {
            world.apply([EXPIRE]);
        }
        assert_eq!(world.offered(), offered);
    }
    assert!(world.kept.tables.filter_orders.is_empty());
}

#[test]
fn instance_stays_out_while_any_order_matches() {
    let version = |range| {
        Box::new(OrderFilter { host: None, name: Some(service("web")), version: VersionRange::parse(range).ok() })
    };
    let mut world = World::new();
    for (command, offered) in [
        (register("a", "web", "[FD00:0::7]", LONG_MS), 1),
        (order(version("1.1")), 1),
        (order(version("^1.2")), 0),
        (order(host("fd00::7")), 0),
        (setting(SettingChange::LiftFilterOrder(version("^1.2"))), 0),
        (register("a", "web", "pod", LONG_MS), 1),
        (order(host("worker-1")), 1),
        (report("a", Status::Active, (marks::MACHINE, "Worker-1")), 0),
    ] {
        world.apply([command.clone()]);
        assert_eq!(world.offered(), offered, "{command:?}");
    }
    let outrun = setting(SettingChange::GiveFilterOrder { filter: host("b"), reason: None, orders_seen: Some(2) });
    assert_eq!(world.apply([outrun]), [Outcome::Refused(Refusal::ConditionFailed { current: None })]);
}

#[test]
fn machine_covers_its_address_only_on_command_and_is_forgotten_when_idle() {
    let change = HealthChange::Order(ClientOrder { maintenance: Some(None), ..ClientOrder::default() });
    let maintenance =
        Command::Health { tenant: tenant(), subject: Subject::Machine("10.0.0.7".into()), change, by: None };
    let (mut world, start) = (World::new(), || register("a", "web", "10.0.0.7", LONG_MS));
    world.apply([start(), maintenance]);
    assert_eq!(world.offered(), 1, "the order alone covers only instances that name the machine");
    world.apply([setting(SettingChange::CoverMachine("10.0.0.7".into()))]);
    for (before, offered) in [(start(), 0), (leave("a"), 1)] {
        world.now += 4 * DOWN_MS_MAX;
        world.apply([before, EXPIRE, start()]);
        assert_eq!(world.offered(), offered);
    }
}
