//! Several nodes with the product's rules and one real registry. The network, the instances and the time are made up.

mod scenarios;

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rollcall_registry::registration::JsonText;
use rollcall_registry::{
    Check, CheckDefinition, CheckSource, CheckState, ClusterTime, Command, Condition, Instance, InstanceId, NewCheck,
    Options, Proposal, RegisteredChecks, Registration, ServiceName, State, Status, Subject, TenantId, Term, WallTime,
};

use super::{Attempt, Member, Ms, Prober, Reply, TICK_MS, Wanted, commands, hash, suspend_removal};
use crate::finding::{Fault, Finding, Found, Obstacle, PartKind};
use crate::plan::Plan;
use crate::{Probe, ProbeHeaders};

/// Until a node notices that it has no leader.
const NOTICE_MS: Ms = 3_000;

pub(super) fn definition(id: &str, interval_ms: u32) -> CheckDefinition {
    let probe = Probe { interval_ms, ..Probe::new("http://a/", &mut ProbeHeaders::default()).unwrap() };
    let source = CheckSource::Nodes { spec: probe.to_json().into() };
    CheckDefinition { id: id.into(), name: id.into(), notes: "".into(), source, remove_after_ms: Some(60_000) }
}

pub(super) fn plan_of(check: &Check) -> Plan {
    Probe::from_json(check.definition.spec().unwrap().json()).unwrap().plan(ProbeHeaders::default()).unwrap()
}

fn wanted(instance: &Instance) -> Wanted {
    match instance.rare.named_checks().first() {
        Some(check) => Wanted::new(check, plan_of(check)),
        None => Wanted::new(&instance.unnamed_check(), Plan::for_instance(instance, None).unwrap()),
    }
}

/// What an attempt meets.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Meets {
    AnswerAfter(Ms),
    Error,
    ClosedPort,
    Silence,
    Obstacle(Obstacle),
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum NodeFault {
    /// On the way to all instances.
    Network(Meets),
    /// From peers and instances.
    CutOff,
    Frozen,
    /// It reaches no instance, and Raft works but its other messages do not.
    Mute,
}

struct Node {
    prober: Prober,
    /// With their ends.
    attempts: Vec<(Ms, Attempt, Found)>,
    replies: Vec<(u64, Option<Reply>)>,
    /// Among which nodes the instances were last divided, and how many there were.
    divided: (Vec<u64>, usize),
}

/// All checks have a timeout of 5 s.
struct Cluster {
    now: Ms,
    random: StdRng,
    state: State,
    nodes: Vec<Node>,
    /// By id. Its first letter is the tenant.
    instances: BTreeMap<String, Meets>,
    /// And since when.
    fault: Option<(usize, NodeFault, Ms)>,
    /// The share of requests, and of replies, that get lost.
    loss: f64,
    late_ms_max: BTreeMap<TenantId, Ms>,
    /// Of the checks that renew a lease.
    failures_needed: u32,
}

fn tenant(id: &str) -> TenantId {
    TenantId::parse(&id[..1]).unwrap()
}

impl Cluster {
    /// With each node's setting `checks`.
    fn new(seed: u64, enabled: &[bool]) -> Self {
        let members: Vec<_> = (0..enabled.len() as u64).map(|id| Member { id, is_voter: true }).collect();
        let node = |(id, is_enabled): (u64, &bool)| {
            let mut prober = Prober::new(id, *is_enabled, 1_024);
            prober.set_members(&members);
            Node { prober, attempts: Vec::new(), replies: Vec::new(), divided: (Vec::new(), 0) }
        };
        Self {
            now: 1_000_000 + seed * TICK_MS,
            random: StdRng::seed_from_u64(seed),
            state: State::for_test(Options::default()),
            nodes: (0..).zip(enabled).map(node).collect(),
            instances: BTreeMap::new(),
            fault: None,
            loss: 0.0,
            late_ms_max: BTreeMap::new(),
            failures_needed: 1,
        }
    }

    fn apply(&mut self, commands: Vec<Command>) {
        let (stamp, wall) = (ClusterTime(self.now), WallTime(self.now));
        self.state.apply(Term(1), &Proposal { stamp, wall, commands, once: Vec::new() });
    }

    /// With a check that renews a lease of three intervals, or else with a named one that removes it after a minute.
    fn register(&mut self, id: &str, renews: bool, interval_ms: u32, meets: Meets) {
        let (key, ttl_ms) = (InstanceId::parse(id).unwrap(), if renews { 3 * interval_ms } else { 86_400_000 });
        let mut registration = Registration::new(key, ServiceName::parse("web").unwrap(), "http://a", ttl_ms);
        let spec = format!(r#"{{"path":"/h","renews":true,"failures_needed":{}}}"#, self.failures_needed);
        registration.extras.health_check = renews.then(|| JsonText(spec.into()));
        let command = Command::register(tenant(id), registration.pack(), Condition::None);
        let check = NewCheck {
            definition: definition("c", interval_ms),
            secret: None,
            first: CheckState::Unchecked,
            output: "".into(),
        };
        let checks = RegisteredChecks { checks: vec![check], ..RegisteredChecks::default() };
        self.apply(vec![if renews { command } else { command.with_checks(checks) }]);
        self.instances.insert(id.to_owned(), meets);
        self.nodes.iter_mut().for_each(|node| node.divided.0.clear());
    }

    fn instance(&self, id: &str) -> Option<std::sync::Arc<Instance>> {
        self.state.get(&tenant(id), &InstanceId::parse(id).unwrap()).map(|view| view.instance)
    }

    fn is_active(&self, id: &str) -> bool {
        self.instance(id).is_some_and(|instance| instance.status() == Status::Active)
    }

    fn fault_of(&self, node: usize) -> Option<NodeFault> {
        self.fault.filter(|fault| fault.0 == node).map(|fault| fault.1)
    }

    fn is_away_for(&self, node: usize, ms: Ms) -> bool {
        matches!(self.fault, Some((it, NodeFault::CutOff | NodeFault::Frozen, since)) if it == node && since + ms <= self.now)
    }

    /// Calls `verify` after each tick.
    fn run(&mut self, ms: Ms, verify: impl Fn(&Self)) {
        for _ in 0..ms / TICK_MS {
            self.now += TICK_MS;
            (0..self.nodes.len()).for_each(|node| self.tick(node));
            self.lead();
            verify(self);
        }
    }

    /// Each node divides the instances among those that it hears. It notices removals late, which saves time.
    fn divide(&mut self, index: usize) {
        let (all, node) = (0..self.nodes.len() as u64, &mut self.nodes[index]);
        let heard: Vec<_> = all.filter(|it| !node.prober.is_silent(self.now, *it)).collect();
        if node.divided.0 == heard && (node.divided.1 == self.state.len() || !self.now.is_multiple_of(5_000)) {
            return;
        }
        node.prober.targets.begin_scan();
        for instance in self.state.instances_after(None) {
            if heard.iter().max_by_key(|it| hash(**it, &instance.tenant, instance.id())) == Some(&(index as u64)) {
                let key = (instance.tenant.clone(), Subject::Instance(instance.key().1));
                node.prober.targets.set(key, vec![wanted(instance).awaiting(instance)], self.now);
            }
        }
        node.prober.targets.end_scan();
        node.divided = (heard, self.state.len());
    }

    fn tick(&mut self, index: usize) {
        let (now, fault, is_current) = (self.now, self.fault_of(index), !self.is_away_for(index, NOTICE_MS));
        if is_current {
            self.divide(index);
        }
        let node = &mut self.nodes[index];
        if matches!(fault, Some(NodeFault::Frozen | NodeFault::CutOff)) {
            // Their answers get lost, or their timers fire first.
            for (end, attempt, found) in
                node.attempts.iter_mut().filter(|(_, _, it)| it.is_ok_and(|it| it.fault().is_none()))
            {
                let (took_ms, silence) = outcome(&attempt.plan, Meets::Silence);
                (*end, *found) = (now + took_ms - TICK_MS, silence);
            }
        }
        if fault == Some(NodeFault::Frozen) {
            return;
        }
        for (_, attempt, found) in node.attempts.extract_if(.., |(end, ..)| *end <= now) {
            node.prober.end_attempt(now, &attempt, found);
        }
        node.replies.drain(..).for_each(|(to, reply)| node.prober.end_request(now, to, reply));
        for attempt in node.prober.tick(now, WallTime(now), is_current) {
            let meets = match fault {
                None => self.instances[attempt.check.key.1.name()],
                Some(NodeFault::Network(meets)) => meets,
                Some(_) => Meets::Silence,
            };
            let late_ms = self.late_ms_max.entry(attempt.check.key.0.clone()).or_default();
            *late_ms = attempt.late_ms.max(*late_ms);
            let (took_ms, found) = outcome(&attempt.plan, meets);
            node.attempts.push((now + took_ms, attempt, found));
        }
        for conclusion in node.prober.conclusions(now) {
            if !self.is_away_for(index, 0) {
                self.apply(commands(&self.state, &conclusion).into_iter().flatten().collect());
            }
            self.nodes[index].prober.end_write(now, &conclusion);
        }
        for check in self.nodes[index].prober.take_stalled() {
            let command = suspend_removal(&self.state, ClusterTime(now), &check);
            if let Some(command) = command.filter(|_| !self.is_away_for(index, 0)) {
                self.apply(vec![command]);
            }
        }
        for (to, request) in self.nodes[index].prober.requests(now) {
            let is_linked = [index, to as usize]
                .iter()
                .all(|it| matches!(self.fault_of(*it), None | Some(NodeFault::Network(_))));
            let arrives = is_linked && !self.random.random_bool(self.loss);
            let (reply, asks) = arrives.then(|| self.nodes[to as usize].prober.reply(now, request)).flatten().unzip();
            for ask in asks.into_iter().flatten() {
                if let Some(instance) = self.instance(ask.check.key.1.name()) {
                    self.nodes[to as usize].prober.add_errand(now, index as u64, ask, wanted(&instance).plan);
                }
            }
            self.nodes[index].replies.push((to, reply.filter(|_| !self.random.random_bool(self.loss))));
        }
    }

    /// A new leader begins at once, and gives no grace.
    fn lead(&mut self) {
        if (0..self.nodes.len()).any(|node| !self.is_away_for(node, 0)) {
            let up_to = ClusterTime(self.now);
            let renewals = self.state.renewals_without_failure(up_to);
            self.apply(renewals);
            self.apply(vec![Command::Expire { term: Term(1), up_to, limit: u32::MAX }]);
        }
    }
}

/// How long an attempt takes, and what it finds.
fn outcome(plan: &Plan, meets: Meets) -> (Ms, Found) {
    let (took_ms, outcome) = match meets {
        Meets::AnswerAfter(ms) => (ms, Ok(())),
        Meets::Error => (1, Err(Fault::HttpCode(503))),
        Meets::ClosedPort => (1, Err(Fault::NotListening)),
        Meets::Silence => (plan.timeout_ms.into(), Err(Fault::TimedOut { timeout_ms: plan.timeout_ms })),
        Meets::Obstacle(obstacle) => return (1, Err(obstacle)),
    };
    (took_ms, Ok(Finding::new(&[(PartKind::Endpoint, outcome)], outcome.ok().map(|()| took_ms as u32))))
}
