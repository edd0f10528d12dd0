//! Nodes with the same settings found one cluster, and find back into it after a lost disk or a removal.

use std::fs;
use std::path::Path;
use std::time::Duration;

use rollcall_tests::{Cluster, Node, rollcall, succeeds, wait_until};
use serde_json::{Value, json};

const DEADLINE: Duration = Duration::from_secs(120);
const TTL_MS: u64 = 600_000;

fn nodes(directory: &Path, count: usize, arguments: &[&str]) -> Vec<Node> {
    let arguments: Vec<_> = arguments.iter().map(|argument| (*argument).to_owned()).collect();
    let mut nodes: Vec<_> = (0..count).map(|n| Node::new(directory, &format!("n{n}"), arguments.clone())).collect();
    set_founders(&mut nodes, count.min(3));
    nodes
}

fn set_founders(nodes: &mut [Node], count: usize) {
    let join = nodes[..count].iter().map(Node::peer_address).collect::<Vec<_>>().join(",");
    for node in nodes {
        node.set_variable("ROLLCALL_JOIN", Some(&join));
        node.set_variable("ROLLCALL_BOOTSTRAP_EXPECT", Some(&count.to_string()));
    }
}

fn token() -> String {
    format!("rctoken-{}-{}", "1".repeat(16), "2b".repeat(32))
}

fn lose_disk(node: &mut Node) {
    node.kill9();
    fs::remove_dir_all(node.data_dir()).expect("the node has a directory");
}

/// Waits until the log of the node's latest server has this text.
async fn logs(node: &Node, text: &str) {
    wait_until(&format!("the log has `{text}`"), DEADLINE, || async {
        node.api.try_get("/livez").await.ok()?;
        node.log().rsplit_once("listening")?.1.contains(text).then_some(())
    })
    .await;
}

async fn assert_waits(node: &Node) {
    for (path, status) in [("/livez", 200), ("/readyz", 503), ("/api/services", 503)] {
        assert_eq!(node.api.get(path).await.status, status, "{path}");
    }
}

/// Waits until exactly these nodes are members, and all vote. Each must have the instance `kept`. Returns their ids.
async fn voters(nodes: &[Node]) -> Vec<u64> {
    let ids = wait_until("the voters are the running nodes", DEADLINE, || async {
        let mut ids = Vec::new();
        for node in nodes {
            let status = node.api.status().await?;
            let members = status["members"].as_array()?;
            let all_vote = members.iter().all(|member| member["role"] == "voter" && member["reachable"] == true);
            (all_vote && members.len() == nodes.len() && node.api.is_ready().await).then_some(())?;
            assert_eq!(node.api.ids("consistency=linearizable").await.ok()?, ["kept"]);
            ids.push(status["node_id"].as_u64()?);
        }
        Some(ids)
    });
    ids.await
}

fn operate(at: &Node, arguments: &[&str]) {
    succeeds(rollcall().arg("cluster").args(arguments).args([
        "--timeout",
        "60s",
        "--endpoint",
        &at.client_address(),
    ]));
}

#[tokio::test]
async fn p17_first_node_without_its_disk_waits_until_it_is_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let nodes = nodes(directory.path(), 3, &[]);
    let mut cluster = Cluster::resume(directory, nodes).await;
    let nodes = &mut cluster.nodes;
    nodes[0].api.register("kept", TTL_MS).await;
    assert_eq!(voters(nodes).await, [1, 2, 3]);

    nodes[1..].iter_mut().for_each(Node::kill9);
    lose_disk(&mut nodes[0]);
    nodes[0].start();
    logs(&nodes[0], "waiting for all founders").await;
    assert_waits(&nodes[0]).await;
    nodes[1..].iter_mut().for_each(Node::start);
    let address = nodes[0].peer_address();
    logs(&nodes[0], &format!("`rollcall cluster replace {address}`")).await;
    assert_waits(&nodes[0]).await;
    operate(&nodes[1], &["replace", &address]);
    assert_eq!(voters(nodes).await, [4, 2, 3]);

    // `--bootstrap` makes no such promise, but the node notices.
    lose_disk(&mut nodes[0]);
    for name in ["ROLLCALL_JOIN", "ROLLCALL_BOOTSTRAP_EXPECT"] {
        nodes[0].set_variable(name, None);
    }
    nodes[0].add_argument("--bootstrap");
    nodes[0].start();
    logs(&nodes[0], "calls this node as its node 4").await;
    nodes[0].ready(DEADLINE).await;
    assert!(nodes[0].api.get("/readyz?verbose").await.body["warnings"].to_string().contains("other_cluster"));
}

/// All that `rollcall cluster …` prints with these endpoints, whatever its exit code.
fn printed(at: &[Node], arguments: &[&str]) -> (String, String) {
    let endpoints: Vec<_> = at.iter().map(Node::client_address).collect();
    let output = rollcall().arg("cluster").args(arguments).args(["--endpoint", &endpoints.join(",")]).output();
    let output = output.expect("the program starts");
    [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).expect("text")).into()
}

/// The nodes of each of the doctor's findings with this name.
fn findings(at: &[Node], name: &str) -> Value {
    let report: Value = serde_json::from_str(&printed(at, &["doctor", "-o", "json"]).0).expect("a report");
    let named = report["findings"].as_array().into_iter().flatten().filter(|finding| finding["name"] == name);
    named.map(|finding| finding["nodes"].clone()).collect()
}

async fn founds_nothing(node: &Node, text: &str) {
    tokio::select! {
        () = logs(node, text) => assert_waits(node).await,
        () = node.ready(2 * DEADLINE) => panic!("the empty node is ready"),
    }
}

async fn grown(founders: usize, count: usize) -> Cluster {
    let directory = tempfile::tempdir().expect("a directory");
    let mut nodes = nodes(directory.path(), count, &[]);
    set_founders(&mut nodes, founders);
    let cluster = Cluster::resume(directory, nodes).await;
    cluster.nodes[0].api.register("kept", TTL_MS).await;
    voters(&cluster.nodes).await;
    cluster
}

#[tokio::test]
async fn sole_founder_without_its_disk_hears_its_cluster() {
    let nodes = &mut grown(1, 3).await.nodes;
    lose_disk(&mut nodes[0]);
    nodes[0].start();
    founds_nothing(&nodes[0], "`rollcall cluster replace").await;
    operate(&nodes[1], &["replace", &nodes[0].peer_address()]);
    voters(nodes).await;
}

#[tokio::test]
async fn doctor_names_unsafe_founders_until_they_are_corrected() {
    let nodes = &mut grown(1, 3).await.nodes;
    assert_eq!(findings(nodes, "founds_alone"), json!([[1]]));
    assert_eq!(findings(nodes, "voter_not_founder"), json!([[1, 2, 3]]));

    set_founders(nodes, 3);
    let by_name: Vec<_> = nodes.iter().map(|node| node.peer_address().replace("127.0.0.1", "localhost")).collect();
    nodes[0].set_variable("ROLLCALL_JOIN", Some(&by_name.join(",")));
    nodes.iter_mut().for_each(Node::kill9);
    nodes.iter_mut().for_each(Node::start);
    voters(nodes).await;
    let (report, _) = printed(nodes, &["doctor"]);
    assert!(!report.contains("founder"), "{report}");

    operate(&nodes[1], &["remove", "1"]);
    nodes[0].wait_for_exit(DEADLINE).await;
    voters(&nodes[1..]).await;
    assert_eq!(findings(nodes, "founder_not_member"), json!([[2, 3]]));
}

#[tokio::test]
async fn node_with_bootstrap_and_endpoint_of_no_member_are_named() {
    let mut cluster = Cluster::start(2).await;
    let gone = Node::new(cluster.directory(), "gone", Vec::new());
    let expected = format!("no member is at {}", gone.client_address());
    cluster.nodes.push(gone);
    let (_, told) = printed(&cluster.nodes, &["wait", "--ready", "--timeout", "1s"]);
    assert!(told.contains(&expected), "{told}");
    assert_eq!(findings(&cluster.nodes, "founds_alone"), json!([[1]]));
}

#[tokio::test]
async fn empty_founders_hear_a_later_node_that_was_recovered_or_restored() {
    for restores in [false, true] {
        let nodes = &mut grown(2, 3).await.nodes;
        let (data_dir, own) = (nodes[2].data_dir(), nodes[2].peer_address());
        let backup = data_dir.with_extension("backup");
        operate(&nodes[2], &["backup", backup.to_str().unwrap()]);
        nodes[..2].iter_mut().for_each(lose_disk);
        let mut command = rollcall();
        if restores {
            lose_disk(&mut nodes[2]);
            command.args(["cluster", "restore"]).arg(&backup);
        } else {
            nodes[2].kill9();
            command.args(["cluster", "recover", "--yes"]);
        }
        command.args(["--advertise", &nodes[2].client_address(), "--peer-advertise", &own]);
        command.env("ROLLCALL_JOIN", format!("{},{}", nodes[0].peer_address(), nodes[1].peer_address()));
        let told = command.env("ROLLCALL_DATA_DIR", data_dir).env("ROLLCALL_BOOTSTRAP_EXPECT", "2").output().unwrap();
        assert!(told.status.success(), "{told:?}");

        // The operator ignores the warning.
        nodes[2].start();
        nodes[2].ready(DEADLINE).await;
        nodes[..2].iter_mut().for_each(Node::start);
        for node in &nodes[..2] {
            founds_nothing(node, &format!("or else `rollcall cluster add {}`", node.peer_address())).await;
        }
        assert!(String::from_utf8_lossy(&told.stderr).contains(&format!("add {own} to `join`")), "{told:?}");
        assert_eq!(findings(nodes, "no_member"), json!([[], []]));

        // So it is if a founder is gone for good.
        nodes[..2].iter_mut().for_each(Node::kill9);
        nodes[0].start();
        founds_nothing(&nodes[0], "or else `rollcall cluster add").await;
        operate(&nodes[2], &["add", &nodes[0].peer_address()]);
        nodes[1].start();
        voters(nodes).await;
    }
}

#[tokio::test]
async fn p17_cluster_grows_shrinks_and_grows_on_the_same_directories() {
    let directory = tempfile::tempdir().unwrap();
    let mut nodes = nodes(directory.path(), 3, &["--when-removed", "rejoin", "--replace-lost"]);
    set_founders(&mut nodes, 1);
    let others = nodes.split_off(1);
    let mut cluster = Cluster::resume(directory, nodes).await;
    let nodes = &mut cluster.nodes;
    nodes[0].api.register("kept", TTL_MS).await;
    nodes.extend(others);
    set_founders(nodes, 3);
    nodes[1..].iter_mut().for_each(Node::start);
    let before = voters(nodes).await;

    // One node is down at its removal, and the other runs.
    nodes[2].kill9();
    for id in [before[2], before[1]] {
        operate(&nodes[0], &["remove", &id.to_string()]);
    }
    wait_until("the removed node stays away", DEADLINE, || async {
        nodes[1].log().contains("its next start joins as a new node").then_some(())?;
        nodes[1].api.try_get("/livez").await.ok()
    })
    .await;
    assert_waits(&nodes[1]).await;
    assert_eq!(voters(&nodes[..1]).await, [1]);
    nodes[1].term();
    assert!(nodes[1].wait_for_exit(DEADLINE).await.success());
    // A volume may have this file, which the start script of an earlier chart wrote.
    fs::write(nodes[1].data_dir().join("removed-in-pod"), "").unwrap();

    // An empty first node founds nothing with the directory of a removed one.
    nodes[0].kill9();
    set_founders(nodes, 2);
    let (empty, address) = (nodes[0].data_dir().with_extension("empty"), nodes[0].peer_address());
    nodes[0].start_on(&empty, &address);
    nodes[1].start();
    logs(&nodes[0], "was removed from cluster").await;
    assert_waits(&nodes[0]).await;
    nodes[0].kill9();

    set_founders(nodes, 3);
    nodes[0].start();
    nodes[2].start();
    let after = voters(nodes).await;
    for (node, id) in nodes.iter().zip(after).skip(1) {
        assert!(!before.contains(&id) && node.data_dir().join("removed/log").is_dir(), "{id}");
    }
}

#[tokio::test]
async fn p17_founders_need_no_join_token_but_their_successors_do() {
    let directory = tempfile::tempdir().unwrap();
    let (tls, file) = (directory.path().join("tls"), directory.path().join("first.token"));
    succeeds(rollcall().args(["tls", "init"]).arg(&tls).args(["--node", "n,127.0.0.1"]));
    fs::write(&file, token() + "\n").unwrap();
    let arguments =
        ["--auth", "--join-token-required", "--replace-lost", "--first-token-file", file.to_str().unwrap()];
    let mut nodes: Vec<_> =
        nodes(directory.path(), 4, &arguments).into_iter().map(|node| node.with_tls(&tls, "n")).collect();
    for node in &mut nodes {
        node.set_token(&token());
    }
    let mut fourth = nodes.pop().unwrap();
    fourth.start();
    let mut cluster = Cluster::resume(directory, nodes).await;
    let nodes = &mut cluster.nodes;
    nodes.push(fourth);
    nodes[0].api.register("kept", TTL_MS).await;
    let created = nodes[0].api.post("/api/cluster/tokens", &json!({ "uses": 10 })).await.ok();
    lose_disk(&mut nodes[2]);
    nodes[2].start();
    for node in &mut nodes[2..] {
        logs(node, "without a join token").await;
        node.kill9();
        node.set_variable("ROLLCALL_JOIN_TOKEN", created["token"].as_str());
        node.start();
    }
    assert!(!voters(nodes).await.contains(&3));
    assert!(nodes.iter().all(|node| !node.log().contains(&token()[25..])));
}

#[tokio::test]
async fn founder_is_not_ready_before_it_has_written_the_first_token() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("missing/token");
    for (name, file) in [("default", None), ("named", Some(&file))] {
        let node = &mut nodes(&directory.path().join(name), 1, &["--auth"])[0];
        node.set_variable("ROLLCALL_ADMIN_TOKEN_FILE", file.and_then(|file| file.to_str()));
        node.start();
        if let Some(file) = file {
            logs(node, "cannot write the first administrator's token").await;
            assert!(!node.api.is_ready().await);
            fs::create_dir(file.parent().unwrap()).unwrap();
        }
        node.ready(DEADLINE).await;
        let token = fs::read_to_string(file.unwrap_or(&node.data_dir().join("admin.token"))).unwrap();
        node.set_token(&token);
        node.api.get("/api/tokens").await.ok();
        assert!(!node.log().contains(&token[25..]));
    }
}

#[tokio::test]
async fn given_token_works_when_auth_comes_later_and_stays_revoked() {
    let mut cluster = Cluster::start(1).await;
    let node = &mut cluster.nodes[0];
    let restart = async |node: &mut Node| {
        node.kill9();
        node.start();
        node.ready(DEADLINE).await;
        let refusal = node.api.clone().without_token().get("/api/services").await;
        assert_eq!(refusal.refused(401), "token_missing");
        refusal.body["detail"].to_string()
    };
    node.api.post("/api/tokens", &json!({ "role": "reader" })).await.ok();
    node.add_argument("--auth");
    assert!(restart(node).await.contains("rollcall token reset"));

    node.set_variable("ROLLCALL_FIRST_TOKEN", Some(&token()));
    node.set_token(&token());
    assert!(!restart(node).await.contains("reset"));
    node.api.delete(&format!("/api/tokens/{}?force=true", "1".repeat(16))).await.ok();
    assert!(restart(node).await.contains("rollcall token reset"));
    assert_eq!(node.api.get("/api/tokens").await.refused(401), "token_revoked");
}
