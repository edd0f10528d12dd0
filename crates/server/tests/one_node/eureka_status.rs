//! The status of Eureka's instances after overrides and late registrations.

use futures_util::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};

use crate::eureka::instance;
use crate::node::{Node, answer};

const PATH: &str = "/apps/PAY/pay-1";

async fn register(node: &Node, members: Value) {
    node.eureka_register(&instance("PAY", "pay-1", members)).await;
}

async fn send(node: &Node, method: Method, rest: &str) {
    let done = node.eureka(method, &format!("{PATH}{rest}")).await;
    assert_eq!(done.status, 200, "{rest}: {done:?}");
}

/// `status`, `overriddenstatus` and the native status.
async fn shown(node: &Node) -> String {
    let listed = node.eureka(Method::GET, "/apps/PAY").await.body;
    let (listed, native) = (&listed["application"]["instance"][0], node.get("/api/services/pay-1").await.body);
    let words = [&listed["status"], &listed["overriddenstatus"], &native["status"]];
    words.map(|word| word.as_str().expect("a word")).join(" ")
}

#[tokio::test]
async fn eureka_override_follows_the_rules_of_the_original() {
    let node = Node::start().await;
    assert_eq!(node.eureka(Method::PUT, &format!("{PATH}/status?value=DOWN")).await.status, 404);
    assert_eq!(node.eureka(Method::DELETE, &format!("{PATH}/status")).await.status, 404);
    let steps = [
        ("register", "STARTING", "STARTING UNKNOWN maintenance"),
        ("end", "UP", "STARTING UNKNOWN maintenance"),
        ("override", "OUT_OF_SERVICE", "OUT_OF_SERVICE OUT_OF_SERVICE maintenance"),
        ("override", "UP", "UP UP active"),
        ("register", "DOWN", "DOWN UP error"),
        ("register", "OUT_OF_SERVICE", "UP UP active"),
        ("end", "", "OUT_OF_SERVICE UNKNOWN maintenance"),
        ("override", "UP", "UP UP active"),
        ("register", "OUT_OF_SERVICE", "UP UP active"),
        ("override", "DOWN", "DOWN DOWN maintenance"),
        ("end", "UP", "UP UNKNOWN active"),
        ("override", "OUT_OF_SERVICE", "OUT_OF_SERVICE OUT_OF_SERVICE maintenance"),
        ("register", "DOWN", "DOWN OUT_OF_SERVICE maintenance"),
        ("register", "UP", "OUT_OF_SERVICE OUT_OF_SERVICE maintenance"),
        ("end", "", "UP UNKNOWN active"),
        ("bring", "OUT_OF_SERVICE", "OUT_OF_SERVICE OUT_OF_SERVICE maintenance"),
        ("bring", "UP", "OUT_OF_SERVICE OUT_OF_SERVICE maintenance"),
    ];
    for (n, (step, word, wanted)) in steps.into_iter().enumerate() {
        match step {
            "register" => register(&node, json!({"status": word, "overriddenStatus": "UNKNOWN"})).await,
            "bring" => register(&node, json!({"overriddenstatus": word})).await,
            "override" => send(&node, Method::PUT, &format!("/status?value={word}")).await,
            _ => send(&node, Method::DELETE, &format!("/status?value={word}")).await,
        }
        send(&node, Method::PUT, "?status=STARTING").await;
        assert_eq!(shown(&node).await, wanted, "step {n}: {step} {word}");
    }
    for faulty in ["", "?value=", "?value=READY"] {
        assert_eq!(node.eureka(Method::PUT, &format!("{PATH}/status{faulty}")).await.status, 400, "{faulty}");
    }
}

#[tokio::test]
async fn eureka_override_ends_with_the_instance() {
    let node = Node::start().await;
    register(&node, json!({})).await;
    for expires in [false, true] {
        send(&node, Method::PUT, "/status?value=DOWN").await;
        if expires {
            register(&node, json!({"leaseInfo": {"durationInSecs": 1}})).await;
        } else {
            send(&node, Method::DELETE, "").await;
        }
        node.until("the instance is gone", async || node.get("/api/services/pay-1").await.status == 404).await;
        assert_eq!(node.get("/api/orders").await.body["orders"], json!([]));
        register(&node, json!({})).await;
        assert_eq!(shown(&node).await, "UP UNKNOWN active");
    }
}

#[tokio::test]
async fn p16_eureka_client_ends_no_order_of_an_operator() {
    let node = Node::start().await;
    register(&node, json!({})).await;
    let ordered = answer(node.request(Method::PUT, "/api/services/pay-1/maintenance").json(&json!({}))).await;
    assert_eq!(ordered.status, 200, "{ordered:?}");
    for (method, rest) in [(Method::PUT, "?value=OUT_OF_SERVICE"), (Method::PUT, "?value=UP"), (Method::DELETE, "")] {
        send(&node, method, &format!("/status{rest}")).await;
        assert_eq!(shown(&node).await, "OUT_OF_SERVICE OUT_OF_SERVICE maintenance", "{rest}");
    }
}

#[tokio::test]
async fn p16_eureka_override_hides_no_failure_of_another_protocol() {
    let node = Node::start().await;
    node.register(json!({"id": "pay-1", "name": "pay", "url": "http://10.0.0.9", "ttl_ms": 600_000})).await;
    node.post("/api/services/pay-1/heartbeat", &json!({"status": "error"})).await;
    send(&node, Method::PUT, "/status?value=UP").await;
    assert_eq!(shown(&node).await, "DOWN UP error");
}

#[tokio::test]
async fn late_eureka_registration_leaves_the_newer_data() {
    let node = Node::start().await;
    for (status, time, wanted) in [
        ("DOWN", json!(2_000), "DOWN UNKNOWN error"),
        ("UP", json!("1000"), "DOWN UNKNOWN error"),
        ("UP", json!(2_000), "UP UNKNOWN active"),
        ("DOWN", Value::Null, "DOWN UNKNOWN error"),
    ] {
        register(&node, json!({"status": status, "lastDirtyTimestamp": time})).await;
        assert_eq!(shown(&node).await, wanted, "{status} at {time}");
    }
    join_all((0..16).map(|n| register(&node, json!({"lastDirtyTimestamp": n * 3 % 16})))).await;
    assert_eq!(node.eureka(Method::GET, PATH).await.body["instance"]["lastDirtyTimestamp"], "15");
}
