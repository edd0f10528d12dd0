//! A cluster that answers DNS, and processes of `rollcall sync` that copy into it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use rollcall_tests::{Api, Cluster, Process, dns_query, rollcall, wait_until};
use rustix::process::Signal;
use serde_json::Value;
use tokio::net::UdpSocket;
use tokio::time::timeout;

pub(crate) const DEADLINE: Duration = Duration::from_secs(90);

pub(crate) struct Registry {
    pub(crate) cluster: Cluster,
}

impl Registry {
    pub(crate) async fn start(nodes: usize) -> Self {
        Self {
            cluster: Cluster::start_with(nodes, &["--dns-listen", "127.0.0.1:0", "--alert-allow", "127.0.0.0/8"])
                .await,
        }
    }

    pub(crate) fn api(&self) -> &Api {
        &self.cluster.nodes[0].api
    }

    /// `rollcall sync` with these arguments.
    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = rollcall();
        command.args(["--endpoint", &self.cluster.endpoints(), "sync"]).args(arguments);
        command
    }

    pub(crate) fn spawn(&self, command: Command) -> Syncing {
        let (_, log) =
            tempfile::NamedTempFile::new_in(self.cluster.directory()).expect("a file").keep().expect("kept");
        let mut process = Process::default();
        process.start(command, &log);
        Syncing { process, log }
    }

    /// Waits until an instance meets a condition, and returns it.
    pub(crate) async fn has(&self, id: &str, what: &str, condition: impl Fn(&Value) -> bool) -> Value {
        wait_until(&format!("{id} {what}"), DEADLINE, || async {
            Some(self.api().try_get(&format!("/api/services/{id}")).await.ok()?.body).filter(&condition)
        })
        .await
    }

    pub(crate) async fn has_status(&self, id: &str, status: &str) -> Value {
        self.has(id, &format!("is {status}"), |instance| instance["status"] == status).await
    }

    pub(crate) async fn lacks(&self, id: &str) {
        self.has(id, "is removed", |problem| problem["code"] == "not_found").await;
    }

    /// Waits for the next renewal. A process renews only after it has made its changes.
    pub(crate) async fn renews(&self, id: &str) {
        let before = self.has(id, "is registered", |instance| instance["heartbeat"].is_string()).await;
        self.has(id, "is renewed", |now| now["heartbeat"].as_str() > before["heartbeat"].as_str()).await;
    }

    /// The revision of each of these instances.
    pub(crate) async fn revisions(&self, ids: &[&str]) -> BTreeMap<String, Value> {
        let mut revisions = BTreeMap::new();
        for id in ids {
            revisions.insert(
                (*id).to_owned(),
                self.api().get(&format!("/api/services/{id}")).await.ok()["revision"].take(),
            );
        }
        revisions
    }

    /// How many SRV records DNS has for a service. The name is as DNS spells it.
    pub(crate) async fn dns_records(&self, service: &str) -> u16 {
        const SRV: u8 = 33;
        let query = dns_query(&format!("{service}.service"), SRV);
        let (socket, mut answer) = (UdpSocket::bind("127.0.0.1:0").await.expect("a port"), [0; 512]);
        socket.send_to(&query, self.cluster.nodes[0].dns_address()).await.expect("sent");
        timeout(DEADLINE, socket.recv(&mut answer)).await.expect("in time").expect("an answer");
        assert!(matches!(answer[3] & 0xf, 0 | 3), "DNS fails with the code {}", answer[3] & 0xf);
        u16::from_be_bytes([answer[6], answer[7]])
    }

    /// Kills the leader, and starts it again once another node leads.
    pub(crate) async fn restart_leader(&mut self) {
        let leader = self.cluster.leader().await;
        self.cluster.nodes[leader].kill9();
        self.cluster.leader().await;
        self.cluster.nodes[leader].start();
        self.cluster.ready().await;
    }
}

/// A running `rollcall sync`.
pub(crate) struct Syncing {
    pub(crate) process: Process,
    log: PathBuf,
}

impl Syncing {
    pub(crate) fn output(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    pub(crate) async fn says(&self, text: &str) {
        wait_until(&format!("the command says `{text}`"), DEADLINE, || async {
            self.output().contains(text).then_some(())
        })
        .await;
    }

    /// Ends it by SIGTERM.
    pub(crate) async fn stop(mut self) {
        self.process.signal(Signal::TERM);
        assert!(self.process.wait_for_exit(DEADLINE).await.success());
    }
}

impl Drop for Syncing {
    #[expect(clippy::print_stderr, reason = "a failed test shows what the command said")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            let output = self.output();
            eprintln!(
                "rollcall sync:\n{}",
                &output[output.floor_char_boundary(output.len().saturating_sub(4_000))..]
            );
        }
    }
}
