//! Alert targets.

use std::net::TcpListener;
use std::time::Duration;

use rollcall_server::Settings;
use serde_json::json;

use crate::agent::{Agent, Behavior};
use crate::alertmanager::Alertmanager;
use crate::node::Node;

#[tokio::test]
async fn alert_target_is_listed_without_its_secret() {
    let node = Node::start().await;
    assert_eq!(node.get("/api/alerts").await.body["targets"], json!([]));
    let set = node.put("/api/alerts/pager", json!({"url": "https://hooks.example.org/x"})).await;
    assert_eq!(set.status, 200, "{set:?}");
    let secret = set.body["secret"].as_str().expect("the node generated one").to_owned();
    assert_eq!(secret.len(), 64);
    let shown = node.get("/api/alerts").await.body;
    let expected = json!({"name": "pager", "url": "https://hooks.example.org/x", "format": "json",
        "interval_ms": 60_000, "told_revision": 0, "waiting": 0});
    assert_eq!(shown["targets"], json!([expected]));
    assert!(!shown.to_string().contains(&secret));
    // Without a new secret, the old one stays. The response shows only generated secrets.
    let again = node.put("/api/alerts/pager", json!({"url": "https://hooks.example.org/y"})).await;
    assert!(again.body.get("secret").is_none());
    let chat = json!({"url": "https://a.example.org", "secret": "0123456789abcdef", "format": "alertmanager"});
    assert!(node.put("/api/alerts/chat", chat).await.body.get("secret").is_none());
    assert_eq!(node.delete("/api/alerts/chat").await.body, json!({"name": "chat", "removed": true}));
    assert_eq!(node.delete("/api/alerts/chat").await.body["removed"], false);
    for n in 0..7 {
        node.put(&format!("/api/alerts/t{n}"), json!({"url": "https://a.example.org"})).await;
    }
    let full = node.put("/api/alerts/more", json!({"url": "https://a.example.org"})).await;
    assert_eq!((full.status, full.code()), (409, "too_many_rulings"));
}

#[tokio::test]
async fn alert_target_fault_is_named() {
    let node = Node::start().await;
    // This port accepts connections, but the node must not send alerts to a private address.
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = listener.local_addr().expect("an address").port();
    let private = ["127.0.0.1", "[::ffff:127.0.0.1]"].map(|host| format!("http://{host}:{port}/"));
    for url in ["", "pager", "ftp://a.example.org"].into_iter().chain(private.iter().map(String::as_str)) {
        let refused = node.put("/api/alerts/pager", json!({ "url": url })).await;
        assert_eq!((refused.status, refused.faults()), (400, vec!["url"]), "{url}");
    }
    let long = format!("https://a.example.org/{}", "x".repeat(1_024));
    assert_eq!(node.put("/api/alerts/pager", json!({ "url": long })).await.faults(), ["url"]);
    let faulty = json!({"url": "https://a.example.org", "secret": "short", "format": "xml", "x": 1});
    assert_eq!(node.put("/api/alerts/pager", faulty).await.faults(), ["format", "secret", "x"]);
    let named = node.put("/api/alerts/a%20b", json!({"url": "https://a.example.org"})).await;
    assert_eq!(named.faults(), ["name"]);
    assert_eq!(node.get("/api/alerts/pager").await.status, 405);
    let unknown = node.post("/api/alerts/pager/test", &json!(null)).await;
    assert_eq!((unknown.status, unknown.code()), (404, "not_found"));
}

#[tokio::test]
async fn expired_instance_is_a_problem_until_it_is_back() {
    let node = Node::start().await;
    let register = async |ttl_ms: u32| {
        let body = json!({"id": "a", "name": "web", "url": "http://a", "ttl_ms": ttl_ms});
        assert_eq!(node.register(body).await.status, 201);
    };
    let problems = async || node.get("/api/alerts").await.body["problems"].clone();
    register(1_000).await;
    node.until("the instance has expired", async || problems().await[0]["kind"] == "expired").await;
    assert_eq!(problems().await[0]["service_id"], "a");
    register(600_000).await;
    assert_eq!(problems().await, json!([]));
}

/// The tests of the tracker show what happens later.
#[tokio::test]
async fn start_and_stop_by_eureka_and_consul_are_no_problem_but_a_failure_is() {
    let allowed = Some(vec!["127.0.0.0/8".parse().expect("a network")]);
    let node = Node::start_with(Settings { alert_allow: allowed, ..Node::founder() }).await;
    let manager = Alertmanager::start(Duration::ZERO).await;
    let target = json!({"url": manager.url(), "format": "alertmanager", "interval_ms": 0});
    assert_eq!(node.put("/api/alerts/am", target).await.status, 200);
    for (changed_at, status) in (1..).zip(["UP", "DOWN", "UP", "DOWN"]) {
        let instance = json!({
            "app": "PAY", "hostName": "h", "ipAddr": "10.0.0.1", "status": status, "lastDirtyTimestamp": changed_at,
            "dataCenterInfo": {"name": "MyOwn"},
        });
        assert_eq!(node.post("/eureka/apps/PAY", &json!({ "instance": instance })).await.status, 204);
    }
    for (name, reports) in [("starting", &["fail"][..]), ("failing", &["pass", "fail"])] {
        let service = json!({"Name": name, "Port": 80, "Check": {"TTL": "10m"}});
        assert_eq!(node.put("/v1/agent/service/register", service).await.status, 200);
        for report in reports {
            assert_eq!(node.put(&format!("/v1/agent/check/{report}/service:{name}"), json!(null)).await.status, 200);
        }
    }
    // Alerts come in the order of their changes, so none about the others can follow.
    node.until("the failure raises an alert", async || manager.active().iter().any(|it| it.contains("failing")))
        .await;
    assert_eq!(manager.active(), ["RollcallError failing failing"]);
    assert_eq!(node.get("/api/alerts").await.body["problems_total"], 1);
}

#[tokio::test]
async fn alertmanager_alert_lasts_as_long_as_the_problem() {
    let dir = tempfile::tempdir().expect("a directory");
    let settings =
        || Settings { alert_allow: Some(vec!["127.0.0.0/8".parse().expect("a network")]), ..Node::founder() };
    let node = Node::serve(dir.path(), settings()).await;
    // Its clock is behind, so the end of an alert is still in the future when it arrives.
    let manager = Alertmanager::start(Duration::from_secs(1)).await;
    let until_active = async |node: &Node, active: &[&str]| {
        node.until(&format!("{active:?} is active"), async || manager.active() == active).await;
    };
    let body = json!({"id": "a", "name": "web", "url": "http://a", "ttl_ms": 600_000});
    assert_eq!(node.register(body).await.status, 201);
    node.post("/api/services/a/heartbeat", &json!({"status": "degraded"})).await;
    // The new target learns of older problems too.
    let target = json!({"url": manager.url(), "format": "alertmanager", "interval_ms": 0});
    assert_eq!(node.put("/api/alerts/am", target).await.status, 200);
    until_active(&node, &["RollcallDegraded a web"]).await;
    let broken = Agent::start(Behavior::Code(500)).await;
    let target = json!({"url": broken.url(), "interval_ms": 0});
    assert_eq!(node.put("/api/alerts/broken", target).await.status, 200);
    node.post("/api/services/a/heartbeat", &json!({"status": "error"})).await;
    until_active(&node, &["RollcallError a web"]).await;

    // Operators see which target works, and the problem itself. The service has an alert of its own.
    node.until("both targets have got requests", async || {
        let targets = node.get("/api/alerts").await.body["targets"].clone();
        let (works, fails) = (&targets[0], &targets[1]);
        works["last_success_at"].is_string()
            && works["waiting"] == 0
            && (&fails["waiting"], fails.get("last_success_at")) == (&json!(2), None)
            && fails["last_error"]["detail"] == "answered 500"
    })
    .await;
    let since = node.get("/api/services/a").await.body["status_since"].clone();
    let problem = json!({"kind": "error", "service_id": "a", "service_name": "web", "since": since});
    let shown = node.get("/api/alerts").await.body;
    assert_eq!((&shown["problems"], &shown["problems_total"]), (&json!([problem]), &json!(1)));

    // A restarted Alertmanager gets all alerts again, here from the next leader.
    manager.forget();
    node.stop().await.expect("the node stops cleanly");
    let node = Node::serve(dir.path(), settings()).await;
    until_active(&node, &["RollcallError a web"]).await;
    node.post("/api/services/a/heartbeat", &json!({"status": "active"})).await;
    until_active(&node, &[]).await;
}
