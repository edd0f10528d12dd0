//! A naive model of named checks, machines and orders with an author. It stores no status, deadline or copy: it derives
//! all from the times of the last reports. One replica restarts often.

use std::collections::BTreeMap;

use rollcall_registry::state::MemoryCheckpoint;
use rollcall_registry::{
    CheckDefinition, CheckSecret, CheckSource, CheckState, ClientOrder, ClusterTime, Command, Condition,
    HealthChange, InstanceId, LifetimeChoice, NewCheck, Options, OrderKind, Proposal, RegisteredChecks, Registration,
    ServiceName, SettingChange, State, Status, Subject, TenantId, Term, WallTime,
};

use crate::random::Random;

const IDS: [&str; 4] = ["a", "b", "c", "d"];
const MACHINES: [&str; 2] = ["m", "n"];
/// Each check with its TTL. The leases are shorter, so the state machine renews them.
const CHECKS: [(&str, u32); 2] = [("x", 30), ("y", 70)];
const LEASE_MS: u32 = 7;
const REMOVE_AFTER_MS: u32 = 25;

struct Reported {
    state: CheckState,
    at: u64,
    /// The last time at which it was new, or was not failing.
    good_at: u64,
}

#[derive(Default)]
struct Entry {
    checks: BTreeMap<(&'static str, u32), Reported>,
    in_maintenance: bool,
    machine: &'static str,
}

impl Entry {
    fn put(&mut self, check: (&'static str, u32), first: CheckState, now: u64) {
        self.checks.entry(check).or_insert(Reported { state: first, at: now, good_at: now }).at = now;
    }
}

struct Model {
    /// Instances and machines.
    entries: BTreeMap<&'static str, Entry>,
    ordered_by_operator: Vec<&'static str>,
}

fn tenant() -> TenantId {
    TenantId::parse("t").expect("a name")
}

fn id(name: &str) -> InstanceId {
    InstanceId::parse(name).expect("a name")
}

fn new_check((id, ttl_ms): (&str, u32), first: CheckState) -> NewCheck {
    let (source, remove_after_ms) = (CheckSource::Reports { ttl_ms }, Some(REMOVE_AFTER_MS));
    let definition = CheckDefinition { id: id.into(), name: "".into(), notes: "".into(), source, remove_after_ms };
    NewCheck { definition, secret: Some(CheckSecret::new(id)), first, output: "".into() }
}

impl Model {
    /// Applies a random request, and returns its command.
    fn request(&mut self, random: &mut Random, now: u64) -> Command {
        use CheckState::{Critical, Passing, Unchecked, Warning};
        let (name, machine, check) = (random.pick(&IDS), random.pick(&MACHINES), random.pick(&CHECKS));
        let state = random.pick(&[Passing, Passing, Passing, Warning, Critical, Unchecked]);
        let setting = |change| Command::ChangeSetting { tenant: tenant(), change, by: None };
        match random.below(24) {
            0..4 => {
                let (entry, replace) = (self.entries.entry(name).or_default(), random.once_in(3));
                entry.checks.retain(|known, _| !replace || *known == check);
                entry.put(check, state, now);
                entry.machine = machine;
                let (service, url) =
                    (ServiceName::parse("web").expect("a name"), random.pick(&["http://a", "http://b"]));
                let registration = Registration::new(id(name), service, url, LEASE_MS).pack();
                let (checks, machine) = (vec![new_check(check, state)], Some(machine.into()));
                let checks = RegisteredChecks { checks, replace, machine, lifetime: LifetimeChoice::LeaseOrChecks };
                Command::register(tenant(), registration, Condition::None).with_checks(checks)
            }
            4 => {
                self.entries.remove(name);
                Command::deregister(tenant(), id(name), None, Condition::None)
            }
            5 => {
                self.ordered_by_operator.extend(self.entries.contains_key(name).then_some(name));
                setting(SettingChange::OperatorMaintenance { id: id(name), reason: None })
            }
            6..9 => {
                self.ordered_by_operator.retain(|ordered| *ordered != name);
                self.entries.entry(name).and_modify(|entry| entry.in_maintenance = false);
                setting(SettingChange::LiftOrder { id: id(name), kind: OrderKind::Maintenance })
            }
            draw => {
                let subject = if draw < 13 { Subject::Machine(machine.into()) } else { Subject::Instance(id(name)) };
                let mut unknown = Entry::default();
                let entry = self.entries.get_mut(subject.name()).unwrap_or(&mut unknown);
                let change = match random.below(6) {
                    0 => {
                        entry.put(check, state, now);
                        HealthChange::PutCheck(new_check(check, state).into())
                    }
                    1 => {
                        entry.checks.remove(&check);
                        HealthChange::RemoveCheck { id: check.0.into() }
                    }
                    2 => {
                        entry.in_maintenance = random.once_in(4);
                        let maintenance = entry.in_maintenance.then_some(None);
                        HealthChange::Order(ClientOrder { maintenance, ..ClientOrder::default() })
                    }
                    _ => {
                        entry.checks.entry(check).and_modify(|known| (known.state, known.at) = (state, now));
                        HealthChange::Report { id: check.0.into(), state, output: "".into() }
                    }
                };
                Command::Health { tenant: tenant(), subject, change, by: None }
            }
        }
    }

    fn pass_time(&mut self, now: u64) {
        for ((_, ttl_ms), check) in self.entries.values_mut().flat_map(|entry| &mut entry.checks) {
            if matches!(check.state, CheckState::Passing | CheckState::Warning) {
                check.good_at = now;
            }
            if now >= check.at + u64::from(*ttl_ms) {
                check.state = CheckState::Expired;
            }
        }
        let is_recent = |check: &Reported| now < check.good_at + u64::from(REMOVE_AFTER_MS);
        self.entries.retain(|name, entry| MACHINES.contains(name) || entry.checks.values().all(is_recent));
    }

    fn status(&self, name: &'static str) -> Option<Status> {
        let own = self.entries.get(name)?;
        let machine = &self.entries[own.machine];
        let has = |state| own.checks.values().chain(machine.checks.values()).any(|check| check.state == state);
        Some(if own.in_maintenance || machine.in_maintenance || self.ordered_by_operator.contains(&name) {
            Status::Maintenance
        } else if has(CheckState::Unchecked) || has(CheckState::Critical) || has(CheckState::Expired) {
            Status::Error
        } else if has(CheckState::Warning) {
            Status::Degraded
        } else {
            Status::Active
        })
    }
}

#[test]
fn p2_p3_p16_status_follows_named_checks_machines_and_orders() {
    let mut seen = BTreeMap::<_, u32>::new();
    for seed in 0..10 {
        let entries = MACHINES.map(|name| (name, Entry::default())).into();
        let (mut random, mut model) = (Random::new(seed), Model { entries, ordered_by_operator: Vec::new() });
        let (mut states, mut kept) =
            ([(); 2].map(|()| State::for_test(Options::default())), MemoryCheckpoint::default());
        for now in 1..500 {
            let (stamp, wall) = (ClusterTime(now), WallTime(now));
            model.pass_time(now);
            let expire = Command::Expire { term: Term(1), up_to: stamp, limit: u32::MAX };
            let commands = vec![expire, model.request(&mut random, now)];
            let proposal = Proposal { stamp, wall, commands, once: Vec::new() };
            let [first, second] = states.each_mut().map(|state| (state.apply(Term(1), &proposal), state.digest()));
            assert_eq!(first, second, "seed {seed}: {proposal:?}");
            if random.once_in(40) {
                kept.write(states[1].take_delta());
                states[1] = kept.restore(Options::default()).unwrap();
                states.iter().for_each(State::assert_consistent);
            }
            for name in IDS {
                let instance = states[1].named(&tenant(), &id(name), None);
                let status = instance.map(|instance| instance.status());
                assert_eq!(status, model.status(name), "seed {seed}: {instance:?} after {proposal:?}");
                *seen.entry(status).or_default() += 1;
            }
        }
    }
    assert!(seen.len() == 5 && seen.values().all(|count| *count > 200), "a status was hardly tested: {seen:?}");
}
