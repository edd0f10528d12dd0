//! Nodes with the same settings found a cluster, while they crash, lose disks and cannot reach each other (P17).

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rollcall_registry::{Command, Condition, InstanceId, Registration, ServiceName, TenantId};
use rollcall_replica::{ClusterId, NodeId, Options, PendingNode, Search, StartError, StartMode};
use rollcall_sim::random::Random;
use rollcall_sim::seeds;
use rollcall_storage::codec::{self, Kind};
use rollcall_storage::{DataDirError, Founding, SimulatedDisk};
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::member::{self, memory_dir};
use crate::network::{Network, Process};
use crate::{simulate, until};

/// Nine seeds in a row begin with each of three faults at each of three stages.
const SEEDS: u64 = 9;
const FAULTS: usize = 16;
const SETTLE_DEADLINE: Duration = Duration::from_secs(120);

/// Many rounds of the founders, and longer than a node remembers the calls of a cluster.
const LONG: Duration = Duration::from_secs(15);

/// Each identity under which a member has run, with the directories that it ran on.
type Identities = Arc<Mutex<BTreeMap<(u128, NodeId), BTreeSet<PathBuf>>>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Empty,
    Agreed,
    Member,
}

struct Machine {
    name: String,
    dir: TempDir,
    disk: SimulatedDisk,
    process: Option<(CancellationToken, JoinHandle<()>)>,
}

fn new_disk() -> SimulatedDisk {
    SimulatedDisk::new(Arc::new(|| Duration::from_millis(3)))
}

impl Machine {
    fn stage(&self) -> Stage {
        let read = |file| std::fs::read(self.dir.path().join(&self.name).join(file));
        let decode =
            |record: Vec<u8>| codec::decode_record::<Founding>(Kind::Founding, b"FOUNDING", &record).unwrap();
        match read("FOUNDING").map(decode) {
            _ if read("IDENTITY").is_ok() => Stage::Member,
            Ok(Founding { agreement: Some(_), .. }) => Stage::Agreed,
            _ => Stage::Empty,
        }
    }
}

struct Site {
    network: Network,
    founders: usize,
    machines: Vec<Machine>,
    /// A store may still be closing when its disk is lost.
    lost: Vec<TempDir>,
    identities: Identities,
    acknowledged: Vec<InstanceId>,
}

/// Runs the process of a node until the power fails.
async fn run_node(
    network: Network,
    options: Options,
    disk: SimulatedDisk,
    identities: Identities,
    power: CancellationToken,
) {
    let Process { replica, stop } = loop {
        match power.run_until_cancelled(member::start(&network, options.clone(), disk.clone())).await {
            Some(Ok(process)) => break process,
            // The tasks of a start that was cut short take a moment to end.
            Some(Err(StartError::DataDir(DataDirError::InUse { .. }))) => until(Duration::from_millis(5)).await,
            Some(Err(error)) if !power.is_cancelled() => panic!("{} does not start: {error:?}", options.peer_address),
            _ => return,
        }
    };
    let ClusterId(cluster) = replica.cluster_id();
    identities.lock().entry((cluster, replica.node_id())).or_default().insert(options.data_dir);
    power.cancelled().await;
    stop.cancel();
    network.disconnect(&options.peer_address);
    replica.halt().await;
}

impl Site {
    fn new(founders: usize, others: usize, network: Network) -> Self {
        let machine = |n| Machine { name: format!("n{n}"), dir: memory_dir(), disk: new_disk(), process: None };
        let machines = (0..founders + others).map(machine).collect();
        Self { network, founders, machines, lost: Vec::new(), identities: Arc::default(), acknowledged: Vec::new() }
    }

    fn start(&mut self, n: usize) {
        let peers = self.machines[..self.founders].iter().map(|machine| machine.name.clone()).collect();
        let Machine { name, dir, disk, process: process @ None } = &mut self.machines[n] else { return };
        let (pending, power) = (PendingNode::default(), CancellationToken::new());
        self.network.connect_pending(name, pending.clone());
        let search = Search { peers, token: None, founds: true, replaces_lost: true, rejoins: false, pending };
        let options = member::options(dir.path(), name, StartMode::Search(search));
        let node = run_node(self.network.clone(), options, disk.clone(), self.identities.clone(), power.clone());
        *process = Some((power, tokio::spawn(node)));
    }

    fn start_all(&mut self) {
        (0..self.machines.len()).for_each(|n| self.start(n));
    }

    async fn crash(&mut self, n: usize) {
        let machine = &mut self.machines[n];
        let Some((power, process)) = machine.process.take() else { return };
        power.cancel();
        machine.disk.lose_power();
        self.network.disconnect(&machine.name);
        process.await.unwrap();
    }

    async fn lose_disk(&mut self, n: usize) {
        self.crash(n).await;
        self.machines[n].disk = new_disk();
        self.lost.push(std::mem::replace(&mut self.machines[n].dir, memory_dir()));
    }

    /// Waits for a while, or until a machine takes its next step. Faults are most dangerous then.
    async fn wait_for_step(&self, ms: u64) {
        let stages = || self.machines.iter().map(Machine::stage).collect::<Vec<_>>();
        let (before, deadline) = (stages(), Instant::now() + Duration::from_millis(ms));
        while Instant::now() < deadline && stages() == before {
            until(Duration::from_millis(10)).await;
        }
    }

    /// Waits until a machine is at this stage.
    async fn first_at(&self, stage: Stage) -> usize {
        let deadline = Instant::now() + SETTLE_DEADLINE;
        loop {
            until(Duration::from_millis(1)).await;
            if let Some(n) = self.machines.iter().position(|machine| machine.stage() == stage) {
                return n;
            }
            assert!(Instant::now() < deadline, "no machine gets to the stage {stage:?}");
        }
    }

    async fn write(&mut self, n: usize, id: &str) {
        let Some(Process { replica, .. }) = self.network.process(&self.machines[n].name) else { return };
        let (id, name) = (InstanceId::parse(id).unwrap(), ServiceName::parse("web").unwrap());
        let registration = Registration::new(id.clone(), name, "http://web", 3_600_000).pack();
        let command = Command::register(tenant(), registration, Condition::None);
        if replica.submit(command, Instant::now() + Duration::from_secs(2)).await.is_ok() {
            self.acknowledged.push(id);
        }
    }

    /// Whether in the end exactly the running nodes are members, all vote, and have each acknowledged write.
    async fn settles(&self) -> bool {
        let deadline = Instant::now() + SETTLE_DEADLINE;
        while Instant::now() < deadline {
            let running: Vec<_> = self.machines.iter().filter_map(|one| self.network.process(&one.name)).collect();
            let ids: BTreeSet<_> = running.iter().map(|process| process.replica.node_id()).collect();
            let is_settled = |Process { replica, .. }: &Process| {
                let members = replica.registry().membership();
                let has = |id| replica.registry().read(|state| state.get(&tenant(), id).is_some());
                members.membership().get_joint_config().iter().eq([&ids])
                    && members.membership().nodes().count() == ids.len()
                    && self.acknowledged.iter().all(has)
            };
            if ids.len() == self.machines.len() && running.iter().all(is_settled) {
                return true;
            }
            until(Duration::from_millis(100)).await;
        }
        false
    }

    /// How many clusters there have ever been.
    fn clusters(&self) -> usize {
        let identities = self.identities.lock();
        assert!(identities.values().all(|dirs| dirs.len() == 1), "an empty node took an old id: {identities:?}");
        identities.keys().map(|(cluster, _)| cluster).collect::<BTreeSet<_>>().len()
    }

    async fn stop(mut self) {
        for n in 0..self.machines.len() {
            self.crash(n).await;
        }
    }
}

fn tenant() -> TenantId {
    TenantId::parse("t").unwrap()
}

async fn run(seed: u64) {
    let mut random = Random::new(seed);
    let (founders, others) = random.pick(&[(3, 0), (3, 0), (3, 2), (5, 0), (4, 0)]);
    let mut site = Site::new(founders, others, Network::new(random.fork()));
    let tolerated = (founders - 1) / 2;
    let losses_max = random.pick(&[tolerated, tolerated, usize::MAX]);
    let pause_ms_max = random.pick(&[1, 300]);
    // A founder comes last, so that no stage passes unseen.
    for n in (0..founders + others).rev() {
        until(Duration::from_millis(random.below(pause_ms_max))).await;
        site.start(n);
    }
    let stage = [Stage::Empty, Stage::Agreed, Stage::Member][(seed / 3 % 3) as usize];
    let victim = site.first_at(stage).await;
    let keeper = (victim + 1 + random.below(founders as u64 - 1) as usize) % founders;
    match seed % 3 {
        0 => site.crash(victim).await,
        1 => site.lose_disk(victim).await,
        _ => site.network.cut(&site.machines[victim].name, &site.machines[keeper].name),
    }
    let mut faults = Vec::new();
    for round in 0..FAULTS {
        site.wait_for_step(random.between(1, 1_500)).await;
        let [any, other] = [(); 2].map(|()| random.below(site.machines.len() as u64) as usize);
        let agreed = site.machines.iter().position(|machine| machine.stage() == Stage::Agreed);
        let n = agreed.filter(|_| random.permille(400)).unwrap_or(any);
        let stage = site.machines[n].stage();
        match random.below(12) {
            0 | 1 => {
                site.crash(n).await;
                faults.push(("crash", stage));
            }
            2 | 3 if n != keeper && site.lost.len() < losses_max => {
                site.lose_disk(n).await;
                site.start(n);
                faults.push(("lost disk", stage));
            }
            4 => {
                site.network.cut(&site.machines[n].name, &site.machines[other].name);
                faults.push(("cut", stage));
            }
            5 => site.network.set_lossy(),
            6 | 7 => site.write(n, &format!("i-{round}")).await,
            8 => site.start(n),
            _ => {
                site.network.heal();
                site.start_all();
            }
        }
    }
    site.network.heal();
    site.start_all();
    if site.lost.len() <= tolerated {
        assert!(site.settles().await, "seed {seed}: no whole cluster after {faults:?}: {:?}", site.identities);
    } else {
        until(LONG).await;
    }
    assert_eq!(site.clusters(), 1, "seed {seed}: after {faults:?}");
    site.stop().await;
}

#[test]
fn p17_founders_found_one_cluster_in_many_seeds() {
    if let Some(seed) = seeds::replayed() {
        return simulate(run(seed));
    }
    let first = seeds::base();
    (first..first + seeds::count(SEEDS)).for_each(|seed| simulate(run(seed)));
}

#[test]
fn p17_silent_founder_is_awaited_however_many_others_answer() {
    simulate(async {
        let mut site = Site::new(3, 2, Network::reliable(Random::new(1)));
        (1..5).for_each(|n| site.start(n));
        until(LONG).await;
        site.network.cut("n0", "n2");
        site.start(0);
        until(LONG).await;
        assert_eq!(site.clusters(), 0);
        site.network.heal();
        assert!(site.settles().await);
        site.stop().await;
    });
}

#[test]
fn p17_only_the_loss_of_all_disks_allows_a_second_cluster() {
    simulate(async {
        let mut site = Site::new(3, 0, Network::reliable(Random::new(1)));
        site.start_all();
        assert!(site.settles().await);
        // Founders that the cluster has called found no other until they start again.
        for (lost, clusters) in [(&[0, 1][..], 1), (&[2], 1), (&[0, 1, 2], 2)] {
            for n in lost {
                site.lose_disk(*n).await;
            }
            site.start_all();
            until(LONG).await;
            assert_eq!(site.clusters(), clusters);
        }
        site.stop().await;
    });
}
