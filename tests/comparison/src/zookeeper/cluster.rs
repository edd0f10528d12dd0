//! A cluster of ZooKeeper nodes on loopback.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use super::client::status;

use rollcall_tests::{Port, Process, wait_until};

/// A loaded machine with two cores starts three nodes in a few seconds.
const START_DEADLINE: Duration = Duration::from_secs(60);

const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

/// The times are those of ZooKeeper's sample configuration. By default, a node accepts only 60 connections from one
/// address, and serves an HTTP API at port 8080.
const SETTINGS: &str = "tickTime=2000\ninitLimit=10\nsyncLimit=5\nmaxClientCnxns=0\nadmin.enableServer=false\n";

/// The Java libraries of ZooKeeper, as `$ZOOKEEPER_CLASSPATH` names them.
pub fn zookeeper_class_path() -> Option<OsString> {
    std::env::var_os("ZOOKEEPER_CLASSPATH").filter(|path| !path.is_empty())
}

#[derive(Debug)]
pub struct ZooKeeperNode {
    directory: PathBuf,
    client_port: Port,
    peer_port: Port,
    election_port: Port,
    process: Process,
}

impl ZooKeeperNode {
    pub fn client_address(&self) -> String {
        self.client_port.address()
    }

    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// The line of the configuration that describes this node.
    fn member(&self, id: usize) -> String {
        let (peer, election, client) = (self.peer_port.address(), self.election_port.number(), self.client_address());
        format!("server.{id}={peer}:{election};{client}\n")
    }

    fn start(&mut self, id: usize, members: &str, class_path: &OsStr) {
        let configuration = self.directory.join("zoo.cfg");
        let text = format!("{SETTINGS}dataDir={}\n{members}", self.directory.display());
        fs::create_dir_all(&self.directory).expect("a directory for the node");
        fs::write(&configuration, text).expect("a configuration file");
        fs::write(self.directory.join("myid"), id.to_string()).expect("a file with the id");
        let mut command = Command::new("java");
        command
            .arg("-cp")
            .arg(class_path)
            .arg("org.apache.zookeeper.server.quorum.QuorumPeerMain")
            .arg(configuration);
        self.process.start(command, &self.directory.join("log"));
    }
}

#[derive(Debug)]
pub struct ZooKeeperCluster {
    pub nodes: Vec<ZooKeeperNode>,
    _directory: TempDir,
}

impl ZooKeeperCluster {
    /// Starts `count` nodes with directories in `parent`, and waits until all serve requests.
    pub async fn start_in(parent: &Path, count: usize, class_path: &OsStr) -> Self {
        let directory =
            tempfile::Builder::new().prefix("zookeeper-").tempdir_in(parent).expect("a temporary directory");
        let node = |id: usize| ZooKeeperNode {
            directory: directory.path().join(format!("node-{id}")),
            client_port: Port::reserve(),
            peer_port: Port::reserve(),
            election_port: Port::reserve(),
            process: Process::default(),
        };
        let mut cluster = Self { nodes: (1..=count).map(node).collect(), _directory: directory };
        let members: String = cluster.nodes.iter().zip(1..).map(|(node, id)| node.member(id)).collect();
        for (node, id) in cluster.nodes.iter_mut().zip(1..) {
            node.start(id, &members, class_path);
        }
        for address in cluster.nodes.iter().map(ZooKeeperNode::client_address) {
            let serves = || async { status(&address, STATUS_TIMEOUT).await.ok() };
            wait_until("the ZooKeeper node serves requests", START_DEADLINE, serves).await;
        }
        cluster
    }
}

impl Drop for ZooKeeperCluster {
    #[expect(clippy::print_stderr, reason = "a failed test shows why")]
    fn drop(&mut self) {
        for node in self.nodes.iter().filter(|_| std::thread::panicking()) {
            let log = fs::read_to_string(node.directory.join("log")).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            let end = lines[lines.len().saturating_sub(20)..].join("\n");
            eprintln!("---- log of ZooKeeper at {}\n{end}", node.client_address());
        }
    }
}
