//! The body `null`, which generated clients send for a body that their caller leaves out.

use reqwest::Method;
use serde_json::{Value, json};

use crate::node::{Node, answer};

#[tokio::test]
async fn null_counts_as_no_body_wherever_the_body_is_optional() {
    // It has the form of a token's id too.
    const ID: &str = "00000000000000ff";
    let node = Node::start().await;
    let document: Value = serde_json::from_str(include_str!("../../../../docs/openapi.json")).unwrap();
    let mut count = 0;
    for (path, operations) in document["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap() {
            if operation["requestBody"].is_null() || operation["requestBody"]["required"] == true {
                continue;
            }
            let method: Method = method.to_uppercase().parse().unwrap();
            let path = path.replace("{tenant}", "default").replace("{id}", ID);
            let send = async |body: &'static str| {
                node.register(json!({"id": ID, "name": "n", "url": "http://a", "ttl_ms": 600_000})).await;
                let request = node.request(method.clone(), &path).header("content-type", "application/json");
                let answered = answer(request.body(body)).await;
                (answered.status, answered.body["code"].clone())
            };
            let without = send("").await;
            assert!(without.0 < 300 || !path.contains("/services/"), "{method} {path}: {without:?}");
            for null in ["null", "null\n", " \tnull\r\n"] {
                assert_eq!(send(null).await, without, "{method} {path} with {null:?}");
            }
            for other in ["\"null\"", "[]", "null null"] {
                assert_eq!(send(other).await.0, 400, "{method} {path} with {other}");
            }
            count += 1;
        }
    }
    assert!(count >= 11, "only {count} operations have an optional body");
}

#[tokio::test]
async fn null_is_refused_where_a_body_is_required() {
    let node = Node::start().await;
    for path in ["/api/services/register", "/api/heartbeats", "/api/deregistrations"] {
        let refused = node.post(path, &Value::Null).await;
        assert_eq!((refused.status, refused.code(), refused.faults()), (400, "invalid_request", vec![""]), "{path}");
    }
}
