//! What Eureka's callers see of instances that stop, die or are replaced.

use reqwest::Method;
use serde_json::{Value, json};

use crate::agent::{Agent, Behavior};
use crate::checks;
use crate::consul::Machine;
use crate::eureka_lists::{Table, summaries};
use crate::node::Node;

async fn register(node: &Node, id: &str, name: &str, port: u16) {
    let url = format!("http://10.0.0.7:{port}");
    let registered = node.register(json!({"id": id, "name": name, "url": url, "ttl_ms": 600_000})).await;
    assert_eq!(registered.status, 201, "{registered:?}");
}

async fn report(node: &Node, id: &str, report: Value) {
    assert_eq!(node.post(&format!("/api/services/{id}/heartbeat"), &report).await.status, 200);
}

#[tokio::test]
async fn stopping_instance_is_out_of_service_while_another_is_active() {
    let node = Node::start().await;
    let stop = || json!({"status": "degraded", "metadata": {"rollcall-stopping": "true"}});
    let mut table = Table::default();
    let mut expect_old = async |status: &str| {
        let kept = table.update(&node).await;
        assert!(kept.contains(&format!("WEB/old {status}")), "{kept}");
        assert_eq!(table.fetches, 0, "the delta and its hash agree");
        for path in ["/apps", "/vips/web"] {
            let listed = summaries(&node.eureka_applications(path).await);
            assert!(listed.contains(&format!("WEB/old ADDED {status}")), "{path}: {listed:?}");
        }
        for path in ["/apps/WEB/old", "/instances/old"] {
            assert_eq!(node.eureka(Method::GET, path).await.body["instance"]["status"], status, "{path}");
        }
    };
    register(&node, "old", "web", 1).await;
    register(&node, "other", "pay", 2).await;
    report(&node, "old", stop()).await;
    expect_old("UP").await;
    register(&node, "new", "web", 3).await;
    expect_old("OUT_OF_SERVICE").await;
    report(&node, "new", stop()).await;
    expect_old("UP").await;
    report(&node, "new", json!({"status": "active"})).await;
    expect_old("OUT_OF_SERVICE").await;
    report(&node, "old", json!({"status": "degraded", "metadata": {"rollcall-stopping": ""}})).await;
    expect_old("UP").await;
}

#[tokio::test]
async fn instance_without_a_sign_of_life_is_gone() {
    let (node, agent) = (checks::node().await, Agent::start(Behavior::Code(200)).await);
    let machine = Machine::new(&node, 1);
    let by_nodes = json!({"HTTP": format!("http://{}/", agent.address), "Interval": "1s"});
    let [short, long] = ["1s", "10m"].map(|ttl| json!({"TTL": ttl, "Status": "passing"}));
    for (id, checks) in
        [("checked", json!([by_nodes])), ("renewing", json!([by_nodes, long])), ("silent", json!([short, long]))]
    {
        machine.register(json!({"ID": id, "Name": "web", "Port": 80, "Checks": checks})).await;
    }
    let table = tokio::sync::Mutex::new(Table::default());
    let expect =
        async |wanted: &str| node.until(wanted, async || table.lock().await.update(&node).await == wanted).await;
    expect("WEB/checked UP, WEB/renewing UP").await;
    agent.set(Behavior::Code(503));
    expect("WEB/renewing DOWN").await;
    assert_eq!(summaries(&node.eureka_applications("/apps").await), ["WEB/renewing ADDED DOWN"]);
    assert_eq!(node.eureka(Method::GET, "/apps/WEB/checked").await.status, 404);
    agent.set(Behavior::Code(200));
    expect("WEB/checked UP, WEB/renewing UP").await;
    assert_eq!(table.lock().await.fetches, 0);
}

#[tokio::test]
async fn delta_has_deletions_last_unless_the_address_is_used_again() {
    let node = Node::start().await;
    for (service, new_port) in [("moved", 2), ("restarted", 1)] {
        register(&node, &format!("m-{service}"), service, 1).await;
        node.delete(&format!("/api/services/m-{service}")).await;
        register(&node, &format!("z-{service}"), service, 3).await;
        register(&node, &format!("a-{service}"), service, new_port).await;
    }
    // The lease of a killed instance outlasts the start of its successor.
    register(&node, "z-killed", "killed", 1).await;
    register(&node, "a-killed", "killed", 1).await;
    node.delete("/api/services/z-killed").await;
    let wanted = [
        "KILLED/z-killed DELETED UP",
        "KILLED/a-killed ADDED UP",
        "MOVED/z-moved ADDED UP",
        "MOVED/a-moved ADDED UP",
        "MOVED/m-moved DELETED UP",
        "RESTARTED/m-restarted DELETED UP",
        "RESTARTED/z-restarted ADDED UP",
        "RESTARTED/a-restarted ADDED UP",
    ];
    assert_eq!(summaries(&node.eureka_applications("/apps/delta").await), wanted);
}

#[tokio::test]
async fn health_check_url_is_that_of_the_check_without_its_secrets() {
    let node = checks::node().await;
    let url = "http://127.0.0.2:1/api";
    for (id, member, check) in [
        ("named", "checks", json!({"ready": {"path": "/health"}})),
        ("single", "health_check", json!({"path": "/ping"})),
        ("tcp", "health_check", json!({"type": "tcp"})),
    ] {
        let registered = node.register(json!({"id": id, "name": "web", "url": url, member: check})).await;
        assert_eq!(registered.status, 201, "{registered:?}");
    }
    let check = json!({"HTTP": "http://user:secret@localhost:1/actuator/health?key=secret", "Interval": "10s"});
    let checks = json!([{"TTL": "10m"}, check]);
    Machine::new(&node, 2).register(json!({"ID": "consul", "Name": "web", "Port": 1, "Checks": checks})).await;
    for (id, wanted) in [
        ("named", "http://127.0.0.2:1/api/health"),
        ("single", "http://127.0.0.2:1/api/ping"),
        ("tcp", url),
        ("consul", "http://127.0.0.2:1/actuator/health"),
    ] {
        let found = node.eureka(Method::GET, &format!("/instances/{id}")).await;
        assert_eq!(found.body["instance"]["healthCheckUrl"], wanted, "{id}");
    }
}
