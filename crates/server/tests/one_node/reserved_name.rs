//! A member with the name that serde_json reserves harms neither the node nor a list.

use reqwest::Method;
use rollcall_api::json::RESERVED_NAME;
use serde_json::json;

use crate::node::Node;

#[tokio::test]
async fn reserved_name_breaks_no_list() {
    let node = Node::start().await;
    let odd = json!({RESERVED_NAME: "x"});
    node.register(json!({
        "id": "odd", "name": "odd", "type": "agent", "url": "http://127.0.0.1:1",
        "metadata": {"a": odd, "text": odd.to_string()},
        "capabilities": [{"capability_name": "c", "description": "still described", "input_schema": odd}],
    }))
    .await;
    let card = json!({"name": "plain", "url": "http://127.0.0.1:2", "capabilities": {"x": odd}, "skills": []});
    let registered = node.post("/a2a/agents", &card).await;
    assert_eq!(registered.status, 201, "{registered:?}");

    // This parses the answer with serde_json's `Value`, as released SDKs do.
    let listed = node.get("/api/services").await.body;
    assert_eq!(listed["total_count"], 2, "{listed}");
    let metadata = json!({"a": {"_serde_json::private::RawValue": "x"}, "text": odd.to_string()});
    assert_eq!(listed["services"][0]["metadata"], metadata);

    for (path, expected) in [
        ("/agents", "still described"),
        ("/v1/agents", "still described"),
        ("/ard/agents", "plain"),
        ("/v1/health/service/odd", "odd"),
        ("/eureka/apps", "odd"),
        ("/sd/prometheus", "odd"),
    ] {
        let response = node.request(Method::GET, path).send().await.expect("the node answers");
        let (status, text) = (response.status(), response.text().await.expect("a text"));
        assert!(status.is_success() && text.contains(expected), "{path}: {text}");
    }
}

#[tokio::test]
async fn protolink_card_keeps_the_reserved_name() {
    let node = Node::start().await;
    let odd = json!({RESERVED_NAME: "x"});
    let skill = json!({"id": "s", "input_schema": odd, "examples": [odd]});
    let card = json!({"name": "odd", "description": "d", "url": "http://127.0.0.1:1", "skills": [skill]});
    let registered = node.post("/agents", &card).await;
    assert_eq!(registered.status, 200, "{registered:?}");

    let response = node.request(Method::GET, "/agents").send().await.expect("the node answers");
    let text = response.text().await.expect("a text");
    assert!(text.contains(&format!(r#""input_schema":{odd}"#)), "{text}");
    assert!(text.contains(&format!(r#""examples":[{odd}]"#)), "{text}");
}
