//! What a change costs of the history, and what one tenant's changes leave of another's.

use std::sync::Arc;

use rollcall_registry::registration::{Capability, JsonText};
use rollcall_registry::state::MemoryCheckpoint;
use rollcall_registry::{
    Change, ChangeKind, CheckDefinition, CheckSource, CheckState, ClusterTime, Command, Condition, DOWN_MS_MAX,
    Filter, HealthChange, HistoryLimits, Instance, InstanceId, Metadata, MetadataValue, NewCheck, Options, Proposal,
    Query, Ranking, RegisteredStatus, Registration, Revision, ServiceName, Sort, State, Status, Subject,
    TenancyCommand, TenantId, Term, WallTime,
};

use crate::random::Random;

const ADOPT: Command = Command::Tenancy(TenancyCommand::AdoptRules);
const EXPIRE: Command = Command::Expire { term: Term(1), up_to: ClusterTime(u64::MAX), limit: u32::MAX };

/// Stores checkpoints, and can start again from the last one.
struct Node {
    state: State,
    options: Options,
    kept: MemoryCheckpoint,
}

impl Node {
    fn before_the_rules(changes_max: usize, bytes_max: usize) -> Self {
        let options = Options { history: HistoryLimits { changes_max, bytes_max }, ..Options::default() };
        Self { state: State::for_test(options), options, kept: MemoryCheckpoint::default() }
    }

    fn new(changes_max: usize, bytes_max: usize) -> Self {
        let mut node = Self::before_the_rules(changes_max, bytes_max);
        node.apply(ADOPT);
        node
    }

    fn apply(&mut self, command: Command) {
        self.apply_after(1, command);
    }

    fn apply_after(&mut self, ms: u64, command: Command) {
        let (stamp, wall) = (self.state.now().plus_ms(ms), WallTime(self.state.wall().0 + ms));
        self.state.apply(Term(1), &Proposal { stamp, wall, commands: vec![command], once: Vec::new() });
    }

    fn restart(&mut self) {
        self.kept.write(self.state.take_delta());
        self.state = self.kept.restore(self.options).expect("a sound checkpoint");
        self.state.assert_consistent();
    }

    /// Lets the only instance of a service expire.
    fn lose(&mut self, name: &str, service: &str) {
        let agent = Registration { ttl_ms: 1_000, ..agent(service, service, 0) };
        self.apply(Command::register(tenant(name), agent.pack(), Condition::None));
        self.apply_after(2_000, EXPIRE);
    }

    fn down(&self, name: &str) -> Vec<String> {
        let now = self.state.wall();
        let lasting = self.state.downs_of(&tenant(name), now).into_iter().filter(|down| down.lasts(now));
        lasting.map(|down| down.service().to_owned()).collect()
    }

    fn changes(&self, name: &str, after: Revision) -> Option<Vec<Seen>> {
        let changes = self.state.history_of(&tenant(name)).changes_after(after)?;
        Some(changes.filter(|change| change.instance().tenant == tenant(name)).map(seen).collect())
    }
}

type Seen = (Revision, ChangeKind, WallTime, [Option<Arc<Instance>>; 2]);

fn seen(change: Change<'_>) -> Seen {
    (change.revision, change.kind, change.wall, [change.before.cloned(), change.after.cloned()])
}

fn tenant(name: &str) -> TenantId {
    TenantId::parse(name).expect("a valid tenant")
}

fn id(id: &str) -> InstanceId {
    InstanceId::parse(id).expect("a valid id")
}

fn agent(name: &str, service: &str, tool_bytes: usize) -> Registration {
    let service = ServiceName::parse(service).expect("a valid name");
    let mut agent = Registration::new(id(name), service, &format!("http://{name}"), u32::MAX);
    let detail = Some(JsonText(format!("\"{}\"", "x".repeat(tool_bytes)).into()));
    agent.capabilities = [Capability { name: "tool".into(), detail }].into();
    agent
}

fn register(name: &str, agent: &Registration) -> Command {
    Command::register(tenant(name), agent.pack(), Condition::None)
}

fn remove(name: &str, instance: &str) -> Command {
    Command::deregister(tenant(name), id(instance), None, Condition::None)
}

fn report(name: &str, instance: &str, key: &str, value: u64) -> Command {
    let metadata = Some(Metadata::new([(key, MetadataValue::Json(&value.to_string()))]));
    let status = (key != "load").then_some(if value.is_multiple_of(2) { Status::Active } else { Status::Degraded });
    Command::Heartbeat { tenant: tenant(name), id: id(instance), lease: None, status, metadata, by: None }
}

#[test]
fn p9_reports_and_statuses_do_not_count_with_the_registration() {
    let mut node = Node::new(10_000, 1 << 20);
    node.apply(register("ci", &agent("big", "big", 100_000)));
    (0..1_000).for_each(|n| node.apply(report("ci", "big", "queue", n)));
    let all = node.changes("ci", Revision(0)).expect("no change was dropped");
    node.restart();
    assert_eq!(node.changes("ci", Revision(0)), Some(all));
    let stored = &node.kept.tenant_histories[&tenant("ci")].changes;
    assert!(stored.iter().all(|(_, change)| change.bytes() < 100));
}

#[test]
fn p9_result_of_a_check_does_not_count_with_other_checks_or_reports() {
    let mut node = Node::new(10_000, 500_000);
    let of_instance = |change| {
        let subject = Subject::Instance(id("a"));
        Command::Health { tenant: tenant("ci"), subject, change, by: None }
    };
    node.apply(register("ci", &agent("a", "web", 0)));
    let long = "x".repeat(4_000);
    node.apply(report("ci", "a", &long, 0));
    for name in ["0", "1", "2", "3"] {
        let (id, notes, source) = (name.into(), long[..1_000].into(), CheckSource::Reports { ttl_ms: u32::MAX });
        let definition = CheckDefinition { id, name: name.into(), notes, source, remove_after_ms: None };
        let check = NewCheck { definition, secret: None, first: CheckState::Passing, output: long[..].into() };
        node.apply(of_instance(HealthChange::PutCheck(Box::new(check))));
    }
    for state in [CheckState::Critical, CheckState::Passing].repeat(250) {
        node.apply(of_instance(HealthChange::Report { id: "2".into(), state, output: "short".into() }));
    }
    let all = node.changes("ci", Revision(0)).expect("no change was dropped");
    assert_eq!(all.len(), 506);
    node.restart();
    assert!(node.changes("ci", Revision(0)) == Some(all));
}

#[test]
fn p10_each_of_many_busy_tenants_keeps_its_part() {
    const TENANTS: usize = 9;
    let mut node = Node::new(1_000, usize::MAX);
    let names = Vec::from_iter((0..TENANTS).map(|n| format!("t{n}")));
    for name in &names {
        node.apply(register(name, &agent("a", "web", 0)));
        (0..1_200).for_each(|n| node.apply(report(name, "a", "queue", n)));
    }
    for name in &names {
        let kept = node.changes(name, node.state.history_of(&tenant(name)).oldest_known()).unwrap().len();
        assert!(kept >= 450 / TENANTS, "{name} has {kept} changes");
    }
}

#[test]
fn p9_tools_that_replicas_share_count_once() {
    let mut node = Node::new(10_000, 1 << 20);
    for name in ["a", "b", "c"] {
        node.apply(register("ci", &agent(name, "big", 100_000)));
    }
    // The newest replica crashes again and again.
    for n in 0..100 {
        node.apply(register("ci", &agent(&format!("pod-{n}"), "big", 100_000)));
        node.apply(remove("ci", &format!("pod-{n}")));
    }
    assert_eq!(node.state.oldest_known(), Revision(0));
}

#[test]
fn p10_busy_tenant_leaves_the_history_of_another() {
    let floods: [fn(u64) -> Command; 3] = [
        |n| report("ci", "a", "queue", n),
        |n| report("ci", "a", "load", n),
        |n| register("ci", &agent("a", "big", 10_000 + n as usize)),
    ];
    for flood in floods {
        let mut node = Node::new(100, 100_000);
        node.lose("shop", "payments");
        let of_shop = node.changes("shop", Revision(0)).expect("no change was dropped");
        node.apply(register("ci", &agent("a", "big", 0)));
        (0..1_000).for_each(|n| node.apply(flood(n)));
        for _ in 0..2 {
            assert!(node.changes("ci", Revision(500)).is_none(), "the history is full");
            assert_eq!(node.changes("shop", Revision(0)).as_ref(), Some(&of_shop));
            assert_eq!(node.changes("empty", Revision(0)), Some(Vec::new()));
            node.restart();
        }
    }
}

#[test]
fn p10_outage_outlasts_the_history_an_upgrade_and_restarts() {
    let mut node = Node::before_the_rules(10, 100_000);
    node.lose("shop", "payments");
    node.restart();
    node.apply(ADOPT);
    node.lose("shop", "orders");
    node.apply(register("shop", &agent("a", "web", 0)));
    (0..100).for_each(|n| node.apply(report("shop", "a", "queue", n)));
    node.restart();
    assert_eq!(node.down("shop"), ["orders", "payments"]);

    node.apply(register("shop", &agent("b", "payments", 0)));
    node.restart();
    assert_eq!(node.down("shop"), ["orders"]);

    node.apply_after(3 * DOWN_MS_MAX, EXPIRE);
    node.restart();
    assert!(node.kept.downs.is_empty() && node.state.tenants_with_downs().is_empty());
}

#[test]
fn p10_jobs_of_one_tenant_do_not_hide_the_failed_restart_of_another() {
    let mut node = Node::new(10, 100_000);
    node.apply(register("shop", &agent("old", "payments", 0)));
    node.apply(remove("shop", "old"));
    for n in 0..25_000 {
        node.apply(register("ci", &agent("job", &format!("job-{n}"), 0)));
        node.apply(remove("ci", "job"));
    }
    let mut start = register("shop", &Registration { ttl_ms: 1_000, ..agent("new", "payments", 0) });
    if let Command::Register { status, .. } = &mut start {
        *status = Some(RegisteredStatus::Now(Status::Error));
    }
    node.apply(start);
    node.apply_after(2_000, EXPIRE);
    assert_eq!(node.down("shop"), ["payments"]);
}

/// A node with a short history, which restarts now and then, must agree with one that forgets nothing.
#[test]
fn p9_p10_each_tenant_has_all_changes_after_its_floor() {
    const TENANTS: [&str; 4] = ["a", "b", "c", "d"];
    const CHANGES_MAX: usize = 40;
    let mut spared = 0;
    for seed in 0..20 {
        let mut random = Random::new(seed);
        let mut whole = Node::before_the_rules(usize::MAX, usize::MAX);
        let mut short = Node::before_the_rules(CHANGES_MAX, random.pick(&[30_000, 1 << 30]));
        let rules_at = random.below(100);
        for step in 0..400 {
            // The tenants take turns at being the busy one.
            let name = if random.once_in(3) { random.pick(&TENANTS) } else { TENANTS[step as usize / 150] };
            let instance = random.pick(&["1", "2", "3"]);
            let command = match random.below(6) {
                _ if step == rules_at => ADOPT,
                0 => remove(name, instance),
                1 => register(name, &agent(instance, "web", random.pick(&[0, 5_000, 5_001]))),
                2 | 3 => report(name, instance, "load", step),
                _ => report(name, instance, "queue", step),
            };
            whole.apply(command.clone());
            short.apply(command);
            match random.below(20) {
                0 => short.restart(),
                1 => short.kept.write(short.state.take_delta()),
                _ => short.state.assert_consistent(),
            }
            let history = short.state.history_of(&tenant(name));
            let floor = history.oldest_known();
            spared += u64::from(floor < short.state.oldest_known());
            assert_eq!(short.changes(name, floor), whole.changes(name, floor), "seed {seed}, step {step}");

            let time = WallTime(random.below(step + 2));
            let later = |changes: Vec<Seen>| Vec::from_iter(changes.into_iter().filter(|seen| seen.2 > time));
            if let Some(revision) = history.revision_at(time) {
                assert_eq!(short.changes(name, revision), whole.changes(name, Revision(0)).map(later), "seed {seed}");
            }

            let revision = Revision(floor.0 + random.below(short.state.revision().0 - floor.0 + 1));
            let (filter, ranking) = (Filter::default(), Ranking::default());
            let query = Query { tenant: tenant(name), filter, sort: Sort::Id, ranking, after: None, limit: 9 };
            let [own, expected] = [&short, &whole].map(|node| {
                let page = node.state.query_at(&query, revision).expect("the history has that revision");
                Vec::from_iter(page.found.into_iter().map(|view| view.instance))
            });
            assert_eq!(own, expected, "seed {seed}, step {step}");
        }
    }
    assert!(spared > 1_000, "only {spared} steps had spared changes");
}
