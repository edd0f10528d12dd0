//! Clients of both versions that use one cluster while its nodes are upgraded.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rollcall_tests::{Api, Cluster, Process, clean_command, rollcall, wait_until};
use rustix::process::Signal;
use serde_json::Value;

/// Only this test uses the tenant.
pub(crate) const TENANT: &str = "upgrade";

const DEADLINE: Duration = Duration::from_secs(60);

/// So long that an agent can lose some heartbeats when a node restarts.
const TTL: &str = "10s";

/// An agent and a watcher of each version.
#[derive(Debug)]
pub(crate) struct Clients {
    agents: Vec<Agent>,
    watchers: Vec<(Process, PathBuf)>,
    token: String,
}

#[derive(Debug)]
struct Agent {
    id: String,
    process: Process,
    /// The revision of the registration. After an expiry, the agent would get another one.
    revision: Value,
}

/// A change that a watcher has received: its revision, its kind, and the instance.
type Change = (u64, String, String);

impl Clients {
    /// Returns when all watchers have started and all agents are registered.
    pub(crate) async fn start(cluster: &Cluster, token: &str, old: &Path) -> Self {
        let endpoints = cluster.endpoints();
        let start = |program: Option<&Path>, arguments: &[&str], log: &Path| {
            let mut command = program.map_or_else(rollcall, clean_command);
            command.args(arguments).env("ROLLCALL_ENDPOINTS", &endpoints);
            command.env("ROLLCALL_TENANT", TENANT).env("ROLLCALL_TOKEN", token);
            let mut process = Process::default();
            process.start(command, log);
            process
        };
        let (versions, mut watchers, mut agents) =
            ([("release", Some(old)), ("current", None)], Vec::new(), Vec::new());
        for (version, program) in versions {
            let log = cluster.directory().join(format!("watcher-{version}"));
            let process = start(program, &["watch", "-o", "json"], &log);
            wait_until("the watch begins", DEADLINE, || async { lines(&log, "synced").pop() }).await;
            watchers.push((process, log));
        }
        let api = cluster.nodes[0].api.clone().with_tenant(TENANT);
        for (version, program) in versions {
            let id = format!("agent-{version}");
            let register = ["register", "--id", &id, "--name", "agent", "--url", "http://a", "--ttl", TTL];
            let process =
                start(program, &[&register[..], &["--keep-alive"]].concat(), &cluster.directory().join(&id));
            let revision = wait_until("an agent is registered", DEADLINE, || revision(&api, &id)).await;
            agents.push(Agent { id, process, revision });
        }
        Self { agents, watchers, token: token.to_owned() }
    }

    /// Registers an instance, and checks that all watchers receive it.
    pub(crate) async fn assert_connected(&self, api: &Api, id: &str) {
        api.register(id, 600_000).await;
        for (_, log) in &self.watchers {
            let has_it = || async { std::fs::read_to_string(log).is_ok_and(|text| text.contains(id)).then_some(()) };
            wait_until("the watcher is connected again", DEADLINE, has_it).await;
        }
    }

    /// Checks that no agent had to register again, and that the watchers received every change once and in order.
    pub(crate) async fn assert_undisturbed(mut self, apis: &[Api]) {
        for Agent { id, process, revision: registered } in &mut self.agents {
            assert_eq!(revision(&apis[0], id).await.as_ref(), Some(&*registered), "{id} was registered again");
            process.signal(Signal::TERM);
            let status = process.wait_for_exit(DEADLINE).await;
            assert!(status.success(), "{id}: {status}");
            // After the restarts, the agent may use another node, which can be ahead of this one.
            let found = apis[0].get(&format!("/api/services/{id}?consistency=linearizable")).await;
            assert_eq!(found.status, 404, "{id} did not deregister");
        }
        // The clients' token may still register.
        let last = apis[0].clone().with_token(&self.token).register("last", 600_000).await;
        let mut received = Vec::new();
        for (_, log) in &self.watchers {
            let changes =
                || async { Some(changes(log)).filter(|all| all.last().is_some_and(|(at, ..)| *at == last)) };
            received.push(wait_until("the watcher has the last change", DEADLINE, changes).await);
            assert_eq!(lines(log, "init").len(), 1, "{} had to start again", log.display());
        }
        let [one, other] = &received[..] else { unreachable!("there are two watchers") };
        assert!(one.is_sorted_by(|one, next| one.0 < next.0), "a change came twice or out of order");
        let difference = one.iter().zip(other).find(|(one, other)| one != other);
        assert!(
            difference.is_none() && one.len() == other.len(),
            "the watchers received different changes: {difference:?}"
        );
        let registered: BTreeSet<&String> =
            one.iter().filter(|(_, what, _)| what == "registered").map(|(.., id)| id).collect();
        let present = apis[0].ids("name=busy").await.expect("a list");
        let missed = present.iter().find(|id| !registered.contains(id));
        assert!(missed.is_none(), "no watcher received {missed:?}");
    }
}

async fn revision(api: &Api, id: &str) -> Option<Value> {
    let answer = api.try_get(&format!("/api/services/{id}?consistency=linearizable")).await.ok()?;
    (answer.status == 200).then(|| answer.body["revision"].clone())
}

/// The lines of this type in the output of a watcher.
fn lines(log: &Path, kind: &str) -> Vec<Value> {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    // Skips messages for people, and an incomplete last line.
    let lines = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    lines.filter(|line| line["type"] == kind).collect()
}

fn changes(log: &Path) -> Vec<Change> {
    let text = |value: &Value| value.as_str().expect("a text").to_owned();
    let change = |line: Value| {
        (line["revision"].as_u64().expect("a number"), text(&line["update_type"]), text(&line["service"]["id"]))
    };
    lines(log, "service_update").into_iter().map(change).collect()
}
