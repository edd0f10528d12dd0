//! The previous release accepts passwords in URLs. A current node stores what that release writes, and hands out no
//! secret of it.

use std::time::Duration;

use reqwest::Method;
use rollcall_tests::{Api, Cluster, Node};
use serde_json::json;

use crate::release::previous_program;

const SECRET: &str = "hunter2";

const LISTS: [&str; 9] = [
    "/api/services",
    "/api/services?q=ledger",
    "/api/changes",
    "/agents",
    "/a2a/agents/card/.well-known/agent-card.json",
    "/ard/agents",
    "/v0.1/servers",
    "/v1/health/service/ledger",
    "/eureka/apps",
];

#[tokio::test]
async fn p2_secrets_that_the_previous_release_writes_reach_no_reader() {
    let Some(old) = &previous_program("the secrets in registrations") else { return };
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut nodes = ["a", "b"].map(|name| Node::new(directory.path(), name, Vec::new()));
    let join = format!("--join={}", nodes.each_ref().map(Node::peer_address).join(","));
    for node in &mut nodes {
        node.add_argument(&join);
        node.add_argument("--bootstrap-expect=2");
        node.set_program(Some(old));
    }
    let mut cluster = Cluster::resume(directory, nodes.into()).await;
    register_secrets(&cluster.nodes[0].api, "before").await;

    // A node that stops by itself writes a checkpoint, so the current program reads the first secrets from its tables.
    cluster.nodes[1].term();
    cluster.nodes[1].wait_for_exit(Duration::from_secs(60)).await;
    cluster.nodes[1].set_program(None);
    cluster.nodes[1].start();
    cluster.ready().await;
    register_secrets(&cluster.nodes[0].api, "during").await;
    cluster.catch_up().await;

    let [previous, current] = [0, 1].map(|index| &cluster.nodes[index].api);
    for path in LISTS {
        assert!(text(previous, path).await.contains(SECRET), "the previous release has no secret at {path}");
        let shown = text(current, path).await;
        assert!(shown.contains("db.example:5432") && !shown.contains(SECRET), "{path}: {shown}");
    }
    let guess = format!("selector=db%3Dredis://:{SECRET}@db.example:5432");
    assert_eq!(previous.ids(&guess).await.expect("a list"), ["before", "during"]);
    assert_eq!(current.ids(&guess).await.expect("a list"), [""; 0]);
    cluster.assert_equal_digests().await;
}

async fn register_secrets(api: &Api, id: &str) {
    let url = format!("http://app:{SECRET}@db.example:5432/x?api_key={SECRET}");
    let registration = json!({
        "id": id, "name": "ledger", "url": url, "ttl_ms": 600_000, "auth": {"type": "api_key", "token": SECRET},
        "metadata": {"db": format!("redis://:{SECRET}@db.example:5432"), "mcp.transport": "sse"},
    });
    api.post("/api/services/register", &registration).await.ok();
    // The second report changes nothing, which nodes of both releases must agree on.
    for _ in 0..2 {
        api.post(&format!("/api/services/{id}/heartbeat"), &json!({"metadata": {"reported": url}})).await.ok();
    }
    api.post("/a2a/agents?id=card&ttl_ms=600000", &json!({"name": id, "url": url})).await.ok();
}

async fn text(api: &Api, path: &str) -> String {
    let response = api.request(Method::GET, path).send().await.expect("an answer");
    response.text().await.expect("a whole answer")
}
