//! The three nodes of a Compose file, driven by the lines that an operator types.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tempfile::TempDir;

use crate::api::Api;
use crate::docker::{Docker, workspace};
use crate::node::clean_command;
use crate::ports::Port;
use crate::wait::wait_until;

/// Shorter intervals of the health check than in the image. They save half of a test's time. The check itself and
/// its number of retries do not change.
const QUICK_HEALTH: &str = "{interval: 2s, start_period: 1s}";

/// A Compose project in a directory of its own, with free ports.
#[derive(Debug)]
pub struct Compose {
    pub docker: Docker,
    pub ports: [Port; 3],
    pub apis: [Api; 3],
    directory: TempDir,
}

impl Compose {
    pub const NODES: [&str; 3] = ["node1", "node2", "node3"];

    /// Containers start and change their health in seconds, but a loaded machine takes longer.
    pub const DEADLINE: Duration = Duration::from_secs(180);

    /// Builds the image, and starts nothing. Returns `None` if the test is skipped.
    pub fn prepare(test: &str, file: &str) -> Option<Self> {
        let docker = Docker::start(test)?;
        let ports = [Port::reserve(), Port::reserve(), Port::reserve()];
        let apis = ports.each_ref().map(|port| Api::new(&port.address()));
        let compose = Self { docker, ports, apis, directory: tempfile::tempdir().expect("a temporary directory") };
        compose.use_file(file);
        compose.check_health_of(&[]);
        Some(compose)
    }

    /// A path in the project's directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Makes a file of the workspace the project's Compose file.
    pub fn use_file(&self, file: &str) {
        fs::copy(workspace().join(file), self.path("docker-compose.yml")).expect("a copy of the file");
    }

    /// Lets the engine check the health of these nodes only, in containers that are created from now on. Each check
    /// starts a program, which takes processor time from the nodes.
    pub fn check_health_of(&self, nodes: &[&str]) {
        let service = |node: &str| {
            let check = if nodes.contains(&node) { QUICK_HEALTH } else { "{disable: true}" };
            format!("  {node}: {{healthcheck: {check}}}\n")
        };
        let services = Self::NODES.map(service).concat();
        fs::write(self.path("docker-compose.override.yml"), format!("services:\n{services}")).expect("a file");
    }

    /// Runs shell lines in the project's directory, and returns their output. They must succeed. As in the manual,
    /// they call the project `rollcall`.
    pub fn run(&self, lines: &str) -> String {
        let lines = lines.replace("docker compose", &self.docker.compose_program());
        let lines = lines.replace("rollcall_", &format!("{}_", self.docker.name()));
        let mut shell = clean_command(Path::new("sh"));
        // `run` and `exec` read their input, so the remover's pipe moves to another descriptor.
        shell.args(["-ec", &format!("exec 9>&0 </dev/null\n{lines}")]).current_dir(&self.directory);
        shell.env("COMPOSE_PROJECT_NAME", self.docker.name()).env("ROLLCALL_IMAGE", self.docker.image());
        for (number, port) in (1..).zip(&self.ports) {
            shell.env(format!("ROLLCALL_NODE{number}_PORT"), port.address().replace("127.0.0.1:", ""));
        }
        self.docker.expect(shell.env_remove("COMPOSE_FILE"))
    }

    pub fn container(&self, index: usize) -> String {
        self.docker.container(Self::NODES[index])
    }

    pub fn network(&self) -> String {
        format!("{}_default", self.docker.name())
    }

    /// Waits until the three nodes are the voters, are ready, and reach each other.
    pub async fn ready(&self) {
        for api in &self.apis {
            wait_until("three voters are ready and reach each other", Self::DEADLINE, || async {
                let status = api.status().await?;
                let members = status["members"].as_array()?;
                let is_reachable =
                    |member: &&serde_json::Value| member["role"] == "voter" && member["reachable"] == true;
                let voters = members.iter().filter(|member| member["role"] == "voter").count();
                (voters == 3 && members.iter().filter(is_reachable).count() == 3 && api.is_ready().await)
                    .then_some(())
            })
            .await;
        }
    }

    pub async fn wait_for_health(&self, container: &str, health: &str) {
        let has_it = || (self.docker.inspect(container, "{{.State.Health.Status}}") == health).then_some(());
        Docker::wait_until(&format!("{container} is {health}"), Self::DEADLINE, has_it).await;
    }

    pub async fn leader(&self) -> usize {
        wait_until("a node is the leader", Self::DEADLINE, || async {
            for (index, api) in self.apis.iter().enumerate() {
                let Some(status) = api.status().await else { continue };
                if status["leader_id"].is_number() && status["leader_id"] == status["node_id"] {
                    return Some(index);
                }
            }
            None
        })
        .await
    }

    /// Asks a node from inside of its container.
    pub fn is_ready_inside(&self, container: &str) -> bool {
        let probe = ["exec", container, "rollcall", "cluster", "wait", "--ready", "--timeout", "1s"];
        self.docker.try_docker(&probe).status.success()
    }

    pub async fn wait_for_instances(&self, index: usize, ids: &[&str]) {
        wait_until(&format!("{} lists {ids:?}", Self::NODES[index]), Self::DEADLINE, || async {
            let answer = self.apis[index].try_get("/api/services?limit=1000").await.ok()?;
            let services = answer.body["services"].as_array()?;
            ids.iter().all(|id| services.iter().any(|service| service["id"] == *id)).then_some(())
        })
        .await;
    }
}
