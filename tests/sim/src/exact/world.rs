//! The simulated world: one queue of events, ordered by time.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::rc::Rc;
use std::time::Duration;

use rollcall_registry::{Outcome, Revision};
use rollcall_replica::SubmitError;
use tokio::time::Instant;

use super::checker::{Checker, DRIFT_PPM_MAX};
use super::clients::{AGENTS, Agent, Operation, Watcher};
use super::disk::Disk;
use super::faults::{FAULT_PERIOD_MS, Fault, FaultKind, Target};
use super::flaw::Flaw;
use super::member::{Member, NodeMessage, Now, Output, Requester, Start, Timer};
use super::net::Network;
use super::raft::{MS, Node};
use super::rewrite::{Rewriter, all_instances};
use crate::random::Random;

/// How long the nodes may take to settle after the last fault. This covers the longest lease and its removal, one
/// second, a few elections, and the grace period.
const RECOVERY_MS: u64 = 14_000;

/// The last part of that time, in which cluster time must keep pace with the world's clock.
const SETTLED_MS: u64 = 4_000;

/// The maximum duration of a flush, for fast and slower disks.
const FLUSHES_MAX: &[u64] = &[500, 2_500, 30 * MS];
const FLUSH_MAX_SLOW: u64 = 250 * MS;

pub(crate) enum Event {
    Timer(Node, u64, Timer),
    Deliver(Node, Node, NodeMessage),
    CallFailed(Node, u64, u64, bool),
    Begin(usize),
    End(usize),
    /// An agent sends a request.
    Agent(usize),
    Ask(Node, u64),
    /// A node's answer reaches an agent.
    Hear(u64, Result<Outcome, SubmitError>, u64),
    HangUp(Node, u64),
    Read,
    Watch(usize),
    EndFaults,
    CheckSettled,
}

pub(crate) struct Scheduled(u64, u64, Event);

impl PartialEq for Scheduled {
    fn eq(&self, other: &Self) -> bool {
        (self.0, self.1) == (other.0, other.1)
    }
}

impl Eq for Scheduled {}

impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Scheduled {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.0, self.1).cmp(&(other.0, other.1))
    }
}

/// A machine with its running process, or with the disk that the process left.
pub(crate) struct Machine {
    pub(crate) member: Option<Member>,
    pub(crate) disk: Disk,
    pub(crate) drift_ppm: i64,
    pub(crate) paused: u32,
    pub(crate) down: u32,
    pub(crate) slow: u32,
    pub(crate) flush_max: u64,
    /// Events that arrived during the pause.
    pub(crate) backlog: Vec<Event>,
}

pub(crate) struct World {
    pub(crate) now: u64,
    pub(crate) epoch: Instant,
    pub(crate) queue: BinaryHeap<Reverse<Scheduled>>,
    pub(crate) scheduled: u64,
    pub(crate) random: Random,
    pub(crate) machines: Vec<Machine>,
    pub(crate) network: Network,
    pub(crate) agents: Vec<Agent>,
    pub(crate) watchers: Vec<Watcher>,
    pub(crate) operations: BTreeMap<u64, Operation>,
    pub(crate) reads: BTreeMap<u64, (u64, u64)>,
    pub(crate) asked: u64,
    pub(crate) faults: Vec<Fault>,
    /// The nodes that each fault affected.
    pub(crate) affected: Vec<Vec<Node>>,
    pub(crate) checker: Checker,
    pub(crate) rewriter: Rc<Rewriter>,
    pub(crate) flaw: Option<Flaw>,
    pub(crate) outage_since: Option<u64>,
    pub(crate) faults_active: bool,
    pub(crate) settled_at: Option<u64>,
    pub(crate) events: u64,
}

impl World {
    pub(crate) fn new(seed: u64, nodes: u64, faults: Vec<Fault>, flaw: Option<Flaw>) -> Self {
        let mut random = Random::new(seed);
        let rewriter = Rc::new(Rewriter::new(flaw));
        let network = Network::new(random.fork());
        let agents = (0..AGENTS).map(|_| Agent::new(&mut random, nodes)).collect();
        let watcher = |random: &mut Random| Watcher {
            node: random.between(1, nodes),
            revision: Revision(0),
            present: BTreeMap::new(),
            synced: true,
        };
        let watchers = (0..3).map(|_| watcher(&mut random)).collect();
        let machine = |random: &mut Random| Machine {
            member: None,
            disk: Disk::default(),
            drift_ppm: random.below(2 * DRIFT_PPM_MAX + 1).cast_signed() - DRIFT_PPM_MAX.cast_signed(),
            paused: 0,
            down: 0,
            slow: 0,
            flush_max: random.pick(FLUSHES_MAX),
            backlog: Vec::new(),
        };
        let machines = (0..nodes).map(|_| machine(&mut random)).collect();
        let affected = vec![Vec::new(); faults.len()];
        let mut world = Self {
            now: 0,
            epoch: Instant::now() + Duration::from_secs(1 << 20),
            queue: BinaryHeap::new(),
            scheduled: 0,
            random,
            machines,
            network,
            agents,
            watchers,
            operations: BTreeMap::new(),
            reads: BTreeMap::new(),
            asked: 0,
            faults,
            affected,
            checker: Checker::new(rewriter.clone()),
            rewriter,
            flaw,
            outage_since: None,
            faults_active: true,
            settled_at: None,
            events: 0,
        };
        (1..=nodes).for_each(|node| world.start(node));
        for n in 0..world.faults.len() {
            let Fault { at_ms, for_ms, .. } = world.faults[n];
            world.schedule(at_ms * MS, Event::Begin(n));
            world.schedule((at_ms + for_ms) * MS, Event::End(n));
        }
        for agent in 0..world.agents.len() {
            let at = world.random.below(2_000 * MS);
            world.schedule(at, Event::Agent(agent));
        }
        (0..3).for_each(|watcher| world.schedule(500 * MS, Event::Watch(watcher)));
        world.schedule(600 * MS, Event::Read);
        world.schedule(FAULT_PERIOD_MS * MS, Event::EndFaults);
        world
    }

    /// Runs until the nodes have settled or a promise is broken.
    pub(crate) fn run(&mut self) {
        while self.checker.violation.is_none()
            && let Some(Reverse(Scheduled(at, _, event))) = self.queue.pop()
        {
            self.now = at;
            self.events += 1;
            if !self.handle(event) {
                return;
            }
        }
    }

    pub(crate) fn schedule(&mut self, at: u64, event: Event) {
        self.scheduled += 1;
        self.queue.push(Reverse(Scheduled(at.max(self.now), self.scheduled, event)));
    }

    pub(crate) fn machine(&mut self, node: Node) -> &mut Machine {
        &mut self.machines[node as usize - 1]
    }

    pub(crate) fn clocks_of(&self, node: Node) -> Now {
        let drift_ppm = self.machines[node as usize - 1].drift_ppm;
        let local = self.now.saturating_add_signed(self.now.cast_signed() * drift_ppm / 1_000_000);
        Now { world: self.now, local, instant: self.epoch + Duration::from_micros(local) }
    }

    /// Runs `act` on a node if its process runs, and executes the resulting outputs.
    pub(crate) fn on_node(&mut self, node: Node, act: impl FnOnce(&mut Member, Now, &mut Checker)) {
        let now = self.clocks_of(node);
        let Some(member) = &mut self.machines[node as usize - 1].member else { return };
        act(member, now, &mut self.checker);
        self.execute_outputs(node);
    }

    fn execute_outputs(&mut self, node: Node) {
        let now = self.clocks_of(node);
        let Some(member) = &mut self.machines[node as usize - 1].member else { return };
        let (answers, results) = (member.take_answers(), std::mem::take(&mut member.reads.results));
        let process = member.process;
        for (requester, answer) in answers {
            self.answered(node, requester, answer);
        }
        for result in results {
            self.on_read_result(node, result);
        }
        let Some(member) = &mut self.machines[node as usize - 1].member else { return };
        let outs = std::mem::take(&mut member.out);
        let drift_ppm = self.machines[node as usize - 1].drift_ppm;
        for out in outs {
            match out {
                Output::After(local, timer) => {
                    let world = local.saturating_add_signed(-(local.cast_signed() * drift_ppm / 1_000_000));
                    self.schedule(now.world + world, Event::Timer(node, process, timer));
                }
                Output::Send(to, message) => self.send(node, process, to, message),
            }
        }
    }

    pub(crate) fn send(&mut self, from: Node, process: u64, to: Node, message: NodeMessage) {
        let call = match &message {
            NodeMessage::Propose(call, _) | NodeMessage::ReadIndex(call) => Some(*call),
            _ => None,
        };
        if to as usize > self.machines.len() {
            return;
        }
        if let Some(call) = call
            && self.machine(to).down > 0
        {
            // Nothing listens there, so the request was certainly not sent.
            self.schedule(self.now + 200, Event::CallFailed(from, process, call, false));
            return;
        }
        if let (NodeMessage::Propose(call, _), Some((late, patience))) = (&message, self.network.hold_up()) {
            self.checker.count("held up");
            self.schedule(self.now + patience, Event::CallFailed(from, process, *call, true));
            self.schedule(self.now + late, Event::Deliver(from, to, message));
            return;
        }
        let mut arrivals = self.network.send(from, to);
        if call.is_some() {
            // A call uses a connection, which duplicates nothing.
            arrivals.truncate(1);
        }
        if arrivals.is_empty() {
            self.checker.count("lost");
            if let Some(call) = call {
                let late = self.random.between(50, 1_000) * MS;
                self.schedule(self.now + late, Event::CallFailed(from, process, call, true));
            }
        }
        if arrivals.len() > 1 {
            self.checker.count("doubled");
        }
        for late in arrivals {
            self.schedule(self.now + late, Event::Deliver(from, to, message.clone()));
        }
    }

    /// Returns false at the end of the run.
    fn handle(&mut self, event: Event) -> bool {
        let node = match &event {
            Event::Timer(node, ..)
            | Event::Deliver(_, node, _)
            | Event::CallFailed(node, ..)
            | Event::Ask(node, _)
            | Event::HangUp(node, _) => Some(*node),
            _ => None,
        };
        if let Some(node) = node
            && self.machine(node).paused > 0
        {
            self.machine(node).backlog.push(event);
            return true;
        }
        match event {
            Event::Timer(node, process, timer) => {
                if self.is_running(node, process) {
                    self.on_node(node, |member, now, checker| member.timer(timer, now, checker));
                }
            }
            Event::Deliver(from, to, message) => {
                self.on_node(to, |member, now, checker| member.receive(from, message, now, checker));
            }
            Event::CallFailed(node, process, call, sent) => {
                if self.is_running(node, process) {
                    self.on_node(node, |member, now, checker| member.call_failed(call, sent, now, checker));
                }
            }
            Event::Begin(fault) => self.begin(fault),
            Event::End(fault) => self.end(fault),
            Event::Agent(agent) => self.agent(agent),
            Event::Ask(node, asked) => self.ask(node, asked),
            Event::Hear(asked, answer, index) => self.hear(asked, answer, index),
            Event::HangUp(node, asked) => {
                if let Some(member) = &mut self.machine(node).member {
                    member.abandon(Requester::Client(asked));
                }
            }
            Event::Read => self.read(),
            Event::Watch(watcher) => self.watch(watcher),
            Event::EndFaults => self.end_faults(),
            Event::CheckSettled => return self.check_settled(),
        }
        true
    }

    fn is_running(&self, node: Node, process: u64) -> bool {
        self.machines[node as usize - 1].member.as_ref().is_some_and(|member| member.process == process)
    }

    fn start(&mut self, node: Node) {
        let (now, random) = (self.clocks_of(node), self.random.fork());
        let (nodes, flaw, rewriter) = (self.machines.len() as u64, self.flaw, self.rewriter.clone());
        let machine = self.machine(node);
        let disk = std::mem::take(&mut machine.disk);
        let flush_max = if machine.slow > 0 { FLUSH_MAX_SLOW } else { machine.flush_max };
        let start = Start { node, nodes, disk, random, flaw, rewriter, flush_max };
        machine.member = Some(Member::start(start, now));
        self.execute_outputs(node);
    }

    fn crash(&mut self, node: Node) {
        let mut random = self.random.fork();
        let machine = self.machine(node);
        let Some(member) = machine.member.take() else { return };
        let mut disk = member.raft.disk;
        let lost = disk.lose_power(&mut random);
        machine.disk = disk;
        machine.backlog.clear();
        if lost > 0 {
            self.checker.count("unflushed entries lost");
        }
    }

    fn leader(&self) -> Node {
        let leading = self.machines.iter().filter_map(|machine| machine.member.as_ref());
        let leader = leading.filter(|member| member.raft.is_leader()).max_by_key(|member| member.raft.term());
        leader.map_or(1, |member| member.node)
    }

    fn begin(&mut self, n: usize) {
        let fault = self.faults[n];
        let all: Vec<Node> = (1..=self.machines.len() as u64).collect();
        let whom = |target| match target {
            Target::Leader => vec![self.leader()],
            Target::Node(node) => vec![node],
        };
        let affected = match fault.kind {
            FaultKind::CrashAll | FaultKind::PauseAll => all.clone(),
            FaultKind::Crash(target)
            | FaultKind::Pause(target)
            | FaultKind::Isolate(target)
            | FaultKind::Mute(target)
            | FaultKind::SlowDisk(target)
            | FaultKind::Depose(target) => whom(target),
            FaultKind::Storm => Vec::new(),
        };
        self.affected[n].clone_from(&affected);
        self.checker.note(self.now, format!("{} {affected:?}", fault.kind));
        match fault.kind {
            FaultKind::Crash(_) | FaultKind::CrashAll => {
                self.checker.count("crashes");
                for node in affected {
                    self.machine(node).down += 1;
                    self.crash(node);
                }
            }
            FaultKind::Pause(_) | FaultKind::PauseAll => {
                self.checker.count("pauses");
                affected.into_iter().for_each(|node| self.machine(node).paused += 1);
            }
            FaultKind::Isolate(_) | FaultKind::Mute(_) => {
                self.checker.count("cuts");
                for node in affected {
                    for other in all.iter().filter(|other| **other != node) {
                        self.network.cut.insert((node, *other));
                        if matches!(fault.kind, FaultKind::Isolate(_)) {
                            self.network.cut.insert((*other, node));
                        }
                    }
                }
            }
            FaultKind::Storm => {
                self.checker.count("storms");
                self.network.storms += 1;
            }
            FaultKind::SlowDisk(_) => {
                for node in affected {
                    self.machine(node).slow += 1;
                    self.machine(node).member.iter_mut().for_each(|member| member.flush_max = FLUSH_MAX_SLOW);
                }
            }
            FaultKind::Depose(_) => {
                for node in affected {
                    if self.machine(node).paused == 0 {
                        self.on_node(node, |member, now, checker| {
                            member.raft.start_election(now.local, true);
                            member.settle(now, checker);
                        });
                    }
                }
            }
        }
        self.track_quorum();
    }

    fn end(&mut self, n: usize) {
        let (fault, affected) = (self.faults[n], self.affected[n].clone());
        match fault.kind {
            FaultKind::Crash(_) | FaultKind::CrashAll => {
                for node in affected {
                    self.machine(node).down -= 1;
                    if self.machine(node).down == 0 {
                        self.start(node);
                    }
                }
            }
            FaultKind::Pause(_) | FaultKind::PauseAll => affected.into_iter().for_each(|node| self.resume(node)),
            FaultKind::Isolate(_) | FaultKind::Mute(_) => {
                self.network.cut.retain(|(a, b)| !affected.contains(a) && !affected.contains(b));
            }
            FaultKind::Storm => self.network.storms -= 1,
            FaultKind::SlowDisk(_) => {
                for node in affected {
                    let machine = self.machine(node);
                    machine.slow -= 1;
                    if machine.slow == 0 {
                        let flush_max = machine.flush_max;
                        machine.member.iter_mut().for_each(|member| member.flush_max = flush_max);
                    }
                }
            }
            FaultKind::Depose(_) => {}
        }
        self.track_quorum();
    }

    fn resume(&mut self, node: Node) {
        let machine = self.machine(node);
        machine.paused -= 1;
        if machine.paused == 0 {
            let mut backlog = std::mem::take(&mut machine.backlog);
            // After a pause, tasks run in any order.
            if self.random.permille(500) {
                let place = self.random.below(backlog.len() as u64) as usize;
                backlog.rotate_left(place);
            }
            backlog.into_iter().for_each(|event| self.schedule(self.now, event));
        }
    }

    /// Records periods without a running majority. Cluster time must stand still in them.
    fn track_quorum(&mut self) {
        let running = self.machines.iter().filter(|machine| machine.down == 0 && machine.paused == 0).count();
        let majority = running > self.machines.len() / 2;
        match (majority, self.outage_since) {
            (false, None) => self.outage_since = Some(self.now),
            (true, Some(since)) => {
                self.checker.on_outage_end(self.now - since);
                self.outage_since = None;
            }
            _ => {}
        }
    }

    fn end_faults(&mut self) {
        self.checker.note(self.now, "all faults are over".to_owned());
        for n in 0..self.faults.len() {
            let Fault { at_ms, for_ms, .. } = self.faults[n];
            if at_ms < FAULT_PERIOD_MS && at_ms + for_ms > FAULT_PERIOD_MS {
                self.end(n);
                // A fault must not end twice.
                self.faults[n] = Fault { for_ms: 0, kind: FaultKind::Depose(Target::Leader), ..self.faults[n] };
            }
        }
        self.faults_active = false;
        self.schedule(self.now + (RECOVERY_MS - SETTLED_MS) * MS, Event::CheckSettled);
    }

    /// All nodes must reach the same state, and keep it while time passes.
    fn check_settled(&mut self) -> bool {
        let Some(before) = self.settled_at else {
            self.settled_at = Some(self.checker.clock_max().0);
            self.schedule(self.now + SETTLED_MS * MS, Event::CheckSettled);
            return true;
        };
        let passed = self.checker.clock_max().0 - before;
        if passed < SETTLED_MS - 200 {
            self.checker.fail("P4", format!("cluster time moved by {passed} ms in {SETTLED_MS} ms without faults"));
        }
        let last = self.checker.last_index();
        let (registry, changes) = (self.checker.registry.digest(), self.checker.changes.len() as u64);
        for machine in &self.machines {
            let Some(member) = &machine.member else { continue };
            let (node, applied) = (member.node, member.applied.index);
            if applied != last || member.state.digest() != registry {
                self.checker.fail(
                    "P2",
                    format!("node {node} settled at entry {applied}, but not with the registry of entry {last}"),
                );
            }
            if let Some(view) = all_instances(&member.state).next() {
                let id = view.instance.id().to_owned();
                self.checker.fail("P4", format!("{id} is still registered at node {node}, and has long been silent"));
            }
            member.state.assert_consistent();
        }
        for watcher in &self.watchers {
            if watcher.revision.0 != changes || !watcher.present.is_empty() {
                let Watcher { revision, present, .. } = watcher;
                let left = present.len();
                self.checker
                    .fail("P9", format!("a watcher is at revision {revision} of {changes}, with {left} instances"));
            }
        }
        false
    }
}
