//! The cluster with its disks and its network, and one run of load and watchers on it.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::call_log::{CallLog, Totals};
use super::disk::{Disk, Libraries};
use super::fleet::{Fleet, assert_servers_stayed};
use super::injector::Fault;
use super::load::{Load, Pace};
use super::network::{CLIENTS_ADDRESS, Network};
use super::watchers::Watchers;
use crate::api::Api;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::skip::{Missing, skip};
use crate::wait::wait_until;

/// So low that every node often writes checkpoints, purges its log and sends snapshots.
const SETTINGS: [&str; 4] = ["--snapshot-entries", "200", "--log-entries-kept", "100"];

/// For the recovery after a fault, on a loaded machine with two cores.
const RECOVERY_DEADLINE: Duration = Duration::from_secs(180);

#[derive(Debug)]
pub struct Testbed {
    pub cluster: Cluster,
    pub disks: Vec<Disk>,
    /// The reason, if the machine allows no network namespaces.
    pub network: Result<Network, String>,
}

/// Starts a cluster on a testbed, and runs `body` with it.
pub fn with_testbed<T>(nodes: usize, seed: u64, body: impl AsyncFnOnce(Testbed) -> T) -> T {
    let network = Network::new(nodes, seed).map_err(|error| error.to_string());
    // Nodes die with the thread that started them, so the runtime's main task runs on this thread.
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let testbed = Testbed::new(nodes, network, |node| node).await;
        body(testbed).await
    })
}

impl Testbed {
    /// `prepare` can change each node before its first start.
    pub async fn new(count: usize, network: Result<Network, String>, prepare: impl Fn(Node) -> Node) -> Self {
        let directory = tempfile::Builder::new().prefix("rollcall-").tempdir().expect("a temporary directory");
        let libraries = Libraries::build();
        let (mut nodes, mut disks) = (Vec::new(), Vec::new());
        for index in 0..count {
            let node = prepare(create_node(directory.path(), index, network.as_ref().ok()));
            let disk = Disk::new(libraries.clone(), &node.data_dir());
            nodes.push(node.with_environment(&disk.environment()));
            disks.push(disk);
        }
        Self { cluster: Cluster::bootstrap(directory, nodes).await, disks, network }
    }

    /// Whether all these faults are possible on this machine. If not, the skip is recorded.
    pub fn can_inject(&self, kinds: &[Fault]) -> bool {
        match &self.network {
            Err(why) if kinds.iter().any(|kind| kind.is_network()) => {
                skip("network faults", Missing::Root(why.clone()));
                false
            }
            _ => true,
        }
    }

    pub fn apis(&self) -> Vec<Api> {
        self.cluster.nodes.iter().map(|node| node.api.clone()).collect()
    }

    /// How many nodes there are.
    pub fn count(&self) -> usize {
        self.cluster.nodes.len()
    }

    /// Repairs the network, starts all nodes that do not run, and waits until all are ready.
    pub async fn heal(&mut self) {
        if let Ok(network) = &self.network {
            network.heal();
        }
        for node in self.cluster.nodes.iter_mut().filter(|node| !node.is_running()) {
            node.start();
        }
        self.cluster.ready().await;
    }

    /// Starts clients, agents and watchers.
    pub fn run(&self, pace: Pace, seed: u64) -> Run {
        let call_log = Arc::new(CallLog::default());
        let watchers = Watchers::start(&self.apis(), &call_log);
        let load = Load::start(self.apis(), call_log.clone(), pace, seed);
        let fleet = Fleet::start(self.apis(), call_log.clone(), own_address(self.network.as_ref().ok()), seed);
        Run { call_log, load, fleet, watchers, started: Instant::now() }
    }
}

/// Where the nodes reach this process.
fn own_address(network: Option<&Network>) -> &'static str {
    if network.is_some() { CLIENTS_ADDRESS } else { "127.0.0.1" }
}

fn create_node(directory: &Path, index: usize, network: Option<&Network>) -> Node {
    let name = format!("node-{}", index + 1);
    let mut arguments = SETTINGS.map(str::to_owned).to_vec();
    arguments.extend(["--check-allow".to_owned(), format!("{}/32", own_address(network))]);
    match network {
        Some(network) => Node::in_namespace(directory, &name, network.namespaces[index].clone(), arguments),
        None => Node::new(directory, &name, arguments),
    }
}

/// Clients, agents and watchers that use the cluster.
#[derive(Debug)]
pub struct Run {
    pub call_log: Arc<CallLog>,
    load: Load,
    fleet: Fleet,
    watchers: Watchers,
    started: Instant,
}

impl Run {
    /// Waits until the cluster has acknowledged this many more writes. If it does not recover, that fails.
    pub async fn wait_for_writes(&self, count: u64) {
        let before = self.call_log.acknowledged();
        wait_until("writes are acknowledged again", RECOVERY_DEADLINE, || async {
            (self.call_log.acknowledged() >= before + count).then_some(())
        })
        .await;
    }

    /// Heals the testbed, ends the load, and checks the promises. All nodes must have the same state. Silent agents
    /// must have expired. Watchers must have received every change, and each answer to a client must be correct.
    pub async fn verify(self, testbed: &mut Testbed) -> Totals {
        testbed.heal().await;
        self.wait_for_writes(20).await;
        let permanent = self.load.stop().await;
        let servers_ran_until = self.fleet.stop(RECOVERY_DEADLINE).await;
        let cluster = &testbed.cluster;
        wait_until("P4: all silent agents have expired", RECOVERY_DEADLINE, || async {
            let all = cluster.nodes[0].api.ids("consistency=linearizable&status=active,offline").await.ok()?;
            (!all.iter().any(|id| is_agent(id))).then_some(())
        })
        .await;
        cluster.assert_equal_digests().await;
        for node in &cluster.nodes {
            let ids = node.api.ids("consistency=linearizable").await.expect("a list");
            let found = ids.iter().filter(|id| id.len() >= "i-1000000".len()).count() as u64;
            assert!(found >= permanent, "P1: of {permanent} acknowledged registrations {found} are there");
        }
        let end = cluster.nodes[0].api.status().await.expect("a status")["revision"].as_u64().expect("a revision");
        let logs = self.watchers.finish(end).await;
        for log in &logs[1..] {
            assert!(log.changes == logs[0].changes, "P9: two watchers received different changes");
        }
        // The check takes long, so it runs once for all watchers. The first to receive an expiry shows best whether the
        // lease ended early.
        let mut expired_us = HashMap::new();
        for (revision, received_us) in logs.iter().flat_map(|log| &log.expired_us) {
            let first_us = expired_us.entry(*revision).or_insert(*received_us);
            *first_us = (*first_us).min(*received_us);
        }
        if let Err(violations) = self.call_log.verify(&logs[0].changes, &expired_us) {
            panic!("after {:?}:\n{}", self.started.elapsed(), violations.join("\n"));
        }
        assert_servers_stayed(&logs[0].changes, servers_ran_until);
        self.call_log.totals()
    }
}

fn is_agent(id: &str) -> bool {
    id.len() == "i-1000".len()
}
