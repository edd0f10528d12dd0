//! A machine gets back an old copy of its disk, while others crash and cannot reach each other.
//!
//! If a leader has told the node of its loss, no acknowledged write may be lost (P1). Otherwise a quorum may lack some.
//! Then no two nodes may differ silently (P2).

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rollcall_registry::{Command, Condition, InstanceId, Registration, ServiceName, TenantId};
use rollcall_replica::{Failure, Options, PendingNode, Replica, Search, StartError, StartMode};
use rollcall_sim::random::Random;
use rollcall_sim::seeds;
use rollcall_storage::{DataDirError, Quarantine, SimulatedDisk};
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::member::{self, memory_dir};
use crate::network::{Network, Process};
use crate::{simulate, until};

const SEEDS: u64 = 8;

/// Several elections, or two comparisons of digests.
const CALM: Duration = Duration::from_secs(12);

/// What a machine shares with its process.
struct Disk {
    log: SimulatedDisk,
    quarantines: Vec<Quarantine>,
}

struct Machine {
    name: String,
    dir: TempDir,
    disk: Arc<Mutex<Disk>>,
    process: Option<(CancellationToken, JoinHandle<()>)>,
}

struct Site {
    random: Random,
    network: Network,
    machines: Vec<Machine>,
    replaces_lost: bool,
    writes: u64,
    acknowledged: Vec<InstanceId>,
}

fn new_log() -> SimulatedDisk {
    SimulatedDisk::new(Arc::new(|| Duration::from_millis(2)))
}

fn tenant() -> TenantId {
    TenantId::parse("t").unwrap()
}

fn copy_files(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for file in fs::read_dir(from).unwrap().map(Result::unwrap) {
        if file.path().is_dir() {
            copy_files(&file.path(), &to.join(file.file_name()));
        } else {
            fs::copy(file.path(), to.join(file.file_name())).unwrap();
        }
    }
}

/// Starts the node again whenever it ends, as systemd does, until the power fails or it refuses its directory.
async fn supervise(network: Network, options: Options, disk: Arc<Mutex<Disk>>, power: CancellationToken) {
    let StartMode::Search(Search { pending, replaces_lost, .. }) = &options.start else { unreachable!() };
    let name = &options.peer_address;
    while !power.is_cancelled() {
        network.connect_pending(name, pending.clone());
        let log = disk.lock().log.clone();
        let Process { replica, stop } =
            match power.run_until_cancelled(member::start(&network, options.clone(), log)).await {
                Some(Ok(process)) => process,
                Some(Err(StartError::DataDir(DataDirError::Quarantined(_)))) => break,
                // The tasks of a start that was cut short take a moment to end.
                Some(Err(StartError::DataDir(DataDirError::InUse { .. }))) => {
                    until(Duration::from_millis(5)).await;
                    continue;
                }
                Some(Err(error)) if !power.is_cancelled() => panic!("{name} does not start: {error:?}"),
                _ => break,
            };
        let failure = tokio::select! {
            biased;
            failure = replica.failed() => Some(failure),
            () = power.cancelled() => None,
        };
        stop.cancel();
        network.disconnect(name);
        replica.halt().await;
        match failure {
            Some(Failure::Quarantined(quarantined)) => {
                let mut disk = disk.lock();
                disk.quarantines.push(quarantined.why);
                // The node sets its directory aside, but this log is not in there.
                if *replaces_lost && quarantined.is_replaceable() {
                    disk.log = new_log();
                }
            }
            failure => assert!(power.is_cancelled(), "{name} ended by itself: {failure:?}"),
        }
    }
    network.disconnect(name);
}

impl Site {
    async fn found(count: usize, replaces_lost: bool, network: Network, random: Random) -> Self {
        let machine = |n| {
            let disk = Arc::new(Mutex::new(Disk { log: new_log(), quarantines: Vec::new() }));
            Machine { name: format!("n{n}"), dir: memory_dir(), disk, process: None }
        };
        let machines = (0..count).map(machine).collect();
        let mut site = Self { random, network, machines, replaces_lost, writes: 0, acknowledged: Vec::new() };
        site.heal().await;
        site
    }

    /// Leaves the machine down.
    async fn copy_disk(&mut self, n: usize) -> (SimulatedDisk, TempDir) {
        self.crash(&[n]).await;
        let dir = memory_dir();
        copy_files(self.machines[n].dir.path(), dir.path());
        (self.machines[n].disk.lock().log.copy(), dir)
    }

    fn put_back(&mut self, n: usize, (log, dir): (SimulatedDisk, TempDir)) {
        self.machines[n].disk.lock().log = log;
        self.machines[n].dir = dir;
    }

    fn start(&mut self, n: usize) {
        let peers = self.machines.iter().map(|machine| machine.name.clone()).collect();
        let Machine { name, dir, disk, process: process @ None } = &mut self.machines[n] else { return };
        let (pending, power, replaces_lost) = (PendingNode::default(), CancellationToken::new(), self.replaces_lost);
        let search = Search { peers, token: None, founds: true, replaces_lost, rejoins: false, pending };
        let options = member::options(dir.path(), name, StartMode::Search(search));
        *process = Some((power.clone(), tokio::spawn(supervise(self.network.clone(), options, disk.clone(), power))));
    }

    async fn crash(&mut self, machines: &[usize]) {
        for n in machines {
            let Some((power, process)) = self.machines[*n].process.take() else { continue };
            power.cancel();
            self.machines[*n].disk.lock().log.lose_power();
            process.await.unwrap();
        }
    }

    async fn heal(&mut self) {
        self.network.heal();
        (0..self.machines.len()).for_each(|n| self.start(n));
        until(CALM).await;
    }

    fn running(&self) -> Vec<Replica> {
        self.machines.iter().filter_map(|machine| Some(self.network.process(&machine.name)?.replica)).collect()
    }

    fn quarantines(&self) -> Vec<Quarantine> {
        self.machines.iter().flat_map(|machine| machine.disk.lock().quarantines.clone()).collect()
    }

    /// Writes at random nodes, until one gives no answer.
    async fn write(&mut self, count: u64) {
        for _ in 0..count {
            let running = self.running();
            let Some(replica) = running.get(self.random.below(running.len().max(1) as u64) as usize) else { return };
            self.writes += 1;
            let (id, name) =
                (InstanceId::parse(&format!("i-{}", self.writes)).unwrap(), ServiceName::parse("web").unwrap());
            let registration = Registration::new(id.clone(), name, "http://web", 3_600_000).pack();
            let command = Command::register(tenant(), registration, Condition::None);
            let Ok(_) = replica.submit(command, Instant::now() + Duration::from_secs(4)).await else { return };
            self.acknowledged.push(id);
        }
    }

    /// Faults that Raft survives.
    async fn disturb(&mut self) {
        for _ in 0..self.random.below(6) {
            let [one, other] = [(); 2].map(|()| self.random.below(self.machines.len() as u64) as usize);
            match self.random.below(5) {
                0 | 1 => self.crash(&[one]).await,
                2 => self.network.cut(&self.machines[one].name, &self.machines[other].name),
                3 => self.network.set_lossy(),
                _ => self.start(one),
            }
            until(Duration::from_millis(self.random.below(1_000))).await;
            self.write(3).await;
        }
    }

    /// Returns what has happened.
    fn judge(&self, seed: u64, was_told: bool) -> &'static str {
        let (mut running, quarantines) = (self.running(), self.quarantines());
        running.retain(Replica::has_caught_up);
        let has_all = |replica: &Replica| {
            replica.registry().read(|state| self.acknowledged.iter().all(|id| state.get(&tenant(), id).is_some()))
        };
        let digest = |replica: &Replica| replica.registry().read(|state| state.digest());
        if was_told {
            assert_eq!(quarantines.len(), 1, "seed {seed}: {quarantines:?}");
            assert_eq!(running.len(), self.machines.len() - usize::from(!self.replaces_lost), "seed {seed}");
            assert!(running.iter().all(has_all), "seed {seed}: P1: an acknowledged write is lost");
            assert!(running.iter().all(|replica| replica.state_differs().is_none()), "seed {seed}: a false alarm");
        }
        let positions: Vec<_> =
            running.iter().map(|one| (one.node_id(), one.leader(), one.registry().applied())).collect();
        for one in &running {
            let differs = running.iter().any(|other| digest(one) != digest(other));
            assert!(
                !differs || one.state_differs().is_some(),
                "seed {seed}: P2: node {} differs silently: {positions:?}, {quarantines:?}",
                one.node_id()
            );
        }
        match quarantines.first() {
            Some(Quarantine::Lost { .. }) => "told",
            Some(Quarantine::Contradicted { .. }) => "contradicted",
            None if running.iter().any(|replica| replica.state_differs().is_some()) => "different",
            None => "equal",
        }
    }
}

async fn run(seed: u64) -> &'static str {
    let mut random = Random::new(seed);
    let mut all: Vec<usize> = (0..random.pick(&[3, 3, 5])).collect();
    let (while_all_are_down, replaces_lost) = (seed % 2 == 1, seed / 2 % 2 == 1);
    let mut site = Site::found(all.len(), replaces_lost, Network::new(random.fork()), random.fork()).await;
    site.write(random.below(80)).await;

    all.rotate_left(random.below(3) as usize);
    // The victim and those that lag behind are a quorum, and so are the victim and the others.
    let (victim, (lagging, others)) = (all[0], all[1..].split_at(all.len() / 2));
    let copy = site.copy_disk(victim).await;
    site.disturb().await;
    site.heal().await;
    assert_eq!(site.quarantines(), [], "seed {seed}: no disk has lost data yet");

    site.crash(lagging).await;
    site.write(random.between(1, 30)).await;
    site.crash(if while_all_are_down { &all } else { &all[..1] }).await;
    site.put_back(victim, copy);
    site.start(victim);
    until(Duration::from_secs(3)).await;
    let was_told = matches!(site.quarantines()[..], [Quarantine::Lost { .. }]);

    site.crash(others).await;
    lagging.iter().for_each(|n| site.start(*n));
    until(Duration::from_secs(3)).await;
    // After the most, a node that returns gets a snapshot.
    site.write(random.pick(&[0, 5, 40, 150])).await;
    site.disturb().await;
    site.heal().await;
    site.write(random.below(3)).await;
    until(CALM).await;
    let outcome = site.judge(seed, was_told);
    site.crash(&all).await;
    outcome
}

#[test]
fn p1_p2_old_copy_of_a_disk_does_no_silent_harm_in_many_seeds() {
    if let Some(seed) = seeds::replayed() {
        simulate(run(seed));
        return;
    }
    let (first, count, mut outcomes) = (seeds::base(), seeds::count(SEEDS), BTreeSet::new());
    // Elections are random, so the seeds go on until both kinds of quarantine have happened.
    for n in 0..count + 4 * SEEDS {
        outcomes.insert(simulate(run(first.wrapping_add(n))));
        if n + 1 >= count && outcomes.is_superset(&BTreeSet::from(["told", "contradicted"])) {
            return;
        }
    }
    panic!("the seeds prove little: they ended only as {outcomes:?}");
}

/// A leader without a quorum pauses its appends. The others return together, at several moments of such a pause.
#[test]
fn p1_old_copy_elects_no_other_leader_while_its_last_one_answers() {
    for seed in 0..4 {
        simulate(async {
            let mut site = Site::found(3, false, Network::reliable(Random::new(seed)), Random::new(seed)).await;
            let leader = site.running().iter().position(Replica::is_confirmed_leader).unwrap();
            let [victim, lagging] = [1, 2].map(|n| (leader + n) % 3);
            let copy = site.copy_disk(victim).await;
            site.heal().await;
            site.crash(&[lagging]).await;
            site.write(5).await;
            site.crash(&[victim]).await;
            site.put_back(victim, copy);
            until(Duration::from_millis(500 + 600 * seed)).await;
            site.start(victim);
            site.start(lagging);
            until(Duration::from_millis(50)).await;
            assert_ne!(site.quarantines(), [], "seed {seed}: the node waits for an append");
            until(CALM).await;
            assert_eq!(site.judge(seed, true), "told");
            site.crash(&[0, 1, 2]).await;
        });
    }
}
