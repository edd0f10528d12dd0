//! Replicas share their callers, and only a replica takes the place of an excluded instance.

use std::collections::BTreeMap;

use rollcall_api::PickStrategy;
use rollcall_client::{Client, PickQuery};
use rollcall_server::Settings;
use serde_json::{Value, json};

use crate::auth::{ask, make_token, post, start_with_auth_and};
use crate::federation::{add_peer, found};
use crate::mcp::{call, mistake, register};
use crate::node::Node;

const TASK: &str = "refund an invoice";
const BY_TASK: &str = "task=refund+an+invoice";

async fn office(node: &Node, id: &str, more: Value) {
    register(node, id, "office", json!(["refund_invoice"]), more).await;
}

/// Three replicas, two instances that only have their texts, and the next-best agent.
async fn populated(settings: Settings) -> Node {
    let node = Node::start_with(settings).await;
    for id in ["a", "b", "c"] {
        office(&node, id, json!({"locality": {"region": id}, "tags": [format!("rack{id}")]})).await;
    }
    office(&node, "stranger", json!({"owner": "others"})).await;
    office(&node, "sse", json!({"metadata": {"mcp.transport": "sse"}})).await;
    register(&node, "next", "archive", json!(["print_invoice"]), json!({})).await;
    node
}

/// The id, or the code of the refusal.
async fn pick(node: &Node, query: &str) -> Value {
    let picked = node.get(&format!("/api/services/pick?{query}")).await;
    if picked.status == 200 { picked.body["service"]["id"].clone() } else { picked.code().into() }
}

/// How often each id comes in six calls.
async fn shares(ask: impl AsyncFn() -> Value) -> Value {
    let mut counts = BTreeMap::<String, u32>::new();
    for _ in 0..6 {
        *counts.entry(ask().await.as_str().expect("an id").to_owned()).or_default() += 1;
    }
    json!(counts)
}

#[tokio::test]
async fn equal_replicas_take_turns_unless_the_caller_asks_for_rank() {
    let node = populated(Node::founder()).await;
    office(&node, "degraded", json!({"status": "degraded"})).await;
    office(&node, "drained", json!({"weight": 0})).await;
    let even = json!({"a": 2, "b": 2, "c": 2});
    for arguments in [json!({"task": TASK, "limit": 1}), json!({"limit": 1})] {
        let find = async || call(&node, "find_agents", arguments.clone()).await;
        assert_eq!(shares(async || find().await["agents"][0]["id"].take()).await, even);
        let found = find().await;
        assert_eq!((&found["agents"][0]["instances"], &found["more"]), (&json!(5), &json!(3)));
    }
    for (more, expected) in [
        ("", even),
        ("&strategy=rank", json!({"a": 6})),
        ("&strategy=rank&exclude=a", json!({"b": 6})),
        ("&requester_region=c", json!({"c": 6})),
        ("&exclude=b", json!({"a": 3, "c": 3})),
        ("&exclude=next&exclude=never", json!({"a": 2, "b": 2, "c": 2})),
    ] {
        assert_eq!(shares(async || pick(&node, &format!("{BY_TASK}{more}")).await).await, expected, "{more}");
    }
}

#[tokio::test]
async fn release_that_fits_less_relieves_one_with_drawbacks() {
    let node = Node::start().await;
    let release = |version, text| json!({"version": version, "metadata": {"description": text}});
    let pick = async || pick(&node, "task=refund+an+invoice+quickly").await;
    office(&node, "stranger", json!({"owner": "others"})).await;
    for (member, value) in [("status", json!("degraded")), ("weight", json!(0)), ("url", json!("http://0.0.0.0:1"))] {
        let mut old = release("1.0.0", "Refunds an invoice quickly");
        office(&node, "old", old.clone()).await;
        office(&node, "new", release("1.1.0", "Pays back")).await;
        assert_eq!(pick().await, "old");
        old[member] = value;
        node.delete("/api/services/old").await;
        office(&node, "old", old).await;
        assert_eq!(pick().await, "new", "{member}");
        node.delete("/api/services/new").await;
        assert_eq!(pick().await, "old", "{member}");
        node.delete("/api/services/old").await;
    }
}

#[tokio::test]
async fn exclusion_leads_to_no_other_agent_whatever_became_of_the_instance() {
    let node = populated(Node::founder()).await;
    let client = Client::builder().endpoints([node.base.clone()]).build().unwrap();
    node.delete("/api/services/a").await;
    for strategy in PickStrategy::ALL {
        let query = PickQuery { strategy: Some(*strategy), ..PickQuery::default() };
        let picker = client.picker(&query).exclude(["a", "b"]);
        let picked = picker.pick_for(TASK).await.unwrap();
        assert_eq!((&*picked.service.id, picked.candidates), ("c", 1));
        assert_eq!(picker.exclude(["c"]).pick_for(TASK).await.unwrap_err().code(), Some("nobody_fits"));
    }
    assert_eq!(call(&node, "pick_agent", json!({"task": TASK, "exclude": ["b"]})).await["id"], "c");
    node.delete("/api/services/b").await;
    assert_eq!(pick(&node, &format!("{BY_TASK}&exclude=a")).await, "c");
    node.post("/api/services/c/heartbeat", &json!({"status": "error"})).await;
    assert_eq!(pick(&node, &format!("{BY_TASK}&exclude=c")).await, "nobody_fits");
    node.delete("/api/services/c").await;
    assert!(mistake(&node, "pick_agent", json!({"task": TASK, "exclude": ["c"]})).await.contains("excluded"));
}

#[tokio::test]
async fn forgotten_instance_has_no_replicas() {
    let node = populated(Settings { history_changes_max: Some(1), ..Node::founder() }).await;
    for id in ["a", "b", "c"] {
        node.delete(&format!("/api/services/{id}")).await;
    }
    assert_eq!(pick(&node, &format!("{BY_TASK}&exclude=a")).await, "nobody_fits");
}

#[tokio::test]
async fn exclusion_without_a_task_is_a_filter() {
    let node = Node::start().await;
    office(&node, "a,1", json!({"url": "http://a"})).await;
    office(&node, "b", json!({"status": "degraded"})).await;
    for (query, expected) in [
        ("exclude=never", "a,1"),
        ("exclude=a,1", "b"),
        ("exclude=a,1&exclude=b", "nobody_fits"),
        ("exclude=", "invalid_request"),
    ] {
        assert_eq!(pick(&node, query).await, expected, "{query}");
    }
    assert_eq!(call(&node, "pick_agent", json!({"skills": ["refund_invoice"], "exclude": ["a,1"]})).await["id"], "b");
}

#[tokio::test]
async fn instance_of_another_cluster_is_no_replica() {
    let (east, west) = (Node::start().await, Node::start().await);
    for (node, id) in [(&west, "a"), (&east, "b"), (&east, "c")] {
        office(node, id, json!({"visibility": "public"})).await;
    }
    add_peer(&east, "west", &west, json!({})).await;
    add_peer(&west, "east", &east, json!({})).await;
    west.until("it has the copies", async || found(&west, "").await.len() == 3).await;
    for (query, expected) in
        [("task=refund&exclude=a", "nobody_fits"), ("task=refund&exclude=b", "c"), ("exclude=a&exclude=b", "c")]
    {
        assert_eq!(pick(&west, &format!("include_federated=true&{query}")).await, expected, "{query}");
    }
}

#[tokio::test]
async fn instance_of_another_client_is_a_replica_only_with_the_same_owner() {
    let (node, admin) = start_with_auth_and(Node::founder()).await;
    for (name, owner, status) in [("refund", None, 404), ("print", Some("team"), 200)] {
        for n in 0..2 {
            let token = make_token(&node, &admin, json!({"role": "agent", "tenant": "default"})).await;
            let body = json!({"id": format!("{name}{n}"), "name": name, "url": "http://a.example", "owner": owner});
            assert_eq!(post(&node, &token, "/api/services/register", &body).await.status, 201);
        }
        let path = format!("/api/services/pick?task={name}&exclude={name}0");
        assert_eq!(ask(&node, &admin, reqwest::Method::GET, &path).await.status, status, "{name}");
    }
}
