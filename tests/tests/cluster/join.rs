//! Join tokens: valid ones admit a node, and a refused node changes nothing.

use std::time::Duration;

use rollcall_tests::{Cluster, Node, wait_until};
use serde_json::{Value, json};

const DEADLINE: Duration = Duration::from_secs(120);

async fn create_token(node: &Node, request: Value) -> Value {
    node.api.post("/api/cluster/tokens", &request).await.ok()
}

fn joining_node(cluster: &Cluster, name: &str, more: &[&str]) -> Node {
    let peers = cluster.nodes.iter().map(Node::peer_address).collect::<Vec<_>>().join(",");
    let arguments = [&["--join", peers.as_str()], more].concat();
    Node::new(cluster.directory(), name, arguments.into_iter().map(str::to_owned).collect())
}

/// Starts a node that must be refused. Checks that its log contains `reason`, and that the membership has not
/// changed.
async fn assert_refused(cluster: &Cluster, mut node: Node, reason: &str) {
    let before = membership_index(cluster).await;
    node.start();
    let status = node.wait_for_exit(DEADLINE).await;
    assert_eq!(status.code(), Some(1), "{}", node.log_tail());
    assert!(node.log().contains(reason), "{}", node.log_tail());
    assert_eq!(membership_index(cluster).await, before, "a refused node changed the membership");
}

async fn membership_index(cluster: &Cluster) -> Value {
    cluster.nodes[0].api.status().await.expect("a status")["membership_index"].clone()
}

#[tokio::test]
async fn p13_nodes_join_by_a_token_made_at_any_node_and_by_no_other() {
    let mut cluster = Cluster::start_with(1, &["--join-token-required"]).await;
    assert_refused(&cluster, joining_node(&cluster, "without", &[]), "without a join token").await;
    // One token admits two nodes.
    let created = create_token(&cluster.nodes[0], json!({ "uses": 2 })).await;
    let text = created["token"].as_str().expect("a token").to_owned();
    for name in ["node-2", "node-3"] {
        let mut node = joining_node(&cluster, name, &["--join-token", &text]);
        node.start();
        cluster.nodes.push(node);
        cluster.ready().await;
    }
    assert_refused(
        &cluster,
        joining_node(&cluster, "one-too-many", &["--join-token", &text]),
        "2 nodes that it was made for",
    )
    .await;

    let follower = cluster.follower().await;
    let for_learners = create_token(&cluster.nodes[follower], json!({ "role": "learner", "ttl_ms": 600_000 })).await;
    let learner_token = for_learners["token"].as_str().expect("a token").to_owned();
    assert_refused(
        &cluster,
        joining_node(&cluster, "voter", &["--join-token", &learner_token]),
        "admits learners only",
    )
    .await;
    for node in &cluster.nodes {
        let listed = node.api.get("/api/cluster/tokens").await.ok();
        assert_eq!(listed["tokens"].as_array().map(Vec::len), Some(2), "{listed}");
        assert!(!listed.to_string().contains(&learner_token[24..]), "the list contains a secret");
    }
    let mut learner = joining_node(&cluster, "learner", &["--join-token", &learner_token, "--node-role", "learner"]);
    learner.start();
    learner.ready(DEADLINE).await;

    let id = for_learners["id"].as_str().expect("an id");
    let leader = cluster.leader().await;
    let revoked = cluster.nodes[leader].api.delete(&format!("/api/cluster/tokens/{id}")).await.ok();
    assert_eq!(revoked, json!({ "id": id, "revoked": true }));
    let late = joining_node(&cluster, "late", &["--join-token", &learner_token, "--node-role", "learner"]);
    assert_refused(&cluster, late, "was revoked").await;
    assert!(learner.is_running(), "the learner must stay in the cluster");
    assert_eq!(
        cluster.nodes[0].api.delete(&format!("/api/cluster/tokens/{id}")).await.refused(404),
        "join_token_not_found"
    );

    // Tokens survive a restart of all nodes.
    for node in &mut cluster.nodes[..3] {
        node.kill9();
    }
    for node in &mut cluster.nodes[..3] {
        node.start();
    }
    let listed = wait_until("a node lists the tokens", DEADLINE, || async {
        let answer = cluster.nodes[1].api.try_get("/api/cluster/tokens").await.ok()?;
        (answer.status == 200).then_some(answer.body)
    })
    .await;
    assert_eq!(listed["tokens"][0]["id"], created["id"], "{listed}");
    assert_eq!(listed["tokens"][0]["uses"], 2, "{listed}");
}

/// A node with the data directory of another cluster neither joins nor serves the old data.
#[tokio::test]
async fn p13_a_reused_directory_is_refused() {
    let cluster = Cluster::start(1).await;
    let mut foreign = Cluster::start(1).await;
    foreign.nodes[0].kill9();
    let data_dir = foreign.nodes[0].data_dir();
    let before = membership_index(&cluster).await;
    let mut reused = joining_node(&cluster, "reused", &[]);
    reused.start_on(&data_dir, &reused.peer_address());
    assert_eq!(reused.wait_for_exit(DEADLINE).await.code(), Some(1), "{}", reused.log_tail());
    assert!(reused.log().contains("keep this directory"), "{}", reused.log_tail());
    assert_eq!(membership_index(&cluster).await, before);
    // The directory is unchanged.
    foreign.nodes[0].start();
    foreign.nodes[0].ready(DEADLINE).await;
}
