//! P11, P18: a collector of logs that hangs holds up no lookup and no heartbeat.

use std::fs;
use std::time::Duration;

use reqwest::Method;
use rollcall_tests::faults::LogPipe;
use rollcall_tests::{Cluster, Node, Process, rollcall, wait_until};
use rustix::process::Signal;
use serde_json::{Value, json};

const DEADLINE: Duration = Duration::from_secs(60);

const TTL_MS: u64 = 600_000;

async fn one_node(prepare: impl FnOnce(Node) -> Node) -> Cluster {
    let directory = tempfile::Builder::new().prefix("rollcall-").tempdir().expect("a temporary directory");
    let node = prepare(Node::new(directory.path(), "node-1", Vec::new()));
    Cluster::bootstrap(directory, vec![node]).await
}

/// A lease that expires makes the node log a line.
async fn let_a_lease_expire(node: &Node, id: &str) {
    node.api.register(id, 1_000).await;
    wait_until("the lease expires", DEADLINE, || async {
        (!node.api.ids("").await.ok()?.iter().any(|listed| listed == id)).then_some(())
    })
    .await;
}

#[tokio::test]
async fn node_serves_while_its_log_is_unread_and_leaves_its_last_message() {
    let mut cluster = one_node(Node::with_log_pipe).await;
    let node = &mut cluster.nodes[0];
    node.set_log_hanging(true);
    let_a_lease_expire(node, "first").await;
    let_a_lease_expire(node, "second").await;

    node.term();
    assert!(node.wait_for_exit(DEADLINE).await.success());
    assert!(!node.log().contains("shutting down"), "the log was read");
    node.set_log_hanging(false);
    assert!(node.log().contains("shutting down"), "{}", node.log_tail());
}

#[tokio::test]
async fn node_counts_the_lines_that_it_drops_and_says_so_later() {
    let cluster = one_node(|mut node| {
        node.add_argument("--log-level=trace");
        node.with_log_pipe()
    })
    .await;
    let node = &cluster.nodes[0];
    node.set_log_hanging(true);
    wait_until("the node drops lines", 3 * DEADLINE, || async {
        for _ in 0..20 {
            node.api.register("web", TTL_MS).await;
        }
        node.api.metric("rollcall_log_lines_dropped_total").await.filter(|dropped| *dropped > 0)
    })
    .await;
    node.set_log_hanging(false);
    wait_until("the log tells of them", DEADLINE, || async {
        node.log().contains("dropped lines, because standard error was not read in time").then_some(())
    })
    .await;
}

#[tokio::test]
async fn command_that_cannot_start_ends_with_its_reason_although_its_log_is_unread() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let log = directory.path().join("log");
    let pipe = LogPipe::new(&log);
    pipe.set_hanging(true);
    let (mut process, mut command) = (Process::default(), rollcall());
    command.args(["serve", "--config"]).arg(directory.path().join("missing.toml"));
    process.start(command, pipe.path());
    assert!(!process.wait_for_exit(DEADLINE).await.success());
    pipe.set_hanging(false);
    assert!(fs::read_to_string(log).expect("a log").contains("missing.toml"));
}

#[tokio::test]
async fn run_sends_heartbeats_while_its_output_is_unread() {
    let cluster = Cluster::start(1).await;
    let (api, log) = (&cluster.nodes[0].api, cluster.directory().join("run.log"));
    let pipe = LogPipe::new(&log);
    pipe.set_hanging(true);
    let (mut process, mut command) = (Process::default(), rollcall());
    command.args(["run", "--endpoint", &cluster.endpoints(), "--id", "web", "--name", "web", "--ttl", "3s"]);
    command.args([
        "--url",
        &format!("http://{}", cluster.nodes[0].client_address()),
        "--stop-pause",
        "0s",
        "--",
        "sleep",
        "infinity",
    ]);
    process.start(command, pipe.path());
    wait_until("three heartbeats", DEADLINE, || async {
        api.metric("rollcall_renewals_total").await.filter(|renewals| *renewals >= 3)
    })
    .await;
    process.signal(Signal::TERM);
    process.wait_for_exit(DEADLINE).await;
    assert_eq!(api.ids("").await.expect("a list"), Vec::<String>::new());
    pipe.set_hanging(false);
    assert!(fs::read_to_string(log).expect("a log").contains("registered web"));
}

#[tokio::test]
async fn only_changes_wait_for_the_audit_log_which_loses_no_line() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let log = directory.path().join("audit");
    let pipe = LogPipe::new(&log);
    let mut cluster = Cluster::start_with(1, &[&format!("--audit-file={}", pipe.path().display())]).await;
    let api = &cluster.nodes[0].api;
    api.register("old", TTL_MS).await;
    pipe.set_hanging(true);

    for load in 0..3 {
        api.post("/api/services/old/heartbeat", &json!({"metadata": {"load": load.to_string()}})).await.ok();
    }
    // The clients of some protocols renew their lease in this way.
    api.register("old", TTL_MS).await;
    let body = json!({"id": "refused", "name": "web", "url": "http://web"});
    let hasty = api.request(Method::POST, "/api/services/register").json(&body).header("x-request-timeout-ms", "300");
    let refusal = api.send(hasty).await.expect("an answer");
    assert_eq!((refusal.status, &refusal.body["outcome"]), (503, &json!("not_applied")), "{}", refusal.body);
    assert!(refusal.body.to_string().contains("audit log"), "{}", refusal.body);
    assert_eq!(api.ids("").await.expect("a list"), ["old"]);

    wait_until("the node warns", DEADLINE, || async {
        let warnings = api.get("/readyz?verbose").await.body["warnings"].to_string();
        (warnings.contains("audit_hangs") && cluster.nodes[0].log().contains("audit_hangs")).then_some(())
    })
    .await;
    let resume = async {
        api.get("/livez").await;
        pipe.set_hanging(false);
    };
    tokio::join!(api.register("new", TTL_MS), resume);
    pipe.set_hanging(false);
    let text = fs::read_to_string(log).expect("a log");
    let records: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).expect("a record")).collect();
    assert_eq!(records.iter().filter(|record| record["action"] == "update").count(), 3, "{text}");
    assert_eq!(records.last().expect("a record")["id"], "new", "{text}");

    pipe.set_hanging(true);
    api.post("/api/services/new/heartbeat", &json!({"status": "degraded"})).await.ok();
    let node = &mut cluster.nodes[0];
    node.term();
    assert!(node.wait_for_exit(DEADLINE).await.success());
    assert!(node.log().contains("audit-unwritten.jsonl"), "{}", node.log_tail());
    let kept = fs::read_to_string(node.data_dir().join("audit-unwritten.jsonl")).expect("the last lines");
    assert!(kept.contains(r#""action":"update","tenant":"default","id":"new""#), "{kept}");
}
