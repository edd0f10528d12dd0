//! Orders and tenant settings of operators apply at every node. They survive restarts, and the removal of an
//! instance.

use std::time::Duration;

use reqwest::Method;
use rollcall_tests::{Api, Cluster, wait_until};
use serde_json::{Value, json};

const DEADLINE: Duration = Duration::from_secs(120);

async fn put(api: &Api, path: &str, body: &Value) -> Value {
    api.send(api.request(Method::PUT, path).json(body)).await.expect("an answer").ok()
}

/// The status, the orders and the revision of an instance, which must be equal at every running node.
async fn state_at_all_nodes(cluster: &Cluster, id: &str) -> Value {
    let mut all: Vec<Value> = Vec::new();
    for node in cluster.nodes.iter().filter(|node| node.is_running()) {
        let shown = node.api.get(&format!("/api/services/{id}?consistency=linearizable")).await.ok();
        all.push(json!([shown["status"], shown["operator"], shown["revision"]]));
    }
    assert!(all.windows(2).all(|pair| pair[0] == pair[1]), "nodes differ: {all:?}");
    all.swap_remove(0)
}

/// A test in `signed` calls this function. Kills the leader, and then all nodes. In the end, all run.
pub(crate) async fn orders_survive_restarts_and_deregistration(cluster: &mut Cluster) {
    for (n, node) in cluster.nodes[..3].iter().enumerate() {
        node.api.register(&format!("shop-{n}"), 600_000).await;
    }
    let follower = cluster.follower().await;
    put(&cluster.nodes[follower].api, "/api/services/shop-0/maintenance", &json!({"reason": "a new disk"})).await;
    put(&cluster.nodes[follower].api, "/api/services/shop-1/drain", &json!({})).await;
    put(&cluster.nodes[follower].api, "/api/trust/ours", &json!({"trust": 9})).await;
    put(&cluster.nodes[follower].api, "/api/ranking", &json!({"weights": {"trust": 1}})).await;
    let ordered = state_at_all_nodes(cluster, "shop-0").await;
    assert_eq!((&ordered[0], &ordered[1]["maintenance"]["reason"]), (&json!("maintenance"), &json!("a new disk")));

    // The leader dies. Heartbeats and registrations at another node do not change the order.
    let leader = cluster.leader().await;
    cluster.nodes[leader].kill9();
    let survivor = cluster.follower().await;
    let api = &cluster.nodes[survivor].api;
    api.post("/api/services/shop-0/heartbeat", &json!({"status": "active", "metadata": {"k": 1}})).await.ok();
    let body = json!({ "id": "shop-0", "name": "web", "url": "http://elsewhere", "ttl_ms": 600_000 });
    api.post("/api/services/register", &body).await.ok();
    assert_eq!(state_at_all_nodes(cluster, "shop-0").await[0], "maintenance");
    api.delete("/api/services/shop-0").await.ok();
    api.delete("/api/services/shop-1").await.ok();
    cluster.nodes[leader].start();
    cluster.ready().await;

    // All nodes die, and start with their stored data.
    cluster.restart_all().await;
    cluster.assert_equal_digests().await;
    for node in &cluster.nodes {
        let orders = node.api.get("/api/orders?consistency=linearizable").await.ok();
        let orders = orders["orders"].as_array().expect("a list").clone();
        assert_eq!(orders.len(), 1, "a drain ends with its instance: {orders:?}");
        assert_eq!((&orders[0]["service_id"], &orders[0]["present"]), (&json!("shop-0"), &json!(false)));
        assert_eq!(node.api.get("/api/trust").await.ok()["owners"][0]["trust"], 9.0);
        assert_eq!(node.api.get("/api/ranking").await.ok()["weights"]["trust"], 1.0);
    }
    for n in [0, 1] {
        cluster.nodes[n].api.register(&format!("shop-{n}"), 600_000).await;
    }
    assert_eq!(state_at_all_nodes(cluster, "shop-0").await[0], "maintenance");
    assert_eq!(state_at_all_nodes(cluster, "shop-1").await[0], "active");
    let lifted = cluster.nodes[0].api.delete("/api/services/shop-0/maintenance").await.ok();
    assert_eq!(lifted["status"], "active");
    assert_eq!(state_at_all_nodes(cluster, "shop-0").await[0], "active");
}

/// The test in `healthy` calls this function.
pub(crate) async fn ranking_and_pages_are_equal_at_every_node(nodes: &[Api]) {
    for n in 0..12 {
        let locality = json!({"region": if n % 2 == 0 { "eu" } else { "us" }, "latitude": n, "longitude": 10 * n });
        let body = json!({ "id": format!("web-{n:02}"), "name": "web", "url": "http://a", "ttl_ms": 600_000,
            "owner": format!("o{}", n % 3), "locality": locality });
        nodes[n % 3].post("/api/services/register", &body).await.ok();
    }
    put(&nodes[0], "/api/trust/o1", &json!({"trust": 10})).await;
    let query =
        "/api/services?sort=rank&requester_region=eu&requester_latitude=3&requester_longitude=25&explain=true";
    let mut rankings: Vec<Value> = Vec::new();
    for node in nodes {
        let answer = node.get(&format!("{query}&consistency=linearizable")).await.ok();
        let ranked = answer["services"].as_array().expect("a list").iter().map(|s| json!([s["id"], s["rank"]]));
        rankings.push(ranked.collect());
    }
    assert!(rankings.windows(2).all(|pair| pair[0] == pair[1]), "{rankings:?}");
    // Each page comes from another node.
    let (mut paged, mut cursor) = (Vec::new(), String::new());
    for node in nodes.iter().cycle() {
        let answer = node.get(&format!("{query}&limit=5{cursor}")).await.ok();
        paged.extend(answer["services"].as_array().expect("a list").iter().map(|s| json!([s["id"], s["rank"]])));
        match answer["next_cursor"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => break,
        }
    }
    assert_eq!(Value::from(paged), rankings[0]);
    // A changed trust value makes old cursors invalid, as soon as a node has applied it.
    let first = nodes[0].get(&format!("{query}&limit=5")).await.ok();
    let cursor = first["next_cursor"].as_str().expect("more pages").to_owned();
    put(&nodes[1], "/api/trust/o2", &json!({"trust": 0})).await;
    for node in nodes {
        wait_until("the old cursor is refused", DEADLINE, || async {
            let answer = node.get(&format!("{query}&limit=5&cursor={cursor}")).await;
            (answer.status == 410).then_some(())
        })
        .await;
    }
}
