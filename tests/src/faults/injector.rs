//! Injects random faults into a testbed. The seed chooses the faults, their nodes and their times.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::disk::Flush;
use super::network::{Link, PacketCounts};
use super::testbed::{Run, Testbed};
use crate::node::Node;
use crate::wait::{wait_for, wait_until};

/// For the end of a node that was asked to end, or whose disk fails.
const END_DEADLINE: Duration = Duration::from_secs(120);

/// How long a network fault may stay without effect on any packet.
const EFFECT_DEADLINE: Duration = Duration::from_secs(3);

/// Writes that must succeed between two faults.
const WRITES_BETWEEN: u64 = 20;

/// After this many log entries, a node has started and finished a checkpoint. It writes one every 200 entries.
const CHECKPOINT_ENTRIES: u64 = 300;

/// A node that can open files again must apply [`CHECKPOINT_ENTRIES`] or end within this time.
const CHECKPOINT_DEADLINE: Duration = Duration::from_secs(120);

/// The kinds of faults. `soak --only` takes these names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    Kill,
    KillLeader,
    KillAll,
    /// The node is killed at a durable step of a start, a checkpoint, the installation of a snapshot, or a purge.
    KillAtStep,
    /// The node is asked to end (SIGTERM).
    HandOver,
    Freeze,
    FreezeLeader,
    PowerLoss,
    PowerLossOfAll,
    FailingFlush,
    Isolate,
    IsolateLeader,
    /// All packets in one direction are lost.
    OneWay,
    /// The leader and one other node cannot reach each other, but all other nodes reach both.
    Partial,
    Lossy,
    ClockJump,
    NoDescriptors,
}

impl Fault {
    pub const ALL: [Self; 17] = [
        Self::Kill,
        Self::KillLeader,
        Self::KillAll,
        Self::KillAtStep,
        Self::HandOver,
        Self::Freeze,
        Self::FreezeLeader,
        Self::PowerLoss,
        Self::PowerLossOfAll,
        Self::FailingFlush,
        Self::Isolate,
        Self::IsolateLeader,
        Self::OneWay,
        Self::Partial,
        Self::Lossy,
        Self::ClockJump,
        Self::NoDescriptors,
    ];

    /// Only one network fault can be active at a time, but other faults can be active with it.
    pub fn is_network(self) -> bool {
        matches!(self, Self::Isolate | Self::IsolateLeader | Self::OneWay | Self::Partial | Self::Lossy)
    }

    fn hits_all_nodes(self) -> bool {
        matches!(self, Self::KillAll | Self::PowerLossOfAll)
    }

    fn hits_leader(self) -> bool {
        matches!(self, Self::KillLeader | Self::FreezeLeader | Self::IsolateLeader | Self::Partial)
    }
}

/// Which faults happened, and what they did.
#[derive(Clone, Debug, Default)]
pub struct FaultCounts {
    pub faults: BTreeMap<Fault, u64>,
    /// Killed processes, also those with a power loss.
    pub kills: u64,
    pub partitions: u64,
    /// Network faults that affected no packet. They prove nothing, so they are not counted as partitions.
    pub without_effect: u64,
    /// How often several faults were active together.
    pub overlapping: u64,
    /// What the kills of [`Fault::KillAtStep`] interrupted.
    pub interrupted: BTreeMap<String, u64>,
    pub bytes_lost: u64,
    pub bytes_torn: u64,
    pub packets: PacketCounts,
}

impl FaultCounts {
    pub fn add(&mut self, other: &Self) {
        for (fault, count) in &other.faults {
            *self.faults.entry(*fault).or_default() += count;
        }
        for (what, count) in &other.interrupted {
            *self.interrupted.entry(what.clone()).or_default() += count;
        }
        self.kills += other.kills;
        self.partitions += other.partitions;
        self.without_effect += other.without_effect;
        self.overlapping += other.overlapping;
        self.bytes_lost += other.bytes_lost;
        self.bytes_torn += other.bytes_torn;
        self.packets.cut += other.packets.cut;
        self.packets.lost += other.packets.lost;
        self.packets.delayed += other.packets.delayed;
        self.packets.overtaken += other.packets.overtaken;
        self.packets.delivered += other.packets.delivered;
    }
}

impl fmt::Display for FaultCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |f: &mut fmt::Formatter<'_>, rows: Vec<String>| writeln!(f, "  {}", rows.join(", "));
        writeln!(
            f,
            "{} kills, {} partitions ({} network faults affected no packet), {} times several faults together",
            self.kills, self.partitions, self.without_effect, self.overlapping
        )?;
        list(f, self.faults.iter().map(|(fault, count)| format!("{count} {fault:?}")).collect())?;
        writeln!(f, "kills at a durable step interrupted")?;
        list(f, self.interrupted.iter().map(|(what, count)| format!("{count} {what}")).collect())?;
        writeln!(f, "power losses took {} unflushed bytes and left {} torn", self.bytes_lost, self.bytes_torn)?;
        let PacketCounts { delivered, cut, lost, delayed, overtaken } = self.packets;
        write!(f, "packets: {delivered} delivered, {cut} cut, {lost} lost, {delayed} delayed, {overtaken} overtaken")
    }
}

pub(crate) struct ActiveFault {
    fault: Fault,
    nodes: Vec<usize>,
    /// The packets before the fault.
    before: PacketCounts,
    /// When all nodes ended, if the fault hit all.
    outage_since_us: Option<u64>,
}

#[derive(Debug)]
pub struct FaultInjector {
    random: SmallRng,
    kinds: Vec<Fault>,
    /// Nodes that ran out of file descriptors, and may not have noticed it yet.
    starved: Vec<usize>,
    pub counts: FaultCounts,
}

impl FaultInjector {
    /// Uses only these kinds of faults. Without a network, network faults are left out.
    pub fn new(seed: u64, kinds: &[Fault], testbed: &Testbed) -> Self {
        let all = testbed.can_inject(kinds);
        let is_possible = |fault: &&Fault| all || !fault.is_network();
        let kinds = kinds.iter().filter(is_possible).copied().collect();
        Self { random: SmallRng::seed_from_u64(seed), kinds, starved: Vec::new(), counts: FaultCounts::default() }
    }

    /// Injects random faults for this time. After each, or after several together, the cluster must acknowledge
    /// writes again.
    pub async fn run_for(&mut self, testbed: &mut Testbed, run: &Run, duration: Duration) {
        let end = Instant::now() + duration;
        while Instant::now() < end {
            self.run_rounds(testbed, run, 1).await;
        }
    }

    /// As [`Self::run_for`], for a number of rounds, so the speed of the machine does not decide how many there are.
    pub async fn run_rounds(&mut self, testbed: &mut Testbed, run: &Run, rounds: u32) {
        for _ in 0..rounds {
            let count = if self.random.random_bool(0.3) { self.random.random_range(2..=3) } else { 1 };
            self.inject_together(testbed, run, count).await;
        }
        self.counts.packets = testbed.network.as_ref().map(|network| network.counts()).unwrap_or_default();
    }

    /// Injects each kind of fault once, in the given order.
    pub async fn inject_each(&mut self, testbed: &mut Testbed, run: &Run) {
        for fault in self.kinds.clone() {
            let nodes = self.choose_nodes(testbed, fault, &[]).await;
            let active = self.inject(testbed, run, fault, nodes).await;
            self.pause().await;
            self.end(testbed, run, active).await;
            self.wait_for_recovery(testbed, run).await;
        }
        self.counts.packets = testbed.network.as_ref().map(|network| network.counts()).unwrap_or_default();
    }

    async fn inject_together(&mut self, testbed: &mut Testbed, run: &Run, count: usize) {
        let mut active: Vec<ActiveFault> = Vec::new();
        for _ in 0..count {
            let hit: Vec<usize> =
                active.iter().filter(|it| !it.fault.is_network()).flat_map(|it| it.nodes.clone()).collect();
            let has_network_fault = active.iter().any(|it| it.fault.is_network());
            let is_possible = |fault: &&Fault| match fault.is_network() {
                true => !has_network_fault,
                false => hit.is_empty() || (!fault.hits_all_nodes() && hit.len() < testbed.count()),
            };
            let possible: Vec<Fault> = self.kinds.iter().filter(is_possible).copied().collect();
            let Some(fault) = possible.choose(&mut self.random).copied() else { break };
            // A node without peers has nothing to flush, so it would not end.
            if fault == Fault::FailingFlush && !active.is_empty() {
                continue;
            }
            let nodes = self.choose_nodes(testbed, fault, &hit).await;
            let injected = self.inject(testbed, run, fault, nodes).await;
            active.push(injected);
            if active.len() < count {
                self.pause().await;
            }
        }
        self.counts.overlapping += u64::from(active.len() > 1);
        self.pause().await;
        while !active.is_empty() {
            let next = self.random.random_range(0..active.len());
            let next = active.swap_remove(next);
            self.end(testbed, run, next).await;
        }
        self.wait_for_recovery(testbed, run).await;
    }

    async fn pause(&mut self) {
        wait_for(Duration::from_millis(self.random.random_range(100..1_800))).await;
    }

    /// `hit` are the nodes that have another fault already.
    async fn choose_nodes(&mut self, testbed: &Testbed, fault: Fault, hit: &[usize]) -> Vec<usize> {
        // A node can have a network fault and another fault together.
        let is_free = |node: &usize| fault.is_network() || !hit.contains(node);
        let free: Vec<usize> = (0..testbed.count()).filter(is_free).collect();
        if fault.hits_all_nodes() {
            return free;
        }
        let any = *free.choose(&mut self.random).expect("a node without a fault");
        // During another fault, there may be no leader.
        let node = if fault.hits_leader() && hit.is_empty() { testbed.cluster.leader().await } else { any };
        if matches!(fault, Fault::Kill | Fault::Isolate | Fault::PowerLoss) {
            // Any number of nodes, except all of them.
            let most = (free.len() - 1).max(1);
            let count = self.random.random_range(1..=most);
            return free.sample(&mut self.random, count).copied().collect();
        }
        vec![node]
    }

    async fn inject(&mut self, testbed: &mut Testbed, run: &Run, fault: Fault, nodes: Vec<usize>) -> ActiveFault {
        let active = self.begin(testbed, fault, nodes).await;
        ActiveFault { outage_since_us: fault.hits_all_nodes().then(|| run.call_log.now_us()), ..active }
    }

    /// Begins a fault at these nodes. It lasts until [`Self::repair`].
    pub(crate) async fn begin(&mut self, testbed: &mut Testbed, fault: Fault, nodes: Vec<usize>) -> ActiveFault {
        let before = testbed.network.as_ref().map(|network| network.counts()).unwrap_or_default();
        *self.counts.faults.entry(fault).or_default() += 1;
        match fault {
            Fault::Kill | Fault::KillLeader | Fault::KillAll => self.kill(testbed, &nodes),
            Fault::PowerLoss | Fault::PowerLossOfAll => {
                self.kill(testbed, &nodes);
                self.lose_power(testbed, &nodes);
            }
            Fault::KillAtStep => {
                self.kill(testbed, &nodes);
                let step = self.random.random_range(1..80).to_string();
                let node = &mut testbed.cluster.nodes[nodes[0]];
                node.set_variable("ROLLCALL_POWER_LOSS_KILL_AT", Some(&step));
                node.start();
            }
            Fault::HandOver => {
                for index in nodes.iter().copied() {
                    let node = &testbed.cluster.nodes[index];
                    wait_until_up(node).await;
                    node.term();
                }
            }
            Fault::Freeze | Fault::FreezeLeader => {
                nodes.iter().for_each(|index| testbed.cluster.nodes[*index].stop());
            }
            Fault::FailingFlush => nodes.iter().for_each(|index| testbed.disks[*index].set_flush(Flush::Fails)),
            Fault::ClockJump => {
                let seconds = self.random.random_range(-30..=30) * 3_600 + self.random.random_range(-3_600..=3_600);
                nodes.iter().for_each(|index| testbed.disks[*index].set_clock(seconds));
            }
            Fault::NoDescriptors => self.exhaust_descriptors(testbed, nodes[0]).await,
            Fault::Isolate | Fault::IsolateLeader | Fault::OneWay | Fault::Partial | Fault::Lossy => {
                self.break_network(testbed, fault, &nodes);
            }
        }
        ActiveFault { fault, nodes, before, outage_since_us: None }
    }

    fn kill(&mut self, testbed: &mut Testbed, nodes: &[usize]) {
        for index in nodes {
            testbed.cluster.nodes[*index].kill9();
            self.counts.kills += 1;
        }
    }

    fn lose_power(&mut self, testbed: &Testbed, nodes: &[usize]) {
        for index in nodes {
            let (lost, torn) = testbed.disks[*index].lose_power(&mut self.random);
            self.counts.bytes_lost += lost;
            self.counts.bytes_torn += torn;
        }
    }

    /// Lets the process open only a few more files, and opens more connections than that.
    async fn exhaust_descriptors(&mut self, testbed: &Testbed, index: usize) {
        const MORE: u64 = 4;
        let node = &testbed.cluster.nodes[index];
        wait_until_up(node).await;
        let open = std::fs::read_dir(format!("/proc/{}/fd", node.pid())).map_or(64, Iterator::count) as u64;
        set_descriptor_limit(node, open + MORE);
        let address = node.client_address();
        let connecting = (0..MORE * 4).map(|_| {
            let address = address.clone();
            async move { tokio::time::timeout(Duration::from_secs(1), TcpStream::connect(address)).await }
        });
        // The connections stay open for a while, so the process certainly has no descriptor left.
        let connections = futures_util::future::join_all(connecting).await;
        self.pause().await;
        drop(connections);
    }

    fn break_network(&mut self, testbed: &Testbed, fault: Fault, nodes: &[usize]) {
        let network = testbed.network.as_ref().expect("a network, because network faults are left out without one");
        let cut = |cut: bool| Link { cut, ..Link::default() };
        let is_hit = |node: usize| nodes.contains(&node);
        match fault {
            Fault::OneWay if self.random.random_bool(0.5) => network.set(|from, _| cut(is_hit(from))),
            Fault::OneWay => network.set(|_, to| cut(is_hit(to))),
            Fault::Partial => {
                let (one, other) = (nodes[0], (nodes[0] + 1) % testbed.count());
                network.set(|from, to| cut((from, to) == (one, other) || (from, to) == (other, one)));
            }
            Fault::Lossy => {
                let delay_ms_max = self.random.random_range(5..60);
                network.set(|_, _| Link { lost_percent: 20, delay_ms_max, ..Link::default() });
            }
            _ => network.set(|from, to| cut(is_hit(from) != is_hit(to))),
        }
    }

    async fn end(&mut self, testbed: &mut Testbed, run: &Run, active: ActiveFault) {
        if let Some(since_us) = active.outage_since_us {
            run.call_log.record_outage(since_us, run.call_log.now_us());
        }
        self.repair(testbed, active).await;
    }

    /// Ends a fault, and starts nodes again that it has ended.
    pub(crate) async fn repair(&mut self, testbed: &mut Testbed, active: ActiveFault) {
        let ActiveFault { fault, nodes, before, .. } = active;
        if fault.is_network() {
            let network = testbed.network.as_ref().expect("the network with the fault");
            // Two followers may send each other nothing, and neither do dead nodes.
            let end = Instant::now() + EFFECT_DEADLINE;
            let had_effect = loop {
                let now = network.counts();
                let affected = match fault {
                    Fault::Lossy => (now.lost - before.lost).min(now.overtaken - before.overtaken),
                    _ => now.cut - before.cut,
                };
                if affected > 0 || Instant::now() >= end {
                    break affected > 0;
                }
                wait_for(Duration::from_millis(20)).await;
            };
            let count = if had_effect { &mut self.counts.partitions } else { &mut self.counts.without_effect };
            *count += u64::from(!had_effect || fault != Fault::Lossy);
            network.heal();
            return;
        }
        for index in nodes {
            self.end_at(testbed, fault, index).await;
        }
    }

    async fn end_at(&mut self, testbed: &mut Testbed, fault: Fault, index: usize) {
        let node = &mut testbed.cluster.nodes[index];
        match fault {
            Fault::Kill | Fault::KillLeader | Fault::KillAll | Fault::PowerLoss | Fault::PowerLossOfAll => {
                node.start()
            }
            Fault::Freeze | Fault::FreezeLeader => node.cont(),
            Fault::HandOver => {
                let status = node.wait_for_exit(END_DEADLINE).await;
                assert!(status.success(), "a node that was asked to end ended with {status}");
                node.start();
            }
            Fault::KillAtStep => {
                node.set_variable("ROLLCALL_POWER_LOSS_KILL_AT", None);
                let end = Instant::now() + Duration::from_secs(5);
                let ended = loop {
                    if node.exit_status().is_some() || Instant::now() >= end {
                        break !node.is_running();
                    }
                    wait_for(Duration::from_millis(20)).await;
                };
                self.counts.kills += 1;
                if ended {
                    *self.counts.interrupted.entry(interrupted_step(&node.log())).or_default() += 1;
                } else {
                    // In this short time, the node has taken fewer durable steps than that.
                    node.kill9();
                }
                if self.random.random_bool(0.5) {
                    self.lose_power(testbed, &[index]);
                }
                testbed.cluster.nodes[index].start();
            }
            Fault::FailingFlush => {
                let status = node.wait_for_exit(END_DEADLINE).await;
                assert!(!status.success(), "P12: a node whose disk failed ended with {status}");
                testbed.disks[index].set_flush(Flush::Works);
                self.lose_power(testbed, &[index]);
                testbed.cluster.nodes[index].start();
            }
            Fault::NoDescriptors => {
                if !restart_if_ended(node) {
                    set_descriptor_limit(node, 20_000);
                    self.starved.push(index);
                }
            }
            // The clock stays wrong until its next jump.
            Fault::ClockJump => {}
            Fault::Isolate | Fault::IsolateLeader | Fault::OneWay | Fault::Partial | Fault::Lossy => {}
        }
    }

    /// After a shortage of descriptors, a node may notice a failed operation only at its next write or checkpoint,
    /// and then it ends. So this waits until each such node has written a checkpoint, or has ended and was started
    /// again.
    pub(crate) async fn wait_for_starved(&mut self, testbed: &mut Testbed) {
        let end = Instant::now() + CHECKPOINT_DEADLINE;
        let mut pending: Vec<(usize, Option<u64>)> = self.starved.drain(..).map(|index| (index, None)).collect();
        while !pending.is_empty() {
            assert!(Instant::now() < end, "nodes that can open files again neither write nor end: {pending:?}");
            wait_for(Duration::from_millis(20)).await;
            for (index, before) in std::mem::take(&mut pending) {
                let node = &mut testbed.cluster.nodes[index];
                if restart_if_ended(node) {
                    continue;
                }
                let now = node.api.status().await.and_then(|status| status["applied_index"].as_u64());
                // Older entries may still be applied, so the count starts with the first answer.
                if now.zip(before).is_none_or(|(now, before)| now < before + CHECKPOINT_ENTRIES) {
                    pending.push((index, before.or(now)));
                }
            }
        }
    }

    /// Waits until the cluster acknowledges writes again. No node may have ended by itself.
    async fn wait_for_recovery(&mut self, testbed: &mut Testbed, run: &Run) {
        self.wait_for_starved(testbed).await;
        for (index, node) in testbed.cluster.nodes.iter_mut().enumerate() {
            if let Some(status) = node.exit_status() {
                panic!("node {} ended by itself with {status}", index + 1);
            }
        }
        run.wait_for_writes(WRITES_BETWEEN).await;
        // Sometimes the next fault comes before all nodes are ready.
        if self.random.random_bool(0.7) {
            testbed.cluster.ready().await;
        }
    }
}

/// A fault may follow a restart at once. A process that is just starting does not handle SIGTERM yet. It has not opened
/// the descriptors of its runtime either, and would raise a limit on them again.
async fn wait_until_up(node: &Node) {
    let is_up = || async { node.api.try_get("/livez").await.ok() };
    wait_until("the node for the next fault is up", END_DEADLINE, is_up).await;
}

/// P12: a node that cannot open a file that it needs must end with an error.
fn restart_if_ended(node: &mut Node) -> bool {
    let Some(status) = node.exit_status() else { return false };
    assert!(!status.success(), "a node without descriptors ended with {status}");
    node.start();
    true
}

/// Sets the soft limit of a running process. The hard limit stays, so the soft limit can be raised again.
fn set_descriptor_limit(node: &Node, count: u64) {
    let pid = Pid::from_raw(node.pid().cast_signed());
    let maximum = node.open_files.or(rustix::process::getrlimit(Resource::Nofile).maximum);
    let limit = Rlimit { current: Some(count.min(maximum.unwrap_or(count))), maximum };
    prlimit(pid, Resource::Nofile, limit).expect("a child's limits can be set");
}

/// Which durable step the last [`Fault::KillAtStep`] interrupted, and where in the data directory.
fn interrupted_step(log: &str) -> String {
    let line = log.lines().rev().find_map(|line| line.split_once("power_loss: killed at step "));
    let Some((_, line)) = line else { return "an unknown step".to_owned() };
    let (_, step) = line.split_once(": ").unwrap_or_default();
    let (what, path) = step.split_once(" /").unwrap_or_default();
    let below = path.split("/data/").nth(1).unwrap_or("(root)");
    let kind = |name: &str| match name {
        name if name.ends_with(".log") => "write-ahead log",
        name if name.ends_with(".sst") => "table",
        name if name.starts_with("MANIFEST") => "manifest",
        name if name.ends_with(".dbtmp") || name == "CURRENT" => "current",
        "IDENTITY" | "IDENTITY.tmp" => "identity",
        name if name.starts_with("OPTIONS") => "options",
        _ => "directory or other",
    };
    let area = below.split('/').next().unwrap_or_default();
    let name = below.rsplit('/').next().unwrap_or_default();
    format!("{what} {} ({})", area, kind(name))
}
