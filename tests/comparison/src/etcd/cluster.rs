//! A cluster of etcd nodes on loopback, with etcd's default settings.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use rustix::process::Signal;
use tempfile::TempDir;

use super::client::{EtcdClient, EtcdError};

use rollcall_tests::{Port, Process, wait_until};

/// A loaded machine with two cores starts three nodes in a few seconds.
const START_DEADLINE: Duration = Duration::from_secs(60);

/// On loopback, a node responds at once. Only an election takes longer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The program that `$ETCD_BIN` names, or `etcd` in the search path.
pub fn etcd_binary() -> Option<PathBuf> {
    let named = std::env::var_os("ETCD_BIN").map(PathBuf::from);
    let path = std::env::var_os("PATH").unwrap_or_default();
    named
        .into_iter()
        .chain(std::env::split_paths(&path).map(|directory| directory.join("etcd")))
        .find(|p| p.is_file())
}

#[derive(Debug)]
pub struct EtcdNode {
    name: String,
    directory: PathBuf,
    client_port: Port,
    peer_port: Port,
    process: Process,
}

impl EtcdNode {
    pub fn client_address(&self) -> String {
        self.client_port.address()
    }

    fn peer_url(&self) -> String {
        format!("http://{}", self.peer_port.address())
    }

    pub fn is_running(&self) -> bool {
        self.process.is_running()
    }

    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// Sends SIGKILL, and waits until the process has ended.
    pub fn kill9(&mut self) {
        self.process.kill9();
    }

    /// Sends SIGSTOP, and waits until the process is suspended.
    pub fn stop(&self) {
        self.process.suspend();
    }

    /// Sends SIGTERM.
    pub fn term(&self) {
        self.process.signal(Signal::TERM);
    }

    /// Waits until the process ends by itself.
    pub async fn wait_for_exit(&mut self, deadline: Duration) -> ExitStatus {
        self.process.wait_for_exit(deadline).await
    }

    pub async fn client(&self) -> Result<EtcdClient, EtcdError> {
        EtcdClient::connect(&self.client_address(), REQUEST_TIMEOUT).await
    }

    /// The ids of the leader and of this node, if the node knows a leader.
    async fn leader(&self) -> Option<(u64, u64)> {
        let status = self.client().await.ok()?.status().await.ok()?;
        (status.leader != 0).then_some((status.leader, status.header.member_id))
    }

    fn log(&self) -> String {
        fs::read(self.directory.join("log")).map(|b| String::from_utf8_lossy(&b).into_owned()).unwrap_or_default()
    }
}

#[derive(Debug)]
pub struct EtcdCluster {
    pub nodes: Vec<EtcdNode>,
    binary: PathBuf,
    _directory: TempDir,
}

impl EtcdCluster {
    /// Starts `count` nodes with directories in `parent`, and waits until all know a leader.
    pub async fn start_in(parent: &Path, count: usize, binary: &Path) -> Self {
        let directory = tempfile::Builder::new().prefix("etcd-").tempdir_in(parent).expect("a temporary directory");
        let node = |number: usize| {
            let name = format!("node-{number}");
            let home = directory.path().join(&name);
            fs::create_dir_all(&home).expect("a directory for the node");
            let (client_port, peer_port) = (Port::reserve(), Port::reserve());
            EtcdNode { name, directory: home, client_port, peer_port, process: Process::default() }
        };
        let nodes = (1..=count).map(node).collect();
        let mut cluster = Self { nodes, binary: binary.to_owned(), _directory: directory };
        (0..count).for_each(|index| cluster.start_node(index));
        cluster.ready().await;
        cluster
    }

    /// Starts a node, or starts it again.
    pub fn start_node(&mut self, index: usize) {
        let members: Vec<String> =
            self.nodes.iter().map(|node| format!("{}={}", node.name, node.peer_url())).collect();
        let node = &mut self.nodes[index];
        let mut command = Command::new(&self.binary);
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("ETCD_")) {
            command.env_remove(name);
        }
        let client_url = format!("http://{}", node.client_address());
        command
            .args(["--name", &node.name, "--initial-cluster-state", "new"])
            .args(["--initial-cluster", &members.join(",")])
            .args(["--listen-client-urls", &client_url, "--advertise-client-urls", &client_url])
            .args(["--listen-peer-urls", &node.peer_url(), "--initial-advertise-peer-urls", &node.peer_url()])
            .arg("--data-dir")
            .arg(node.directory.join("data"));
        let log = node.directory.join("log");
        node.process.start(command, &log);
    }

    /// Waits until every running node knows a leader.
    pub async fn ready(&self) {
        for node in self.nodes.iter().filter(|node| node.is_running()) {
            wait_until("the etcd node knows a leader", START_DEADLINE, || node.leader()).await;
        }
    }

    /// Waits until a node says that it is the leader, and returns its index in [`Self::nodes`].
    pub async fn leader(&self) -> usize {
        wait_until("an etcd node is the leader", START_DEADLINE, || async {
            for (index, node) in self.nodes.iter().enumerate().filter(|(_, node)| node.is_running()) {
                if node.leader().await.is_some_and(|(leader, own)| leader == own) {
                    return Some(index);
                }
            }
            None
        })
        .await
    }

    pub async fn version(&self) -> String {
        let mut client = self.nodes[0].client().await.expect("a connection");
        client.status().await.expect("a status").version
    }
}

impl Drop for EtcdCluster {
    #[expect(clippy::print_stderr, reason = "a failed test shows why")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            for node in &self.nodes {
                let log = node.log();
                let lines: Vec<&str> = log.lines().collect();
                eprintln!("---- log of etcd {}\n{}", node.name, lines[lines.len().saturating_sub(20)..].join("\n"));
            }
        }
    }
}
