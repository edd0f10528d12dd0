//! What only the read of a single instance shows.

use serde_json::{Value, json};

use crate::checks::{get_service, node};
use crate::consul::Machine;
use crate::node::Node;
use crate::round_trip::serve_card;
use crate::sources::until_has;

async fn name(node: &Node) -> String {
    node.get("/api/cluster/status").await.body["members"][0]["name"].as_str().expect("a name").to_owned()
}

fn details(check: &Value) -> Value {
    json!([check["type"], check["interval_ms"], check["ttl_ms"], check["node"]])
}

#[tokio::test]
async fn single_read_says_how_and_where_each_check_runs() {
    let (node, (url, _serving)) = (node().await, serve_card().await);
    let checks = json!([
        {"id": "a", "path": "/h?key=s3cret", "headers": {"x-key": "s3cret"}, "interval_ms": 2_000},
        {"id": "b", "url": url.replace("http", "tcp")},
    ]);
    node.register(json!({"id": "web", "name": "web", "url": url, "ttl_ms": 600_000, "checks": checks})).await;
    let name = name(&node).await;
    until_has(&node, "web", "/check/node", &name).await;
    // From the second request on, lists come from the cache.
    for _ in 0..3 {
        let read = get_service(&node, "web").await;
        assert_eq!(details(&read["checks"][0]), json!(["http", 2_000, null, name]));
        assert_eq!(details(&read["checks"][1]), json!(["tcp", 10_000, null, name]));
        assert_eq!(
            json!([read["check"]["id"], read["renewed_by"], read["machine"]]),
            json!(["a", "heartbeats", null])
        );
        assert_eq!(read["checks"][0]["target"], format!("{url}/h"));
        assert_eq!(read["checks"][1]["target"], url.replace("http", "tcp"));
        assert_eq!(read["check"]["target"], read["checks"][0]["target"]);
        assert!(!read.to_string().contains("s3cret"), "{read}");
        let listed = node.get("/api/services").await.body["services"][0].take();
        assert_eq!(
            json!([listed["checks"][0]["id"], listed["checks"][0]["type"], listed["renewed_by"]]),
            json!(["a", null, null])
        );
    }

    node.post("/api/sources", &json!({"id": "adder", "a2a": url})).await;
    let read = get_service(&node, "adder").await;
    assert_eq!(details(&read["checks"][0]), json!(["a2a", 10_000, null, name]));
    assert_eq!(json!([read["check"]["id"], read["renewed_by"]]), json!([null, "checks"]));

    node.put("/api/checks", json!({"scope": "none"})).await;
    assert_eq!(details(&get_service(&node, "web").await["checks"][0]), json!(["http", 2_000, null, null]));
}

#[tokio::test]
async fn single_read_shows_the_machine_and_the_checks_of_clients() {
    let (node, (url, _serving)) = (node().await, serve_card().await);
    let machine = Machine::new(&node, 1);
    machine.register(json!({"Name": "web", "Port": 80, "Check": {"TTL": "10m"}})).await;
    machine.send("/agent/check/register", &json!({"Name": "disk", "HTTP": url, "Interval": "5s"})).await;
    let check = json!({"Name": "set", "Status": "warning", "ServiceID": "db"});
    let entry =
        json!({"Node": "far", "Address": "127.0.0.3", "Service": {"Service": "db", "ID": "db"}, "Check": check});
    assert_eq!(machine.send("/catalog/register", &entry).await.status, 200);
    let listed = node.get("/api/services").await.body;
    let [db, web] = [0, 1].map(|at| listed["services"][at]["id"].as_str().expect("an id"));

    until_has(&node, web, "/checks/1/node", &name(&node).await).await;
    let read = get_service(&node, web).await;
    assert_eq!(details(&read["checks"][0]), json!(["ttl", null, 600_000, null]));
    assert_eq!(json!([read["machine"], read["renewed_by"]]), json!(["127.0.0.1", "checks"]));
    assert_eq!(details(&get_service(&node, db).await["checks"][0]), json!(["client", null, null, null]));
}
