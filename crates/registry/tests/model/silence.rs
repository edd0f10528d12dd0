//! Random commands for checks, under protection. One replica restarts at each step, so it has only what is stored.

use rollcall_registry::registration::JsonText;
use rollcall_registry::state::MemoryCheckpoint;
use rollcall_registry::{
    Basis, CheckDefinition, CheckScope, CheckSecret, CheckSource, CheckState, ClusterTime, Command, Condition,
    HealthChange, InstanceId, LeaseId, LeaseSet, LifetimeChoice, NewCheck, Options, Presence, Proposal, Protection,
    Quota, RegisteredChecks, Registration, ServiceName, SettingChange, State, Subject, TenantChecks, TenantId, Term,
    Unanswered, Verdict, WallTime,
};

use crate::random::Random;

const STATES: &[CheckState] =
    &[CheckState::Passing, CheckState::Passing, CheckState::Critical, CheckState::Unchecked];

fn tenant() -> TenantId {
    TenantId::parse("t").expect("a name")
}

fn new_check(random: &mut Random) -> NewCheck {
    let source = match random.below(8) {
        0 => CheckSource::Fixed,
        1..4 => CheckSource::Reports { ttl_ms: random.pick(&[1_000, 4_000]) },
        _ => {
            CheckSource::Nodes { spec: random.pick(&[r#"{"url":"/"}"#, r#"{"url":"http://a/"}"#]).to_owned().into() }
        }
    };
    let (id, remove_after_ms) = (random.pick(&["x", "y"]).into(), random.pick(&[None, Some(700), Some(3_000)]));
    let definition = CheckDefinition { id, name: "".into(), notes: "".into(), source, remove_after_ms };
    let secret = random.once_in(4).then(|| CheckSecret::new("secret"));
    NewCheck { definition, secret, first: random.pick(STATES), output: "".into() }
}

fn setting(random: &mut Random) -> SettingChange {
    match random.below(12) {
        0 => SettingChange::EndProtection,
        1 => SettingChange::Protection(None),
        2 => SettingChange::Checks(Some(TenantChecks { scope: CheckScope::Nobody, interval_ms: None })),
        3..6 => SettingChange::Checks(None),
        6 => SettingChange::Quota(Some(Quota { bytes: random.once_in(4).then_some(10_000), ..Quota::default() })),
        _ => SettingChange::Protection(Protection::try_from([random.pick(&[200, 700]), 1_000, 40, 2]).ok()),
    }
}

fn command(random: &mut Random, registry: &State) -> Command {
    let (tenant, id) = (tenant(), InstanceId::parse(&random.below(8).to_string()).expect("a name"));
    let machine: Box<str> = random.pick(&["m", "n"]).into();
    let subject = if random.once_in(5) { Subject::Machine(machine.clone()) } else { Subject::Instance(id.clone()) };
    let lease = registry.named(&tenant, &id, None).map_or(LeaseId(0), |instance| instance.lease);
    let check: Box<str> = random.pick(&["x", "y"]).into();
    let version = registry.check(&tenant, &subject, &check).map_or(0, |check| check.version);
    let (state, output) = (random.pick(STATES), random.pick(&["o", "p"]).into());
    let change = match random.below(32) {
        0..5 => {
            let (name, url) = (ServiceName::parse("web").expect("a name"), random.pick(&["http://a", "http://b"]));
            let mut registration = Registration::new(id, name, url, random.pick(&[2_000, 9_000]));
            registration.reap_after_ms = random.pick(&[0, 2_000]);
            registration.extras.health_check = random.once_in(3).then(|| JsonText(r#"{"renews":true}"#.into()));
            let same = registry.holder(lease).filter(|_| random.once_in(3)).map(|it| it.registration.clone());
            let checks = RegisteredChecks {
                checks: (0..random.below(3)).map(|_| new_check(random)).collect(),
                replace: random.once_in(4),
                machine: random.once_in(2).then_some(machine),
                lifetime: random.pick(&LifetimeChoice::ALL[..3]),
            };
            return Command::register(tenant, same.unwrap_or(registration.pack()), Condition::None)
                .with_checks(checks);
        }
        5 => return Command::ChangeSetting { tenant, change: setting(random), by: None },
        6 if random.once_in(4) => return Command::EndOutage,
        6 => return Command::observe_unnamed(tenant, id, lease, CheckState::NotRun),
        7..9 => return Command::observe_unnamed(tenant, id, lease, random.pick(&Verdict::ALL[..4]).into()),
        9..11 => return Command::Renew { tenant, leases: LeaseSet::new(vec![lease]), by: None },
        11..19 => {
            let (id, version, state, output) = match random.once_in(4) {
                true => ("".into(), lease.0, random.pick(&Verdict::ALL[..3]).into(), "".into()),
                false => (check, version, CheckState::Critical, output),
            };
            let basis = random.pick(&[Basis::Silence, Basis::Silence, Basis::Obstacle]);
            return Command::Unanswered {
                tenant,
                subject,
                finding: Unanswered { id, version, state, output, basis, wait_ms: 500 }.into(),
            };
        }
        19..21 => HealthChange::PutCheck(new_check(random).into()),
        21 if random.once_in(2) => HealthChange::SetMachine(machine),
        21 => HealthChange::RemoveCheck { id: check },
        22..27 => HealthChange::Report { id: check, state, output },
        _ => HealthChange::Observe { id: check, version, state, output },
    };
    Command::Health { tenant, subject, change, by: None }
}

#[test]
fn p2_silent_checks_are_held_alike_after_restarts_and_none_for_ever() {
    // The step that adopts the rules for checks, for each seed. The last log begins with old entries.
    let adoption_steps = [0, 0, 0, 0, 100];
    let mut held = 0;
    for (seed, adoption_step) in (0..).zip(adoption_steps) {
        let (mut random, mut kept, mut now) = (Random::new(seed), MemoryCheckpoint::default(), 0);
        let mut states = [(); 2].map(|()| State::new(Options::default()));
        for step in 0..560 {
            now += if step < 500 { random.below(120) } else { 1_500 };
            let (stamp, wall) = (ClusterTime(now), WallTime(now));
            let mut commands = Vec::from_iter((step == adoption_step).then_some(Command::AdoptCheckRules));
            commands.extend((step < 500).then(|| command(&mut random, &states[0])));
            commands.push(Command::Expire { term: Term(1), up_to: stamp, limit: random.pick(&[0, 1, 99, 99]) });
            let proposal = Proposal { stamp, wall, commands, once: Vec::new() };
            let [first, second] = states.each_mut().map(|state| {
                (state.apply(Term(1), &proposal), state.digest(), state.usage(&tenant()), state.next_due_by(stamp))
            });
            assert_eq!(first, second, "seed {seed}: {proposal:?}");
            kept.write(states[1].take_delta());
            states[1] = kept.restore(Options::default()).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
            states.iter().for_each(State::assert_consistent);
            held += states[0].instances_after(None).filter(|it| it.presence == Presence::Held).count();
        }
        assert_eq!((states[0].suspects(), states[0].tenants_protected()), (0, 0), "seed {seed}");
    }
    assert!(held > 100 * adoption_steps.len(), "holds were hardly tested: {held}");
}
