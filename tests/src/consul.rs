//! A cluster of Consul servers on loopback, for comparison.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::json;
use tempfile::TempDir;

use crate::api::Api;
use crate::ports::Port;
use crate::process::Process;
use crate::wait::wait_until;

/// A loaded machine with two cores starts three servers in a few seconds.
const START_DEADLINE: Duration = Duration::from_secs(120);

/// Consul needs its ports for UDP too, and their reservations hold those of 127.0.0.1.
const HOST: &str = "127.0.0.2";

/// The program that `$CONSUL_BIN` names.
pub fn consul_binary() -> Option<PathBuf> {
    std::env::var_os("CONSUL_BIN").filter(|path| !path.is_empty()).map(PathBuf::from)
}

#[derive(Debug)]
pub struct ConsulNode {
    process: Process,
    binary: PathBuf,
    /// Its configuration.
    file: PathBuf,
    http: Port,
    dns: Port,
    raft: Port,
    gossip: Port,
}

fn address(port: &Port) -> String {
    format!("{HOST}:{}", port.number())
}

impl ConsulNode {
    pub fn client_address(&self) -> String {
        address(&self.http)
    }

    pub fn dns_address(&self) -> String {
        address(&self.dns)
    }

    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// Kills the agent, and starts it with its data.
    pub fn restart(&mut self) {
        self.process.kill9();
        self.run();
    }

    fn run(&mut self) {
        let mut command = Command::new(&self.binary);
        command.args(["agent", "-config-file"]).arg(&self.file);
        self.process.start(command, &self.file.with_extension("log"));
    }

    fn start(&mut self, parent: &Path, name: &str, members: &[String]) {
        // A server that has reached itself would not try the others again.
        let others: Vec<_> = members.iter().filter(|member| **member != address(&self.gossip)).collect();
        let settings = json!({
            "server": true, "bootstrap_expect": members.len(), "retry_join": others, "retry_interval": "1s",
            "node_name": name, "data_dir": parent.join(name), "bind_addr": HOST, "client_addr": HOST,
            "ports": {
                "http": self.http.number(), "dns": self.dns.number(), "server": self.raft.number(),
                "serf_lan": self.gossip.number(), "serf_wan": -1,
            },
            // It would call its maker's server.
            "disable_update_check": true,
            // It would log each registration, which Rollcall does not.
            "log_level": "warn",
        });
        self.file = parent.join(format!("{name}.json"));
        fs::write(&self.file, settings.to_string()).expect("a configuration file");
        self.run();
    }
}

#[derive(Debug)]
pub struct ConsulCluster {
    pub nodes: Vec<ConsulNode>,
    _directory: TempDir,
}

impl ConsulCluster {
    /// Starts `count` servers with directories in `parent`, and waits until each finds all of them healthy.
    pub async fn start_in(parent: &Path, count: usize, binary: &Path) -> Self {
        let directory = tempfile::Builder::new().prefix("consul-").tempdir_in(parent).expect("a temporary directory");
        let node = |_| {
            let [http, dns, raft, gossip] = std::array::from_fn(|_| Port::reserve());
            ConsulNode {
                process: Process::default(),
                binary: binary.to_owned(),
                file: PathBuf::new(),
                http,
                dns,
                raft,
                gossip,
            }
        };
        let mut nodes: Vec<_> = (0..count).map(node).collect();
        let members: Vec<_> = nodes.iter().map(|node| address(&node.gossip)).collect();
        for (node, id) in nodes.iter_mut().zip(1..) {
            node.start(directory.path(), &format!("node-{id}"), &members);
        }
        for api in nodes.iter().map(|node| Api::new(&node.client_address())) {
            wait_until("all servers of Consul are healthy", START_DEADLINE, || async {
                let healthy = api.try_get("/v1/health/service/consul?passing").await.ok()?.body;
                (healthy.as_array()?.len() == count).then_some(())
            })
            .await;
        }
        Self { nodes, _directory: directory }
    }
}
