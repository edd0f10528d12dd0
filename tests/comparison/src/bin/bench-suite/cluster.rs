//! A running cluster of Rollcall, etcd, ZooKeeper or Consul.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rollcall_bench::{Processes, Watched};
use rollcall_comparison::etcd::messages::RangeRequest;
use rollcall_comparison::etcd::{EtcdCluster, range_of_prefix};
use rollcall_comparison::zookeeper::{ZooKeeperCluster, ZooKeeperNode};
use rollcall_tests::consul::{ConsulCluster, ConsulNode};
use rollcall_tests::{Cluster, Node, binary_path, clean_command, wait_until};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Command;

use crate::peers::Peers;
use crate::plan::Security;
use crate::store::Target;

/// A node with a million registrations needs a while to start.
const ANSWER_DEADLINE: Duration = Duration::from_secs(120);

/// A leader hands over before it ends.
const END_DEADLINE: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub(crate) enum BenchCluster {
    Rollcall(Cluster),
    Etcd(EtcdCluster),
    ZooKeeper(ZooKeeperCluster),
    Consul(ConsulCluster),
}

impl BenchCluster {
    pub(crate) async fn start(
        target: Target,
        peers: &Peers,
        data: &Path,
        nodes: usize,
        settings: &[&str],
        security: Security,
    ) -> Self {
        match target {
            Target::Rollcall => Self::Rollcall(match security {
                Security::None => Cluster::start_in(data, nodes, settings).await,
                Security::Tokens => Cluster::start_with_auth_in(data, nodes, settings, false).await,
                Security::TlsAndTokens => Cluster::start_with_auth_in(data, nodes, settings, true).await,
            }),
            Target::Etcd => {
                let binary = peers.etcd.as_deref().expect("the path of etcd");
                Self::Etcd(EtcdCluster::start_in(data, nodes, binary).await)
            }
            Target::Consul => {
                let binary = peers.consul.as_deref().expect("the path of Consul");
                Self::Consul(ConsulCluster::start_in(data, nodes, binary).await)
            }
            Target::ZooKeeper => {
                let class_path = peers.zookeeper.as_deref().expect("the libraries of ZooKeeper");
                Self::ZooKeeper(ZooKeeperCluster::start_in(data, nodes, class_path).await)
            }
        }
    }

    /// Adds nodes without a vote. Nothing measures a peer with them.
    pub(crate) async fn add_learners(&mut self, count: usize) {
        if let Self::Rollcall(cluster) = self {
            for _ in 0..count {
                cluster.add_learner().await;
            }
        }
    }

    pub(crate) fn target(&self) -> Target {
        match self {
            Self::Rollcall(_) => Target::Rollcall,
            Self::Etcd(_) => Target::Etcd,
            Self::ZooKeeper(_) => Target::ZooKeeper,
            Self::Consul(_) => Target::Consul,
        }
    }

    /// The command of the load generator for this cluster, and its text for the document.
    pub(crate) fn generator(&self) -> (Command, &'static str) {
        match self {
            Self::Rollcall(cluster) => {
                let endpoints: Vec<_> = cluster.nodes.iter().map(Node::client_address).collect();
                let (ca, token) = cluster.credentials();
                let scheme = if ca.is_some() { "https" } else { "http" };
                let urls: Vec<_> = endpoints.iter().map(|endpoint| format!("{scheme}://{endpoint}")).collect();
                let mut command = rollcall_bench(&urls);
                if let Some(ca) = &ca {
                    command.env("ROLLCALL_CA", ca);
                }
                if let Some(token) = token {
                    command.env("ROLLCALL_TOKEN", token);
                }
                let name = match (ca, token) {
                    (None, None) => "rollcall -o json bench",
                    (None, Some(_)) => "rollcall -o json --token … bench",
                    (Some(_), _) => "rollcall -o json --ca … --token … bench",
                };
                (command, name)
            }
            Self::Etcd(cluster) => {
                let endpoints: Vec<_> = cluster.nodes.iter().map(|node| node.client_address()).collect();
                let mut command = Command::new(binary_path("bench-etcd", "rollcall-comparison", "BENCH_ETCD_BIN"));
                command.env("ETCD_ENDPOINTS", endpoints.join(",")).args(["-o", "json"]);
                (command, "bench-etcd -o json")
            }
            Self::Consul(cluster) => {
                let endpoints: Vec<_> = cluster.nodes.iter().map(ConsulNode::client_address).collect();
                (rollcall_bench(&endpoints), "rollcall -o json bench")
            }
            Self::ZooKeeper(cluster) => {
                let endpoints: Vec<_> = cluster.nodes.iter().map(ZooKeeperNode::client_address).collect();
                let mut command =
                    Command::new(binary_path("bench-zookeeper", "rollcall-comparison", "BENCH_ZOOKEEPER_BIN"));
                command.env("ZOOKEEPER_ENDPOINTS", endpoints.join(",")).args(["-o", "json"]);
                (command, "bench-zookeeper -o json")
            }
        }
    }

    pub(crate) fn dns_addresses(&self) -> Vec<String> {
        match self {
            Self::Rollcall(cluster) => cluster.nodes.iter().map(Node::dns_address).collect(),
            Self::Consul(cluster) => cluster.nodes.iter().map(ConsulNode::dns_address).collect(),
            Self::Etcd(_) | Self::ZooKeeper(_) => Vec::new(),
        }
    }

    /// The directories with the logs of Rollcall's nodes.
    pub(crate) fn log_directories(&self) -> Vec<PathBuf> {
        match self {
            Self::Rollcall(cluster) => cluster.nodes.iter().map(|node| node.data_dir().join("log")).collect(),
            Self::Etcd(_) | Self::ZooKeeper(_) | Self::Consul(_) => Vec::new(),
        }
    }

    fn pids(&self) -> Vec<u32> {
        match self {
            Self::Rollcall(cluster) => cluster.nodes.iter().map(Node::pid).collect(),
            Self::Etcd(cluster) => cluster.nodes.iter().map(|node| node.pid()).collect(),
            Self::ZooKeeper(cluster) => cluster.nodes.iter().map(ZooKeeperNode::pid).collect(),
            Self::Consul(cluster) => cluster.nodes.iter().map(ConsulNode::pid).collect(),
        }
    }

    pub(crate) fn processes(&self) -> Processes {
        let watched = |(index, pid): (usize, u32)| Watched { label: format!("node-{}", index + 1), pid: pid as i32 };
        Processes::new(self.pids().into_iter().enumerate().map(watched).collect())
    }

    /// Suspends the leader, and returns its process.
    pub(crate) async fn freeze_leader(&self) -> u32 {
        match self {
            Self::Rollcall(cluster) => {
                let leader = &cluster.nodes[cluster.leader().await];
                leader.stop();
                leader.pid()
            }
            Self::Etcd(cluster) => {
                let leader = &cluster.nodes[cluster.leader().await];
                leader.stop();
                leader.pid()
            }
            Self::ZooKeeper(_) | Self::Consul(_) => no_restart(),
        }
    }

    /// Sends SIGKILL to the process of a node. [`Self::restart_ended`] waits for its end.
    pub(crate) fn kill(&self, pid: u32) {
        let own = self.pids().into_iter().find(|own| *own == pid).and_then(|pid| Pid::from_raw(pid as i32));
        kill_process(own.expect("the process of a node"), Signal::KILL).expect("a signal reaches a node");
    }

    /// Starts a node again that a signal has ended.
    pub(crate) async fn restart_ended(&mut self, pid: u32) {
        let node = self.pids().iter().position(|own| *own == pid).expect("the process of a node");
        match self {
            Self::Rollcall(cluster) => {
                cluster.nodes[node].wait_for_exit(END_DEADLINE).await;
                cluster.nodes[node].start();
                cluster.ready().await;
                cluster.leader().await;
            }
            Self::Etcd(cluster) => {
                cluster.nodes[node].wait_for_exit(END_DEADLINE).await;
                cluster.start_node(node);
                cluster.ready().await;
                cluster.leader().await;
            }
            Self::ZooKeeper(_) | Self::Consul(_) => no_restart(),
        }
    }

    /// Kills a follower and starts it again. Returns how many registrations there are, and how long the process took
    /// until its first answer with all of them.
    pub(crate) async fn restart(&mut self) -> (u64, Duration) {
        let node = match self {
            Self::Rollcall(cluster) => cluster.follower().await,
            Self::Etcd(cluster) => (cluster.leader().await + 1) % cluster.nodes.len(),
            Self::ZooKeeper(_) | Self::Consul(_) => no_restart(),
        };
        let expected = self.count(node).await.expect("the number of registrations");
        match self {
            Self::Rollcall(cluster) => cluster.nodes[node].kill9(),
            Self::Etcd(cluster) => cluster.nodes[node].kill9(),
            Self::ZooKeeper(_) | Self::Consul(_) => no_restart(),
        }
        let started = Instant::now();
        match self {
            Self::Rollcall(cluster) => cluster.nodes[node].start(),
            Self::Etcd(cluster) => cluster.start_node(node),
            Self::ZooKeeper(_) | Self::Consul(_) => no_restart(),
        }
        wait_until("the node answers with all registrations", ANSWER_DEADLINE, || async {
            (self.count(node).await? == expected).then_some(())
        })
        .await;
        (expected, started.elapsed())
    }

    /// How many registrations a node has in its own state.
    async fn count(&self, node: usize) -> Option<u64> {
        match self {
            Self::Rollcall(cluster) => {
                let answer = cluster.nodes[node].api.try_get("/api/services?limit=1").await.ok()?;
                if answer.status == 200 { answer.body["total_count"].as_u64() } else { None }
            }
            Self::Etcd(cluster) => {
                let mut client = cluster.nodes[node].client().await.ok()?;
                let all = RangeRequest { serializable: true, count_only: true, ..range_of_prefix("/registry/") };
                u64::try_from(client.range(all).await.ok()?.count).ok()
            }
            Self::ZooKeeper(_) | Self::Consul(_) => no_restart(),
        }
    }

    /// The index of the last entry that each node of Rollcall has applied.
    pub(crate) async fn applied(&self) -> Vec<u64> {
        let Self::Rollcall(cluster) = self else { return Vec::new() };
        let mut applied = Vec::new();
        for node in &cluster.nodes {
            let status = node.api.status().await.expect("the status of a node");
            applied.push(status["applied_index"].as_u64().expect("a number"));
        }
        applied
    }
}

fn rollcall_bench(endpoints: &[String]) -> Command {
    // Not the program of the nodes, which may be better optimised than the generators for the peers.
    let mut command = Command::from(clean_command(&binary_path("rollcall", "rollcall", "BENCH_ROLLCALL_BIN")));
    command.env("ROLLCALL_ENDPOINTS", endpoints.join(",")).args(["-o", "json", "bench"]);
    command
}

fn no_restart() -> ! {
    unreachable!("steps restart only nodes of Rollcall and etcd")
}
