//! Injects random faults, one after the other. After each, all clusters must recover and know exactly the instances
//! of the others.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Write};
use std::time::{Duration, Instant};

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use reqwest::Method;
use rollcall_tests::mesh::{Instances, Mesh, NAMES, list_instances, register_all};
use rollcall_tests::{Api, ClientStats, Clients, wait_for, wait_until};

use crate::DEADLINE;

/// The interval between two writes of a client.
const CLIENT_PAUSE: Duration = Duration::from_millis(100);

/// How long a cluster is cut off. The others mark its instances as stale after 30 s.
const CUT_OFF_S: std::ops::Range<u64> = 60..180;

/// When instances of a silent cluster must be marked as stale: after 30 s, and more on a loaded machine.
const STALE_DEADLINE: Duration = Duration::from_secs(55);

/// How many instances change in each round.
const CHANGES_PER_ROUND: u32 = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    /// One cluster is cut off for one to three minutes.
    CutOff,
    /// Both leaders are killed during a full resync.
    LeadersDie,
    /// One node of each cluster is killed.
    NodesDie,
    /// All connections between clusters are closed, many times.
    Severed,
    /// A leader is suspended for some seconds.
    Frozen,
}

impl Fault {
    pub(crate) const ALL: [Self; 5] = [Self::CutOff, Self::LeadersDie, Self::NodesDie, Self::Severed, Self::Frozen];

    /// Whether the fault leaves all nodes running, and their connections within the cluster. Then no local request
    /// may fail.
    fn spares_nodes(self) -> bool {
        matches!(self, Self::CutOff | Self::Severed)
    }
}

/// The id of an instance of the first cluster.
pub(crate) fn id(number: u32) -> String {
    format!("s-{number:06}")
}

#[derive(Debug)]
pub(crate) struct FaultInjector {
    random: SmallRng,
    instances: u32,
    /// Faults that have not happened since all had happened equally often.
    next: Vec<Fault>,
    happened: BTreeMap<Fault, u64>,
    kills: u64,
    cut_off: Duration,
    writes: usize,
    changed: u64,
    /// The longest request during faults that spare the nodes.
    longest: Duration,
    /// The number in the URL of changed instances.
    value: u64,
}

impl FaultInjector {
    pub(crate) fn new(seed: u64, instances: u32) -> Self {
        Self {
            random: SmallRng::seed_from_u64(seed),
            instances,
            next: Vec::new(),
            happened: BTreeMap::new(),
            kills: 0,
            cut_off: Duration::ZERO,
            writes: 0,
            changed: 0,
            longest: Duration::ZERO,
            value: 2,
        }
    }

    /// Faults that have not happened yet.
    pub(crate) fn missing(&self) -> Vec<Fault> {
        Fault::ALL.into_iter().filter(|fault| !self.happened.contains_key(fault)).collect()
    }

    fn choose_fault(&mut self) -> Fault {
        if self.next.is_empty() {
            self.next = Fault::ALL.to_vec();
        }
        let index = self.random.random_range(0..self.next.len());
        self.next.swap_remove(index)
    }

    /// Injects one fault, ends it, and checks that all clusters agree again.
    pub(crate) async fn inject_next(&mut self, mesh: &mut Mesh, out: &mut impl Write) -> io::Result<()> {
        let (fault, started) = (self.choose_fault(), Instant::now());
        let clients: Vec<Clients> = mesh
            .clusters
            .iter()
            .zip(NAMES)
            .map(|(cluster, name)| Clients::start(cluster, name, "public", CLIENT_PAUSE))
            .collect();
        match fault {
            Fault::CutOff => self.cut_off(mesh).await,
            Fault::LeadersDie => self.kill_leaders(mesh).await,
            Fault::NodesDie => self.kill_nodes(mesh).await,
            Fault::Severed => self.drop_connections(mesh).await,
            Fault::Frozen => self.freeze_leader(mesh).await,
        }
        let mut stats = ClientStats::default();
        for clients in clients {
            stats.add(clients.stop().await);
        }
        assert!(!fault.spares_nodes() || stats.failures.is_empty(), "{fault:?}: {:?}", stats.failures);
        assert!(!stats.writes.is_empty(), "no client wrote");
        let lasted = started.elapsed();
        for cluster in &mut mesh.clusters {
            cluster.nodes.iter_mut().filter(|node| !node.is_running()).for_each(|node| node.start());
            cluster.ready().await;
        }
        mesh.wait_until_all_synced(DEADLINE).await;
        for cluster in &mesh.clusters {
            cluster.assert_equal_digests().await;
        }
        writeln!(
            out,
            "{fault:?}: {lasted:.0?}, in sync after {:.0?}; {} writes, {} failures, the longest request took {:.0?}",
            started.elapsed(),
            stats.writes.len(),
            stats.failures.len(),
            stats.longest()
        )?;
        *self.happened.entry(fault).or_default() += 1;
        self.writes += stats.writes.len();
        if fault.spares_nodes() {
            self.longest = self.longest.max(stats.longest());
        }
        Ok(())
    }

    /// Removes some instances of the first cluster, and registers others again with a new URL.
    async fn change_instances(&mut self, mesh: &Mesh) {
        let cluster = &mesh.clusters[0];
        let (mut changed, mut removed) = (Vec::new(), Vec::new());
        for _ in 0..CHANGES_PER_ROUND.min(self.instances) {
            let id = id(self.random.random_range(0..self.instances));
            if self.random.random_ratio(1, 4) { removed.push(id) } else { changed.push(id) }
        }
        self.changed += (changed.len() + removed.len()) as u64;
        let running: Vec<_> = cluster.nodes.iter().filter(|node| node.is_running()).collect();
        for (n, id) in removed.iter().enumerate() {
            // An earlier round may have removed the instance.
            let (api, path) = (&running[n % running.len()].api, format!("/api/services/{id}"));
            let is_removed = || async {
                let answer = api.send(api.request(Method::DELETE, &path)).await.ok()?;
                matches!(answer.status, 200 | 404).then_some(())
            };
            wait_until("the instance is removed", DEADLINE, is_removed).await;
        }
        self.value += 1;
        register_all(cluster, changed.into_iter(), &format!("http://{}", self.value)).await;
    }

    async fn cut_off(&mut self, mesh: &Mesh) {
        let victim = self.random.random_range(0..mesh.clusters.len());
        // The instances of clients are few, so they can be polled. Each node knows those of the other clusters.
        for node in mesh.clusters.iter().flat_map(|cluster| &cluster.nodes) {
            let all = || async { (client_instances(&node.api).await?.len() == 6).then_some(()) };
            wait_until("the clients' instances are known", DEADLINE, all).await;
        }
        let (started, duration) = (Instant::now(), Duration::from_secs(self.random.random_range(CUT_OFF_S)));
        mesh.isolate(victim);
        self.change_instances(mesh).await;
        for (index, cluster) in mesh.clusters.iter().enumerate() {
            for node in &cluster.nodes {
                // The victim marks all federated instances as stale. The others mark only those of the victim.
                let are_marked = || async {
                    let all = client_instances(&node.api).await?;
                    let is_right = |origin: Option<&str>, is_stale: bool| {
                        let is_lost = index == victim || origin == Some(NAMES[victim]);
                        is_stale == is_lost
                    };
                    all.values().all(|instance| is_right(instance.origin.as_deref(), instance.is_stale)).then_some(())
                };
                wait_until("instances of silent clusters are stale", STALE_DEADLINE, are_marked).await;
            }
        }
        wait_for(duration.saturating_sub(started.elapsed())).await;
        self.change_instances(mesh).await;
        self.cut_off += started.elapsed();
        mesh.restore();
    }

    async fn kill_leaders(&mut self, mesh: &mut Mesh) {
        let receiver = self.random.random_range(1..mesh.clusters.len());
        mesh.remove_peer(0, receiver).await;
        mesh.add_peer(0, receiver).await;
        let leader = mesh.clusters[receiver].leader().await;
        let node = &mesh.clusters[receiver].nodes[leader];
        let some = || async {
            let status = node.api.get("/api/federation").await.ok();
            let peer = status["peers"].as_array()?.iter().find(|peer| peer["name"] == NAMES[0])?.clone();
            peer["receiving"]["resync_received"].as_u64().filter(|count| *count > 0)
        };
        let received = wait_until("the receiver has some instances", DEADLINE, some).await;
        assert!(received < u64::from(self.instances), "the resync ended before the leaders were killed");
        for cluster in [0, receiver] {
            self.kill(mesh, cluster, true).await;
        }
        mesh.clusters[0].leader().await;
        self.change_instances(mesh).await;
    }

    async fn kill_nodes(&mut self, mesh: &mut Mesh) {
        for cluster in 0..mesh.clusters.len() {
            self.kill(mesh, cluster, false).await;
        }
        for cluster in &mesh.clusters {
            cluster.leader().await;
        }
        self.change_instances(mesh).await;
    }

    /// Kills the leader of a cluster, or any node.
    async fn kill(&mut self, mesh: &mut Mesh, cluster: usize, leader: bool) {
        let cluster = &mut mesh.clusters[cluster];
        let victim = if leader {
            cluster.leader().await
        } else {
            let nodes: Vec<usize> = (0..cluster.nodes.len()).collect();
            *nodes.choose(&mut self.random).expect("a cluster has nodes")
        };
        cluster.nodes[victim].kill9();
        self.kills += 1;
    }

    async fn drop_connections(&mut self, mesh: &Mesh) {
        for _ in 0..20 {
            self.change_instances(mesh).await;
            mesh.drop_connections();
            wait_for(Duration::from_millis(self.random.random_range(0..500))).await;
        }
    }

    async fn freeze_leader(&mut self, mesh: &Mesh) {
        let cluster = &mesh.clusters[self.random.random_range(0..mesh.clusters.len())];
        let leader = cluster.leader().await;
        cluster.nodes[leader].stop();
        wait_for(Duration::from_secs(self.random.random_range(2..15))).await;
        cluster.nodes[leader].cont();
        cluster.leader().await;
        mesh.clusters[0].ready().await;
        self.change_instances(mesh).await;
    }
}

/// The instances that clients of other clusters have registered, as a node knows them, if it responds.
async fn client_instances(api: &Api) -> Option<Instances> {
    let mut all = list_instances(api, "include_federated=true&name=busy").await?;
    all.retain(|_, instance| instance.origin.is_some());
    Some(all)
}

impl fmt::Display for FaultInjector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { happened, kills, cut_off, writes, changed, longest, .. } = self;
        let rounds: Vec<String> = happened.iter().map(|(fault, count)| format!("{fault:?} {count}")).collect();
        write!(
            f,
            "{}; {kills} kills, {cut_off:.0?} cut off, {changed} changed instances, {writes} writes of clients.\n\
             While all nodes ran, no request failed, and the longest took {longest:.0?}.",
            rounds.join(", ")
        )
    }
}
