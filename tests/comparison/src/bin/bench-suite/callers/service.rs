//! A service whose replicas run under `rollcall run`, as docs/guides/deploy.md starts them.

use std::path::PathBuf;
use std::process::Command;

use rollcall_tests::{Api, Cluster, Port, Process, python_tool, rollcall, wait_until, workspace};

use super::DEADLINE;
use crate::plan::Scale;

/// The number in the titles of the rows.
const REPLICAS: usize = 3;

/// It knows nothing of Rollcall, needs a second to start and 20 ms for a request, and dies at SIGTERM.
const SERVER: &str = "sdk/python/tests/programs/abrupt.py";

pub(super) struct Service<'a> {
    pub(super) name: &'static str,
    pub(super) cluster: &'a Cluster,
    pub(super) python: PathBuf,
    flags: Vec<String>,
}

pub(super) struct Replica {
    pub(super) id: String,
    /// That of `rollcall run`. The server dies with it.
    pub(super) process: Process,
    _port: Port,
}

impl<'a> Service<'a> {
    pub(super) fn new(name: &'static str, cluster: &'a Cluster, scale: &Scale) -> Self {
        let python = python_tool("python-sdk", "python");
        let python = python.expect("the environment of the Python SDK is missing; scripts/bench installs it");
        Self { name, cluster, python, flags: scale.replica_flags() }
    }

    /// The command of a replica, for the list of all figures.
    pub(super) fn shown_command(&self) -> String {
        let flags: String = self.flags.iter().flat_map(|flag| [" ", flag]).collect();
        format!("rollcall run --id … --name {} --port …{flags} -- python {SERVER} …", self.name)
    }

    pub(super) fn log(&self, process: &str) -> PathBuf {
        self.cluster.directory().join(format!("{process}.log"))
    }

    /// Starts the first replicas, and waits until every node offers them.
    pub(super) async fn start(&self) -> Vec<Replica> {
        let replicas: Vec<_> = (1..=REPLICAS).map(|number| self.start_replica(number)).collect();
        for replica in &replicas {
            self.wait_until_active(replica).await;
        }
        self.cluster.catch_up().await;
        replicas
    }

    pub(super) fn start_replica(&self, number: usize) -> Replica {
        let (id, port, mut process) = (format!("{}-{number}", self.name), Port::reserve(), Process::default());
        process.start(self.command(&id, &port.number().to_string()), &self.log(&id));
        Replica { id, process, _port: port }
    }

    fn command(&self, id: &str, port: &str) -> Command {
        let mut command = rollcall();
        command.env("ROLLCALL_ENDPOINTS", self.cluster.endpoints());
        command.args(["run", "--id", id, "--name", self.name, "--port", port]).args(&self.flags);
        command.arg("--").arg(&self.python).arg(workspace().join(SERVER)).args(["127.0.0.1", port, id]);
        command
    }

    /// Asks only one node, as the guide does.
    pub(super) async fn wait_until_active(&self, replica: &Replica) {
        wait_until(&format!("{} is active", replica.id), DEADLINE, || async {
            self.is_offered(&self.cluster.nodes[0].api, &replica.id).await?.then_some(())
        })
        .await;
    }

    /// `None` if the node does not know.
    pub(super) async fn is_offered(&self, node: &Api, id: &str) -> Option<bool> {
        let ids = node.ids(&format!("name={}&status=active", self.name)).await.ok()?;
        Some(ids.iter().any(|offered| offered == id))
    }
}
