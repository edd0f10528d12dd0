//! A cluster whose members stay the same, on a reliable network. Only what its test does to it goes wrong.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rollcall_registry::{Command, Outcome};
use rollcall_replica::{Options, StartMode};
use rollcall_sim::random::Random;
use rollcall_storage::SimulatedDisk;
use tempfile::TempDir;
use tokio::time::Instant;

use crate::clients::answer;
use crate::member::{self, memory_dir};
use crate::network::{Network, Process};
use crate::until;

pub(crate) const FLUSH: Duration = Duration::from_micros(300);
const READY_DEADLINE: Duration = Duration::from_secs(60);

/// How long a client waits for one node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Cluster {
    pub network: Network,
    members: BTreeMap<String, (Options, SimulatedDisk)>,
    flushes: BTreeMap<String, Arc<Mutex<Duration>>>,
    _dir: TempDir,
}

impl Cluster {
    /// Returns once all members are ready, and all voters vote.
    pub(crate) async fn start(voters: usize, learners: usize, random: Random) -> Arc<Self> {
        let (network, dir, mut members) = (Network::reliable(random), memory_dir(), BTreeMap::new());
        let mut flushes = BTreeMap::new();
        for number in 0..voters + learners {
            let start = match number {
                0 => StartMode::Bootstrap,
                _ => StartMode::Join { peers: vec!["n0".to_owned()], token: None },
            };
            let name = format!("n{number}");
            let usual = member::options(dir.path(), &name, start);
            // Checkpoints take real time.
            let options = Options { learner: number >= voters, snapshot_entries: 20_000, ..usual };
            let flush = Arc::new(Mutex::new(FLUSH));
            flushes.insert(name.clone(), flush.clone());
            let disk = SimulatedDisk::new(Arc::new(move || *flush.lock()));
            member::start(&network, options.clone(), disk.clone()).await.expect("a new member starts");
            members.insert(name, (options, disk));
        }
        let cluster = Self { network, members, flushes, _dir: dir };
        let is_ready = |(_, Process { replica, .. }): &(&str, Process)| {
            let has_voters = replica.registry().membership().membership().voter_ids().count() == voters;
            has_voters && replica.readiness().iter().all(|check| check.ok)
        };
        let deadline = Instant::now() + READY_DEADLINE;
        while !cluster.running().iter().all(is_ready) {
            assert!(Instant::now() < deadline, "the cluster does not start");
            until(Duration::from_millis(20)).await;
        }
        Arc::new(cluster)
    }

    /// The members whose processes run, with their names.
    pub(crate) fn running(&self) -> Vec<(&str, Process)> {
        self.members.keys().filter_map(|name| Some((name.as_str(), self.network.process(name)?))).collect()
    }

    pub(crate) fn leader(&self) -> Option<(&str, Process)> {
        self.running().into_iter().find(|(_, process)| process.replica.is_confirmed_leader())
    }

    /// Sends a command to a random member. None if it gives no answer.
    pub(crate) async fn submit(&self, command: Command, random: &mut Random) -> Option<Outcome> {
        let running = self.running();
        let (_, process) = &running[random.below(running.len() as u64) as usize];
        let submitted = process.replica.submit(command, Instant::now() + REQUEST_TIMEOUT);
        Some(answer(process, submitted).await?.ok()?.outcome)
    }

    /// Sets how long a member's next flushes take.
    pub(crate) fn set_flush(&self, name: &str, time: Duration) {
        *self.flushes[name].lock() = time;
    }

    /// Ends a process for good. Its connections close.
    pub(crate) async fn kill(&self, name: &str) {
        let Process { replica, stop } = self.network.process(name).expect("it runs");
        stop.cancel();
        self.network.disconnect(name);
        if replica.leader_term().is_some() {
            self.running().iter().for_each(|(_, process)| process.replica.contact_lost());
        }
        replica.halt().await;
    }

    /// Cuts the power of the leader's machine for a while. Returns false if no member leads.
    pub(crate) async fn interrupt_leader(&self, down_for: Duration) -> bool {
        let Some((name, Process { replica, stop })) = self.leader() else { return false };
        let (options, disk) = &self.members[name];
        disk.lose_power();
        stop.cancel();
        self.network.disconnect(name);
        replica.halt().await;
        drop(replica);
        until(down_for).await;
        member::start(&self.network, options.clone(), disk.clone()).await.expect("the member starts again");
        true
    }

    pub(crate) async fn stop(&self) {
        for (name, Process { replica, stop }) in self.running() {
            replica.halt().await;
            stop.cancel();
            // The network and its processes refer to each other.
            self.network.disconnect(name);
        }
    }
}
