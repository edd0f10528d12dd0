//! A cluster of several nodes.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

use crate::api::Api;
use crate::node::{Node, rollcall};
use crate::wait::wait_until;

/// A loaded machine with two cores starts three nodes in a few seconds.
const START_DEADLINE: Duration = Duration::from_secs(120);

/// Several election timeouts, on a loaded machine.
const ELECTION_DEADLINE: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub struct Cluster {
    pub nodes: Vec<Node>,
    directory: TempDir,
    arguments: Vec<String>,
    /// How many nodes the cluster has ever had. Their names are numbered.
    created: usize,
    environment: Vec<(String, String)>,
    certificates: Option<PathBuf>,
    /// The administrator's token, if the cluster requires tokens.
    token: Option<String>,
}

impl Cluster {
    /// Starts `count` nodes with default settings, and waits until all are ready voters. So do all functions
    /// `start_…`.
    pub async fn start(count: usize) -> Self {
        Self::start_with(count, &[]).await
    }

    /// Adds flags for every node.
    pub async fn start_with(count: usize, arguments: &[&str]) -> Self {
        Self::start_in(&std::env::temp_dir(), count, arguments).await
    }

    /// Creates all directories in `parent`.
    pub async fn start_in(parent: &Path, count: usize, arguments: &[&str]) -> Self {
        let mut cluster = Self::empty(parent, arguments);
        cluster.start_nodes(count).await;
        cluster
    }

    /// Sets environment variables for every node.
    pub async fn start_with_environment(count: usize, environment: &[(&str, &str)]) -> Self {
        let mut cluster = Self::empty(&std::env::temp_dir(), &[]);
        cluster.environment =
            environment.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        cluster.start_nodes(count).await;
        cluster
    }

    /// Uses TLS at all ports, with certificates from `rollcall tls init`.
    pub async fn start_with_tls(count: usize) -> Self {
        let mut cluster = Self::empty(&std::env::temp_dir(), &[]);
        cluster.certificates = Some(cluster.create_certificates(count));
        cluster.start_nodes(count).await;
        cluster
    }

    /// Uses TLS at all ports, and requires a token for every request. [`Node::api`] sends the administrator's token.
    pub async fn start_with_auth(count: usize) -> Self {
        Self::start_with_auth_in(&std::env::temp_dir(), count, &[], true).await
    }

    /// As [`Self::start_with_auth`], with all directories in `parent`, with more flags for every node, and with TLS
    /// only if `with_tls` is set.
    pub async fn start_with_auth_in(parent: &Path, count: usize, arguments: &[&str], with_tls: bool) -> Self {
        let mut cluster = Self::empty(parent, &[arguments, &["--auth"]].concat());
        cluster.certificates = with_tls.then(|| cluster.create_certificates(count));
        let file = cluster.directory.path().join("admin.token");
        let first = ["--bootstrap", "--admin-token-file", &file.display().to_string()].map(str::to_owned);
        cluster.create_node(first.to_vec());
        cluster.nodes[0].start();
        let token = wait_until("the first node has written the administrator's token", START_DEADLINE, || async {
            std::fs::read_to_string(&file).ok().filter(|token| !token.is_empty())
        });
        let token = token.await;
        cluster.nodes[0].set_token(&token);
        cluster.token = Some(token);
        cluster.add_nodes(count - 1).await;
        cluster
    }

    /// A client of each node, as this tenant.
    pub fn apis(&self, tenant: &str) -> Vec<Api> {
        self.nodes.iter().map(|node| node.api.clone().with_tenant(tenant)).collect()
    }

    /// The administrator's token.
    pub fn token(&self) -> &str {
        self.token.as_deref().expect("a cluster that requires tokens")
    }

    /// What a client needs to use the cluster: the file of the certificate authority, and the administrator's token.
    pub fn credentials(&self) -> (Option<PathBuf>, Option<&str>) {
        let ca = self.certificates.as_ref().map(|directory| directory.join("client-ca.pem"));
        (ca, self.token.as_deref())
    }

    fn create_certificates(&self, count: usize) -> PathBuf {
        let directory = self.directory.path().join("tls");
        let mut command = rollcall();
        command.args(["tls", "init"]).arg(&directory);
        for number in 1..=count {
            command.args(["--node", &format!("node-{number},127.0.0.1")]);
        }
        let output = command.output().expect("the program starts");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        directory
    }

    /// The first node creates the cluster, and the others join it.
    async fn start_nodes(&mut self, count: usize) {
        for number in 0..count {
            let membership = match self.nodes.first() {
                None => vec!["--bootstrap".to_owned()],
                Some(first) => vec!["--join".to_owned(), first.peer_address()],
            };
            self.create_node(membership);
            self.nodes[number].start();
        }
        self.ready().await;
    }

    /// Starts nodes that the caller has created in `directory`, as a new cluster.
    pub async fn bootstrap(directory: TempDir, mut nodes: Vec<Node>) -> Self {
        let first = nodes[0].peer_address();
        nodes[0].add_argument("--bootstrap");
        for node in &mut nodes[1..] {
            node.add_argument("--join");
            node.add_argument(&first);
        }
        Self::resume(directory, nodes).await
    }

    /// Starts nodes whose data directories already belong to one cluster.
    pub async fn resume(directory: TempDir, mut nodes: Vec<Node>) -> Self {
        nodes.iter_mut().for_each(Node::start);
        let cluster = Self {
            created: nodes.len(),
            nodes,
            directory,
            arguments: Vec::new(),
            environment: Vec::new(),
            certificates: None,
            token: None,
        };
        cluster.ready().await;
        cluster
    }

    fn empty(parent: &Path, arguments: &[&str]) -> Self {
        let directory =
            tempfile::Builder::new().prefix("rollcall-").tempdir_in(parent).expect("a temporary directory");
        let arguments = arguments.iter().map(|argument| (*argument).to_owned()).collect();
        Self {
            nodes: Vec::new(),
            directory,
            arguments,
            created: 0,
            environment: Vec::new(),
            certificates: None,
            token: None,
        }
    }

    /// Starts a cluster of one node, after `prepare` has filled the node's data directory.
    pub async fn start_from_data(prepare: impl AsyncFnOnce(&Node)) -> Self {
        let mut cluster = Self::empty(&std::env::temp_dir(), &[]);
        cluster.create_node(Vec::new());
        prepare(&cluster.nodes[0]).await;
        cluster.nodes[0].start();
        cluster.ready().await;
        cluster
    }

    /// Adds nodes, and waits until all are voters.
    pub async fn add_nodes(&mut self, count: usize) {
        for _ in 0..count {
            let join = ["--join", &self.nodes[0].peer_address()].map(str::to_owned);
            self.create_node(join.to_vec());
            self.nodes.last_mut().expect("a node was created").start();
        }
        self.ready().await;
    }

    fn create_node(&mut self, membership: Vec<String>) {
        self.created += 1;
        let arguments = [membership, self.arguments.clone()].concat();
        let name = format!("node-{}", self.created);
        let node = Node::new(self.directory.path(), &name, arguments).with_environment(&self.environment);
        let mut node = match &self.certificates {
            Some(directory) => node.with_tls(directory, &name),
            None => node,
        };
        if let Some(token) = &self.token {
            node.set_token(token);
        }
        self.nodes.push(node);
    }

    /// Adds a permanent learner, waits until it is ready, and returns its index in [`Self::nodes`].
    pub async fn add_learner(&mut self) -> usize {
        let index = self.nodes.len();
        let join = ["--join", &self.nodes[0].peer_address(), "--node-role", "learner"].map(str::to_owned);
        self.create_node(join.to_vec());
        self.nodes[index].start();
        self.nodes[index].ready(START_DEADLINE).await;
        index
    }

    /// Waits until every running node is ready, and sees all nodes of the cluster as voters.
    pub async fn ready(&self) {
        let count = self.nodes.len();
        for node in self.nodes.iter().filter(|node| node.is_running()) {
            node.ready(START_DEADLINE).await;
            wait_until("every node is a voter", START_DEADLINE, || async {
                let status = node.api.status().await?;
                let members = status["members"].as_array()?;
                (members.iter().filter(|member| member["role"] == "voter").count() == count).then_some(())
            })
            .await;
        }
    }

    /// Waits until local reads at every node show all that any node has shown or acknowledged. All nodes must run.
    pub async fn catch_up(&self) {
        for node in &self.nodes {
            node.api.get("/api/services?limit=1&consistency=linearizable").await.ok();
        }
    }

    /// Waits until a node says that it is the leader, and returns its index in [`Self::nodes`].
    pub async fn leader(&self) -> usize {
        let running: Vec<usize> = (0..self.nodes.len()).filter(|index| self.nodes[*index].is_running()).collect();
        self.leader_among(&running).await
    }

    /// As [`Self::leader`], but asks only these nodes. The others may be stopped by a signal.
    pub async fn leader_among(&self, nodes: &[usize]) -> usize {
        wait_until("a node is the leader", ELECTION_DEADLINE, || async {
            for index in nodes {
                let Some(status) = self.nodes[*index].api.status().await else { continue };
                if status["leader_id"].is_number() && status["leader_id"] == status["node_id"] {
                    return Some(*index);
                }
            }
            None
        })
        .await
    }

    /// The index of a running node that is not the leader.
    pub async fn follower(&self) -> usize {
        let leader = self.leader().await;
        let is_follower = |index: &usize| *index != leader && self.nodes[*index].is_running();
        (0..self.nodes.len()).find(is_follower).expect("a running follower")
    }

    /// Waits until every node has applied the same entry, and compares their digests there.
    pub async fn assert_equal_digests(&self) {
        let all_at_one_index = || async {
            let mut rows = Vec::new();
            for node in &self.nodes {
                let digest: Value = node.api.try_get("/api/cluster/digest").await.ok()?.body;
                rows.push((digest["applied_index"].as_u64()?, digest["digest"].as_str()?.to_owned()));
            }
            rows.iter().all(|(index, _)| *index == rows[0].0).then_some(rows)
        };
        let rows = wait_until("all nodes applied the same entry", START_DEADLINE, all_at_one_index).await;
        assert!(rows.iter().all(|(_, digest)| *digest == rows[0].1), "nodes differ at one index: {rows:?}");
    }

    /// Kills all nodes, starts them again, and waits until they are ready.
    pub async fn restart_all(&mut self) {
        self.nodes.iter_mut().for_each(Node::kill9);
        self.nodes.iter_mut().for_each(Node::start);
        self.ready().await;
    }

    /// The client addresses of all nodes, as a value of `ROLLCALL_ENDPOINTS`.
    pub fn endpoints(&self) -> String {
        self.nodes.iter().map(Node::client_address).collect::<Vec<_>>().join(",")
    }

    /// The directory of the certificates, as `rollcall tls init` has written it.
    pub fn certificates(&self) -> &Path {
        self.certificates.as_deref().expect("a cluster with TLS")
    }

    /// The cluster's temporary directory. Tests may put other files there.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }
}

impl Drop for Cluster {
    #[expect(clippy::print_stderr, reason = "a failed test shows why")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            for (number, node) in self.nodes.iter().enumerate() {
                eprintln!("---- log of node {}, {}\n{}", number + 1, node.client_address(), node.log_tail());
            }
            return;
        }
        for node in &self.nodes {
            let log = node.log();
            let panic = log.lines().find(|line| line.contains("panicked"));
            assert!(panic.is_none(), "a node's log contains a panic: {panic:?}");
        }
    }
}
