//! `status`, `doctor` and `upgrade --check` name the cause of a node's trouble, and their advice works.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use rollcall_tests::{Cluster, Node, rollcall, succeeds, wait_until};
use serde_json::{Value, json};

const DEADLINE: Duration = Duration::from_secs(120);

/// Runs `rollcall cluster …` at one node. Returns the exit code, standard output and standard error.
fn run(cluster: &Cluster, at: usize, arguments: &[&str]) -> (Option<i32>, String, String) {
    let mut command = rollcall();
    command.arg("cluster").args(arguments).args(["--endpoint", &cluster.nodes[at].client_address()]);
    if let (Some(ca), _) = cluster.credentials() {
        command.arg("--ca").arg(ca);
    }
    let output = command.output().expect("the program starts");
    let text = |bytes| String::from_utf8(bytes).expect("text");
    (output.status.code(), text(output.stdout), text(output.stderr))
}

/// Waits for a finding of this name that says this.
async fn finding(cluster: &Cluster, at: usize, name: &str, says: &str) -> Value {
    wait_until(&format!("the doctor finds {name}: {says}"), DEADLINE, || async {
        let report: Value = serde_json::from_str(&run(cluster, at, &["doctor", "-o", "json"]).1).ok()?;
        let mut findings = report["findings"].as_array()?.iter();
        findings.find(|finding| finding["name"] == name && finding["what"].to_string().contains(says)).cloned()
    })
    .await
}

/// Waits until this node's status has the leader's error for a member, with this cause.
async fn wait_for_cause(node: &Node, cause: &str) {
    wait_until(&format!("the status has the cause {cause}"), DEADLINE, || async {
        let status = node.api.status().await?;
        let mut errors = status["members"].as_array()?.iter().map(|member| &member["last_error"]);
        errors.any(|error| error["cause"] == cause && error["from"] == status["leader_id"]).then_some(())
    })
    .await;
}

#[tokio::test]
async fn certificate_of_another_authority_is_found_before_a_restart() {
    let mut cluster = Cluster::start_with_tls(3).await;
    let (code, _, err) = run(&cluster, 0, &["upgrade", "--check", "--wait"]);
    assert_eq!(code, Some(0), "{err}");
    // The third node gets files of its own, because the others share one `peer-ca.pem`.
    let [own, foreign] = ["own", "foreign"].map(|name| cluster.directory().join(name));
    succeeds(rollcall().args(["tls", "init"]).arg(&foreign).args(["--node", "node-3,127.0.0.1"]));
    fs::create_dir_all(own.join("node-3")).expect("a directory");
    let install = |from: &std::path::Path, files: [&str; 3]| {
        for file in files {
            fs::copy(from.join(file), own.join(file)).expect("a file");
        }
    };
    let peer_files = ["peer-ca.pem", "node-3/peer.pem", "node-3/peer.key"];
    install(cluster.certificates(), ["client-ca.pem", "node-3/tls.pem", "node-3/tls.key"]);
    install(cluster.certificates(), peer_files);
    cluster.nodes[2].kill9();
    let third = at_the_addresses_of(&cluster, 2, "node-3", &[]).with_tls(&own, "node-3");
    let _keeps_the_ports = std::mem::replace(&mut cluster.nodes[2], third);
    cluster.nodes[2].start();
    cluster.ready().await;
    let id = cluster.nodes[2].api.status().await.expect("a status")["node_id"].clone();

    // Without a signal: the check makes the node read its files.
    install(&foreign, peer_files);
    let (code, _, err) = run(&cluster, 0, &["upgrade", "--check"]);
    assert_eq!(code, Some(4), "{err}");
    // On a busy machine, the open connections may time out. The node is then cut off already.
    let found = wait_until("the doctor names the authority", DEADLINE, || async {
        let report: Value = serde_json::from_str(&run(&cluster, 0, &["doctor", "-o", "json"]).1).ok()?;
        report["findings"].as_array()?.iter().find(|found| found["what"].to_string().contains("authority")).cloned()
    })
    .await;
    assert_eq!((&found["severity"], &found["nodes"]), (&json!("critical"), &json!([id])), "{found}");
    assert!(found["help"].to_string().contains("rollcall tls renew"), "{found}");

    cluster.nodes[2].kill9();
    cluster.nodes[2].start();
    wait_for_cause(&cluster.nodes[1], "tls_authority").await;
    wait_until("the node explains the alert", DEADLINE, || async {
        cluster.nodes[2].log().contains("an authority that the peer's peer_tls_ca lacks").then_some(())
    })
    .await;
    // The node that is cut off would blame the others.
    assert_eq!(finding(&cluster, 2, "voter_unreachable", "the leader reports").await["nodes"], json!([id]));

    install(cluster.certificates(), peer_files);
    cluster.nodes[2].hangup();
    let (code, _, err) = run(&cluster, 0, &["upgrade", "--check", "--wait"]);
    assert_eq!(code, Some(0), "{err}");
}

fn at_the_addresses_of(cluster: &Cluster, index: usize, name: &str, arguments: &[&str]) -> Node {
    let addresses = (cluster.nodes[index].client_address(), cluster.nodes[index].peer_address());
    Node::with_addresses(cluster.directory(), name, addresses, arguments.iter().map(ToString::to_string).collect())
}

#[tokio::test]
async fn status_has_one_leader_for_a_term_and_the_cause_of_each_silence() {
    let mut cluster = Cluster::start(3).await;
    let lost = cluster.leader().await;
    let (asked, other) = ((lost + 1) % 3, (lost + 2) % 3);
    let before = cluster.nodes[lost].api.status().await.expect("a status");
    // Each status waits for the suspended leader, while the others elect the next one.
    cluster.nodes[lost].stop();
    let mut leaders = BTreeMap::from([(before["term"].to_string(), before["leader_id"].clone())]);
    leaders.retain(|_, leader| !leader.is_null());
    let election = async {
        loop {
            let status = cluster.nodes[asked].api.get("/api/cluster/status").await.ok();
            let Some(leader) = status["leader_id"].as_u64() else { continue };
            assert_eq!(*leaders.entry(status["term"].to_string()).or_insert(leader.into()), leader, "{status}");
            if before["node_id"] != leader {
                break;
            }
        }
    };
    tokio::time::timeout(DEADLINE, election).await.expect("another leader");
    wait_for_cause(&cluster.nodes[asked], "network").await;

    cluster.nodes[lost].kill9();
    // One of the two follows, and still has the leader's error.
    wait_for_cause(&cluster.nodes[asked], "down").await;
    wait_for_cause(&cluster.nodes[other], "down").await;
    let (_, out, _) = run(&cluster, asked, &["status"]);
    assert!(out.contains("Connection refused") && out.contains("start the node again"), "{out}");

    let mut founder = at_the_addresses_of(&cluster, lost, "founder", &["--bootstrap"]);
    founder.start();
    wait_for_cause(&cluster.nodes[asked], "other_cluster").await;
    founder.kill9();

    let mut empty = at_the_addresses_of(&cluster, lost, "empty", &[]);
    empty.start();
    let found = finding(&cluster, asked, "voter_unreachable", "empty data directory").await;
    let advised = found["help"].as_str().and_then(|help| help.split('`').nth(1)).expect("a command");
    let (code, _, err) = run(&cluster, asked, &advised.split(' ').skip(2).collect::<Vec<_>>());
    assert_eq!(code, Some(0), "{advised}: {err}");
    let (code, _, err) = run(&cluster, asked, &["upgrade", "--check", "--wait"]);
    assert_eq!(code, Some(0), "{err}");
}

#[tokio::test]
async fn doctor_notes_the_registrations_that_other_nodes_have_refused() {
    let cluster = Cluster::start(3).await;
    for node in &cluster.nodes[1..] {
        node.api.post("/api/services/register", &json!({"name": "orders"})).await.refused(400);
    }
    let (_, report, errors) = run(&cluster, 0, &["doctor"]);
    let note = report.lines().find(|line| line.contains("refused to register `orders` from 127.0.0.1 (2 times"));
    assert!(note.is_some_and(|note| note.starts_with("note: nodes ") && note.contains("url")), "{report}{errors}");
}
