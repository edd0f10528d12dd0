//! Members with openraft and simulated disks, in one thread. Time passes only while all tasks wait.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rollcall_replica::{Operation, OperationOptions, Options, PendingNode, StartMode};
use rollcall_sim::history::{self, STEPS_MAX};
use rollcall_sim::random::Random;
use rollcall_storage::SimulatedDisk;
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::clients::{self, TTLS_MS, Workload};
use crate::faults::{self, FAULT_PERIOD_MS, Fault, FaultKind};
use crate::member::{self, ELECTION_MS_MAX, memory_dir};
use crate::network::{Network, Process};
use crate::until;

const CLIENTS: u64 = 10;
const AGENTS: u64 = 8;
const WATCHERS: u64 = 2;

/// More members would not find other errors.
const MEMBERS_MAX: usize = 5;

/// Clients use the cluster for so long before a power loss of all machines, and for so long afterwards. Before it, each
/// node writes some checkpoints. After it, the nodes elect a leader from these checkpoints.
const CALM: Duration = Duration::from_secs(4);

/// How long the members may take to recover after the last fault.
const HEAL_DEADLINE: Duration = Duration::from_secs(60);

/// The maximum duration of a flush, for fast disks and for a slow one.
const FLUSHES_US: [u64; 3] = [300, 2_000, 20_000];
const SLOW_FLUSH_US: u64 = 250_000;

struct Machine {
    disk: SimulatedDisk,
    flush_us: Arc<AtomicU64>,
    /// The number of faults that keep it down.
    down: u32,
    /// Its process has ended, and no new one was started.
    ended: bool,
    /// Starts or stops its process.
    busy: Option<JoinHandle<()>>,
    removed: bool,
}

pub(crate) struct World {
    dir: TempDir,
    random: Random,
    network: Network,
    workload: Arc<Workload>,
    machines: BTreeMap<String, Machine>,
    made: u64,
    ignores_flushes: bool,
    counts: BTreeMap<&'static str, u64>,
    trace: Arc<Mutex<Vec<String>>>,
    outage_since_us: Option<u64>,
    started: Instant,
}

pub(crate) struct Report {
    pub faults: Vec<String>,
    pub counts: BTreeMap<&'static str, u64>,
    pub trace: Vec<String>,
}

/// Runs the world that a seed determines. With `ignores_flushes`, disks lose data that they reported as flushed, and
/// the only fault is a power loss of all machines.
pub(crate) async fn run(seed: u64, ignores_flushes: bool) -> Report {
    let mut random = Random::new(seed);
    let network = Network::new(random.fork());
    let mut world = World {
        dir: memory_dir(),
        workload: Workload::new(network.clone()),
        network,
        random,
        machines: BTreeMap::new(),
        made: 0,
        ignores_flushes,
        counts: BTreeMap::new(),
        trace: Arc::default(),
        outage_since_us: None,
        started: Instant::now(),
    };
    world.run().await;
    world.report().await
}

impl World {
    fn count(&mut self, what: &'static str, by: u64) {
        *self.counts.entry(what).or_default() += by;
    }

    fn note(&self, what: String) {
        self.trace.lock().push(format!("{:>6} {what}", self.started.elapsed().as_millis()));
    }

    fn fail(&self, what: String) {
        self.workload.records.lock().faults.push(what);
    }

    async fn run(&mut self) {
        let nodes = [3, 3, 5][self.random.below(3) as usize];
        for _ in 0..nodes {
            self.add_machine();
            self.settle(HEAL_DEADLINE).await;
        }
        if !self.all_are_ready(HEAL_DEADLINE).await {
            return self.fail("P4: the cluster does not start".to_owned());
        }
        let tasks = self.start_clients();
        if self.ignores_flushes {
            // The nodes may never recover from this. What clients see soon afterwards must show the loss.
            self.lose_power_of_all().await;
            return self.stop_clients(tasks).await;
        }
        self.inject_faults().await;
        self.heal().await;
        self.stop_clients(tasks).await;
        self.judge().await;
    }

    fn start_clients(&mut self) -> Vec<JoinHandle<()>> {
        let mut tasks = Vec::new();
        for _ in 0..CLIENTS {
            tasks.push(tokio::spawn(clients::client(self.workload.clone(), self.random.fork())));
        }
        for number in 0..AGENTS {
            tasks.push(tokio::spawn(clients::agent(self.workload.clone(), number, self.random.fork())));
        }
        for _ in 0..WATCHERS {
            tasks.push(tokio::spawn(clients::watcher(self.workload.clone(), self.random.fork())));
        }
        for name in self.machines.keys() {
            tasks.push(tokio::spawn(clients::observer(self.workload.clone(), name.clone())));
        }
        tasks
    }

    async fn stop_clients(&mut self, tasks: Vec<JoinHandle<()>>) {
        self.workload.stop.store(true, Ordering::Relaxed);
        for task in tasks {
            if let Err(error) = task.await {
                self.fail(format!("a client's task failed: {error}"));
            }
        }
    }

    /// Lets clients write, cuts the power of all machines, and lets the clients continue.
    async fn lose_power_of_all(&mut self) {
        until(CALM).await;
        let names = self.names();
        self.note(format!("all machines lose power: {names:?}"));
        names.iter().for_each(|name| self.take_down(name, true));
        names.iter().for_each(|name| self.bring_up(name));
        until(CALM).await;
    }

    async fn inject_faults(&mut self) {
        let faults = faults::draw(&mut self.random);
        let mut events: Vec<(u64, bool, usize)> = Vec::new();
        for (n, fault) in faults.iter().enumerate() {
            events.push((fault.at_ms, true, n));
            events.push(((fault.at_ms + fault.for_ms).min(FAULT_PERIOD_MS), false, n));
        }
        // A fault that begins and ends at the same time must begin first.
        events.sort_by_key(|(at_ms, begins, n)| (*at_ms, !begins, *n));
        let mut affected: Vec<Vec<String>> = vec![Vec::new(); faults.len()];
        let began = Instant::now();
        for (at_ms, begins, n) in events {
            let moment = began + Duration::from_millis(at_ms);
            until(moment.saturating_duration_since(Instant::now())).await;
            if begins {
                affected[n] = self.begin(&faults[n]);
            } else {
                self.end(&faults[n], &std::mem::take(&mut affected[n]));
            }
        }
    }

    /// The machines that were not removed from the cluster.
    fn names(&self) -> Vec<String> {
        self.machines.iter().filter(|(_, machine)| !machine.removed).map(|(name, _)| name.clone()).collect()
    }

    fn running(&self) -> Vec<(String, Process)> {
        let process = |name: String| self.network.process(&name).map(|process| (name, process));
        self.names().into_iter().filter_map(process).collect()
    }

    fn leader(&self) -> Option<String> {
        let leads = |(_, process): &(String, Process)| process.replica.observe().is_leader;
        self.running().into_iter().find(leads).map(|(name, _)| name)
    }

    /// Starts a fault, and returns the affected machines.
    fn begin(&mut self, fault: &Fault) -> Vec<String> {
        let names = self.names();
        let chosen = names[fault.number as usize % names.len()].clone();
        let one = if fault.leader { self.leader().unwrap_or(chosen) } else { chosen };
        self.note(format!("{fault}: {one}"));
        let others: Vec<String> = names.iter().filter(|name| **name != one).cloned().collect();
        match fault.kind {
            FaultKind::Kill | FaultKind::PowerLoss => {
                self.count("crashes", 1);
                self.take_down(&one, fault.kind == FaultKind::PowerLoss);
                return vec![one];
            }
            FaultKind::KillAll | FaultKind::PowerLossOfAll => {
                self.count("crashes of all", 1);
                names.iter().for_each(|name| self.take_down(name, fault.kind == FaultKind::PowerLossOfAll));
                return names;
            }
            FaultKind::Isolate | FaultKind::Mute | FaultKind::Deafen | FaultKind::SplitPair => {
                self.count("cuts", 1);
                let reach = if fault.kind == FaultKind::SplitPair { &others[..1] } else { &others[..] };
                for other in reach {
                    if fault.kind != FaultKind::Deafen {
                        self.network.cut(&one, other);
                    }
                    if fault.kind != FaultKind::Mute {
                        self.network.cut(other, &one);
                    }
                }
            }
            FaultKind::Lossy => {
                self.count("lossy", 1);
                self.network.set_lossy();
            }
            FaultKind::SlowDisk => {
                self.count("slow disks", 1);
                self.machines[&one].flush_us.store(SLOW_FLUSH_US, Ordering::Relaxed);
                return vec![one];
            }
            FaultKind::Transfer => self.operate("transfers", Operation::Transfer { to: None }, None),
            FaultKind::Join if names.len() < MEMBERS_MAX => {
                self.count("joins", 1);
                self.add_machine();
            }
            FaultKind::Remove if names.len() > 3 => {
                if let Some(process) = self.network.process(&one) {
                    let node_id = process.replica.node_id();
                    self.operate("removals", Operation::Remove { node_id }, Some(one));
                }
            }
            FaultKind::Join | FaultKind::Remove => {}
        }
        Vec::new()
    }

    fn end(&mut self, fault: &Fault, affected: &[String]) {
        match fault.kind {
            FaultKind::Kill | FaultKind::PowerLoss | FaultKind::KillAll | FaultKind::PowerLossOfAll => {
                affected.iter().for_each(|name| self.bring_up(name));
            }
            FaultKind::Isolate | FaultKind::Mute | FaultKind::Deafen | FaultKind::SplitPair | FaultKind::Lossy => {
                self.network.heal()
            }
            FaultKind::SlowDisk => affected.iter().for_each(|name| self.speed_up_disk(name)),
            FaultKind::Transfer | FaultKind::Join | FaultKind::Remove => {}
        }
    }

    fn speed_up_disk(&mut self, name: &str) {
        let flush_us = FLUSHES_US[self.random.below(FLUSHES_US.len() as u64) as usize];
        self.machines[name].flush_us.store(flush_us, Ordering::Relaxed);
    }

    /// Sends an operator's request to a random member. The cluster must cope with every outcome.
    fn operate(&mut self, what: &'static str, operation: Operation, about: Option<String>) {
        let running = self.running();
        let asked = running.into_iter().filter(|(name, _)| Some(name) != about.as_ref()).map(|(_, process)| process);
        let asked: Vec<Process> = asked.collect();
        if asked.is_empty() {
            return;
        }
        let process = asked[self.random.below(asked.len() as u64) as usize].clone();
        self.count(what, 1);
        let (trace, started) = (self.trace.clone(), self.started);
        tokio::spawn(async move {
            let (options, deadline) = (OperationOptions::default(), Instant::now() + Duration::from_secs(5));
            let done = tokio::select! {
                () = process.stop.cancelled() => "the process ended".to_owned(),
                done = process.replica.operate(operation, options, deadline) => format!("{done:?}"),
            };
            trace.lock().push(format!("{:>6} {what}: {done}", started.elapsed().as_millis()));
        });
    }

    /// Adds a machine whose process founds the cluster or joins it.
    fn add_machine(&mut self) {
        self.made += 1;
        let name = format!("n{}", self.made);
        let flush_us = Arc::new(AtomicU64::new(0));
        let random = Mutex::new(self.random.fork());
        let most_us = flush_us.clone();
        let flush_times = move || Duration::from_micros(50 + random.lock().below(most_us.load(Ordering::Relaxed)));
        let disk = SimulatedDisk::new(Arc::new(flush_times));
        disk.ignore_flushes(self.ignores_flushes);
        let machine = Machine { disk, flush_us, down: 0, ended: false, busy: None, removed: false };
        self.machines.insert(name.clone(), machine);
        self.speed_up_disk(&name);
        self.start(&name);
    }

    fn options(&self, name: &str) -> Options {
        let others = self.names().into_iter().filter(|other| other != name).collect::<Vec<_>>();
        let start = if others.is_empty() {
            StartMode::Bootstrap
        } else if self.dir.path().join(name).exists() {
            StartMode::Wait(PendingNode::default())
        } else {
            StartMode::Join { peers: others, token: None }
        };
        member::options(self.dir.path(), name, start)
    }

    fn start(&mut self, name: &str) {
        let options = self.options(name);
        let machine = self.machines.get_mut(name).expect("a machine of this world");
        let (before, disk) = (machine.busy.take(), machine.disk.clone());
        let (network, workload, from) = (self.network.clone(), self.workload.clone(), name.to_owned());
        machine.busy = Some(tokio::spawn(async move {
            if let Some(before) = before
                && let Err(error) = before.await
            {
                workload.records.lock().faults.push(format!("{from} did not stop: {error}"));
            }
            match member::start(&network, options, disk).await {
                Ok(process) => {
                    let mut names = workload.names.lock();
                    if !names.contains(&from) {
                        names.push(from.clone());
                    }
                    drop(names);
                    tokio::spawn(watch_process(workload, from, process));
                }
                Err(error) if error.is_removed() => {}
                Err(error) => {
                    let mut text = error.to_string();
                    let mut source = std::error::Error::source(&error);
                    while let Some(error) = source {
                        text = format!("{text}: {error}");
                        source = error.source();
                    }
                    workload.records.lock().faults.push(format!("P1: {from} does not start: {text}"));
                }
            }
        }));
    }

    fn take_down(&mut self, name: &str, power: bool) {
        let machine = self.machines.get_mut(name).expect("a machine of this world");
        machine.down += 1;
        let Some(Process { replica, stop }) = self.network.process(name) else { return };
        machine.ended = true;
        let lost = if power {
            machine.disk.lose_power()
        } else {
            machine.disk.end_process();
            0
        };
        let before = machine.busy.take();
        stop.cancel();
        machine.busy = Some(tokio::spawn(async move {
            if let Some(before) = before {
                // The member has run since, so its start has completed.
                before.await.expect("a start does not panic");
            }
            replica.halt().await;
        }));
        self.network.disconnect(name);
        self.count("unflushed entries lost", lost);
        if self.running().is_empty() {
            self.outage_since_us = self.outage_since_us.or(Some(self.workload.now_us()));
        }
    }

    fn bring_up(&mut self, name: &str) {
        let machine = self.machines.get_mut(name).expect("a machine of this world");
        machine.down = machine.down.saturating_sub(1);
        if machine.down > 0 || machine.removed || !machine.ended {
            return;
        }
        machine.ended = false;
        if let Some(since_us) = self.outage_since_us.take() {
            let (now_us, step_us) = (self.workload.now_us(), ELECTION_MS_MAX * 1_000);
            self.workload.records.lock().leases.record_outage(since_us, now_us, step_us);
        }
        self.start(name);
    }

    /// Waits until all processes have started or stopped.
    async fn settle(&mut self, patience: Duration) -> bool {
        let deadline = Instant::now() + patience;
        loop {
            let busy = |machine: &Machine| machine.busy.as_ref().is_some_and(|busy| !busy.is_finished());
            if !self.machines.values().any(busy) {
                return true;
            }
            if Instant::now() >= deadline {
                return false;
            }
            until(Duration::from_millis(10)).await;
        }
    }

    /// Marks machines whose nodes the cluster has removed.
    fn apply_removals(&mut self) {
        let removed: BTreeSet<String> = self.workload.removed();
        for (name, machine) in self.machines.iter_mut().filter(|(name, _)| removed.contains(*name)) {
            machine.removed = true;
            self.network.disconnect(name);
        }
    }

    async fn all_are_ready(&mut self, patience: Duration) -> bool {
        let deadline = Instant::now() + patience;
        loop {
            self.apply_removals();
            let (names, running) = (self.names(), self.running());
            let ready = |process: &Process| process.replica.readiness().iter().all(|check| check.ok);
            if names.len() == running.len() && running.iter().all(|(_, process)| ready(process)) {
                return true;
            }
            if Instant::now() >= deadline {
                for (name, process) in running {
                    self.note(format!("{name}: {:?}", process.replica.readiness()));
                }
                return false;
            }
            until(Duration::from_millis(20)).await;
        }
    }

    async fn heal(&mut self) {
        self.note("all faults are over".to_owned());
        self.network.heal();
        for name in self.names() {
            self.machines.get_mut(&name).expect("it is there").down = 0;
            self.bring_up(&name);
            self.speed_up_disk(&name);
        }
        if !self.all_are_ready(HEAL_DEADLINE).await {
            self.fail(format!("P4: not all members are back within {HEAL_DEADLINE:?}"));
        }
    }

    /// All agents are silent now. Their instances must expire, and all nodes must reach the same state.
    async fn judge(&mut self) {
        let longest_ms = TTLS_MS.iter().max().expect("there are TTLs") + 1_000 + 4 * ELECTION_MS_MAX;
        until(Duration::from_millis(longest_ms)).await;
        self.apply_removals();
        let deadline = Instant::now() + HEAL_DEADLINE;
        loop {
            let mut digests = BTreeSet::new();
            for (_, process) in self.running() {
                let soon = Instant::now() + Duration::from_secs(5);
                digests
                    .insert(process.replica.digest(None, soon).await.ok().map(|(index, digest)| (index, digest.0)));
            }
            if digests.len() == 1 {
                break;
            }
            if Instant::now() >= deadline {
                return self.fail(format!("P2: the nodes do not reach the same digest: {digests:?}"));
            }
            until(Duration::from_millis(50)).await;
        }
        for (name, process) in self.running() {
            self.workload.follow(&process.replica, 0);
            process.replica.registry().read(|state| state.assert_consistent());
            let has_check_rules = process.replica.registry().read(|state| state.has_check_rules());
            assert!(has_check_rules, "{name} ran by the rules for old entries");
            for key in clients::agents_on(&process.replica) {
                self.fail(format!("P4: i-{key} is still registered at {name}, and has long been silent"));
            }
        }
    }

    async fn report(mut self) -> Report {
        for (_, process) in self.running() {
            process.replica.halt().await;
            process.stop.cancel();
        }
        self.settle(HEAL_DEADLINE).await;
        let (mut faults, calls, leases) = {
            let mut records = self.workload.records.lock();
            let counts = [
                ("calls", records.calls.len() as u64),
                ("changes", records.changes.len() as u64),
                ("renewals", records.renewals),
                ("silences", records.silences),
            ];
            for (what, count) in counts {
                *self.counts.entry(what).or_default() += count;
            }
            let expired = records.changes.iter().filter(|change| change.1 == rollcall_registry::ChangeKind::Expired);
            *self.counts.entry("expiries").or_default() += expired.count() as u64;
            (std::mem::take(&mut records.faults), records.calls.clone(), records.leases.clone())
        };
        for call in &calls {
            let what = match call.reply {
                history::Reply::Done { .. } => "acknowledged",
                history::Reply::Shown(_) => "reads",
                history::Reply::Refused => "refused",
                history::Reply::NotApplied => "not applied",
                history::Reply::Unknown => "unknown",
            };
            *self.counts.entry(what).or_default() += 1;
        }
        for (what, count) in self.network.counts() {
            *self.counts.entry(what).or_default() += count;
        }
        let found = history::check(&calls, STEPS_MAX);
        faults.extend(found.faults);
        faults.extend(
            found
                .undecided
                .into_iter()
                .map(|key| format!("P8: i-{key}: the search found neither an order nor a proof that there is none")),
        );
        faults.extend(leases.faults());
        Report { faults, counts: self.counts, trace: std::mem::take(&mut *self.trace.lock()) }
    }
}

/// A process may only end by itself if the cluster has removed its node.
async fn watch_process(workload: Arc<Workload>, name: String, process: Process) {
    tokio::select! {
        biased;
        () = process.stop.cancelled() => {}
        failure = process.replica.failed() => {
            if process.stop.is_cancelled() {
                return;
            }
            if failure.is_removed() {
                workload.note_removed(name);
                process.stop.cancel();
                process.replica.halt().await;
            } else {
                workload.records.lock().faults.push(format!("P12: {name} ended by itself: {failure}"));
            }
        }
    }
}
