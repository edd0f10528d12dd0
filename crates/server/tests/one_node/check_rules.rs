//! Checks follow the rules for signatures and quotas, and the address of their instance.

use reqwest::Method;
use rollcall_server::Settings;
use rollcall_server::config::Signatures;
use rollcall_signature::{SigningKey, statement};
use serde_json::{Value, json};

use crate::node::Node;

const CHECK: &str = "/v1/agent/check/register";
const SERVICE: &str = "/v1/agent/service/register";

async fn put(node: &Node, path: &str, body: Value) -> u16 {
    node.request(Method::PUT, path).json(&body).send().await.expect("an answer").status().as_u16()
}

#[tokio::test]
async fn check_rules_follow_the_signature_mode_of_the_node() {
    for (signatures, expected) in
        [(Signatures::Off, [200, 200]), (Signatures::Accepted, [403, 200]), (Signatures::Required, [403, 403])]
    {
        let node = Node::start_with(Settings { signatures: Some(signatures), ..Node::founder() }).await;
        let mut body =
            json!({"id": "sg", "name": "web", "url": "http://127.0.0.1:9", "owner": "ann", "visibility": "public"});
        statement::sign_registration(body.as_object_mut().unwrap(), &SigningKey::generate()).unwrap();
        assert_eq!(put(&node, "/api/owner-keys/ann", json!({"public_key": body["public_key"]})).await, 200);
        assert_eq!(node.register(body).await.status, 201);
        let of_instance = put(&node, CHECK, json!({"Name": "z", "ServiceID": "sg", "TTL": "1m"})).await;
        let of_machine = put(&node, CHECK, json!({"Name": "m", "TTL": "1m"})).await;
        assert_eq!([of_instance, of_machine], expected, "{signatures:?}");
    }
}

#[tokio::test]
async fn check_rules_reserve_the_id_of_sources() {
    let node = Node::start().await;
    let check = json!({"CheckID": "rollcall:source", "TTL": "1m"});
    assert_eq!(put(&node, SERVICE, json!({"Name": "web", "Port": 9, "Check": check})).await, 403);
    assert_eq!(put(&node, CHECK, json!({"Name": "rollcall:source", "TTL": "1m"})).await, 403);
}

#[tokio::test]
async fn check_rules_bound_what_a_machine_costs() {
    let node = Node::start().await;
    assert_eq!(put(&node, SERVICE, json!({"Name": "web", "Port": 9})).await, 200);
    let check = json!({"Name": "disk", "TTL": "1m", "Status": "warning"});
    assert_eq!(put(&node, CHECK, check.clone()).await, 200);
    let before = node.get("/api/services/web").await.revision();
    for note in ["first", "second"] {
        assert_eq!(put(&node, &format!("/v1/agent/check/warn/disk?note={note}"), json!({})).await, 200);
        assert_eq!(node.get("/v1/agent/checks").await.body["disk"]["Output"], note);
        assert_eq!(node.get("/v1/health/state/warning").await.body[0]["Output"], note);
    }
    assert_eq!(node.get("/api/services/web").await.revision(), before);

    assert_eq!(put(&node, "/api/quota", json!({"bytes": 4_000})).await, 200);
    assert_eq!(put(&node, CHECK, check).await, 200);
    assert_eq!(put(&node, CHECK, json!({"Name": "more", "TTL": "1m"})).await, 429);
}

#[tokio::test]
async fn check_rules_leave_the_state_of_a_former_port_behind() {
    let node =
        Node::start_with(Settings { check_allow: Some(vec!["127.0.0.1/32".parse().unwrap()]), ..Node::founder() })
            .await;
    // They accept connections and never answer, so no result arrives.
    let listeners = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let [old, new] = listeners.each_ref().map(|listener| listener.local_addr().unwrap().port());
    let check = |id: &str, port: u16, status: &str| json!({"CheckID": id, "HTTP": format!("http://localhost:{port}/"), "Interval": "1m", "Status": status});
    for (port, checks) in [
        (old, vec![check("again", old, "passing"), check("left", old, "passing")]),
        (new, vec![check("again", new, "critical")]),
    ] {
        assert_eq!(put(&node, SERVICE, json!({"Name": "web", "Port": port, "Checks": checks})).await, 200);
    }
    let checks = node.get("/v1/agent/checks").await.body;
    assert_eq!((&checks["again"]["Status"], &checks["left"]), (&json!("critical"), &Value::Null));
}
