//! HTTP service discovery for Prometheus.

use reqwest::Method;
use serde_json::{Value, json};

use crate::auth::start_with_auth;
use crate::node::{Answer, Node, answer};

async fn targets(node: &Node, query: &str) -> Answer {
    answer(node.request(Method::GET, &format!("/sd/prometheus{query}"))).await
}

fn addresses(answer: &Answer) -> Vec<&str> {
    let groups = answer.body.as_array().expect("a list of groups");
    groups.iter().map(|group| group["targets"][0].as_str().expect("an address")).collect()
}

#[tokio::test]
async fn instance_is_a_target_with_labels() {
    let node = Node::start().await;
    let empty = targets(&node, "").await;
    assert_eq!((empty.status, &empty.body, empty.header("content-type")), (200, &json!([]), "application/json"));

    node.register(json!({
        "id": "ocr-1", "name": "ocr", "type": "agent", "url": "https://10.0.0.7:9000/v1", "version": "1.4.2", "tags": ["gpu", "a"],
        "capabilities": ["read-text"], "locality": {"zone": "b"}, "visibility": "public",
        "metadata": {"env": "prod", "load": 0.5, "on": true, "list": [1], "none": null, "a.b": "first", "a-b": "second"},
    }))
    .await;
    let found = targets(&node, "").await;
    let labels = json!({
        "__meta_rollcall_id": "ocr-1", "__meta_rollcall_name": "ocr", "__meta_rollcall_type": "agent",
        "__meta_rollcall_status": "active", "__meta_rollcall_url": "https://10.0.0.7:9000/v1",
        "__meta_rollcall_tenant": "default", "__meta_rollcall_version": "1.4.2", "__meta_rollcall_zone": "b",
        "__meta_rollcall_tags": ",gpu,a,", "__meta_rollcall_capabilities": ",read-text,", "__scheme__": "https",
        "__meta_rollcall_metadata_env": "prod", "__meta_rollcall_metadata_load": "0.5", "__meta_rollcall_metadata_on": "true",
    });
    let mut group = found.body[0].clone();
    assert_eq!(group["targets"], json!(["10.0.0.7:9000"]));
    let either = group["labels"].as_object_mut().unwrap().remove("__meta_rollcall_metadata_a_b");
    assert!([Some(json!("first")), Some(json!("second"))].contains(&either), "one of the two: {either:?}");
    assert_eq!(group["labels"], labels);
    assert_eq!(found.header("rollcall-left-out"), "0");
}

#[tokio::test]
async fn thousands_of_keys_become_one_label_each() {
    let node = Node::start().await;
    let metadata: serde_json::Map<_, _> = (0..6_500).map(|key| (key.to_string(), json!(1))).collect();
    assert_eq!(node.register(json!({"name": "a", "url": "http://a:80", "metadata": metadata})).await.status, 201);
    let found = targets(&node, "").await;
    let labels = found.body[0]["labels"].as_object().expect("labels").keys();
    assert_eq!(labels.filter(|label| label.starts_with("__meta_rollcall_metadata_")).count(), 6_500);
}

#[tokio::test]
async fn target_address_is_that_of_the_metrics() {
    let node = Node::start().await;
    for (id, url, metadata) in [
        ("a", "http://h", json!({})),
        ("b", "wss://h/x", json!({})),
        ("c", "http://[::1]:81", json!({})),
        ("d", "http://h:1", json!({"metrics_port": 9090, "metrics_path": "/m"})),
        ("e", "soorma:x", json!({})),
        ("f", "grpc://h", json!({})),
        ("g", "grpc://h:50051", json!({})),
        ("h", "http://h:0", json!({})),
    ] {
        node.register(json!({"id": id, "name": "n", "url": url, "metadata": metadata})).await;
    }
    let found = targets(&node, "").await;
    assert_eq!(addresses(&found), ["h:80", "h:443", "[::1]:81", "h:9090", "h:50051"]);
    assert_eq!(found.header("rollcall-left-out"), "3");
    assert_eq!(found.body[3]["labels"]["__metrics_path__"], "/m");
    assert_eq!(found.body[0]["labels"].get("__scheme__"), None::<&Value>, "the job's own counts");
    assert_eq!(addresses(&targets(&node, "?name=n&selector=metrics_port%3D9090").await), ["h:9090"]);
}

#[tokio::test]
async fn prometheus_discovery_refuses_paging() {
    let node = Node::start().await;
    node.register(json!({"id": "a", "name": "n", "url": "http://h"})).await;
    for unknown in ["limit=1", "sort=rank", "cursor=x", "nme=n"] {
        let refused = targets(&node, &format!("?{unknown}")).await;
        assert_eq!((refused.status, refused.code()), (400, "invalid_request"), "{unknown}");
    }
    let found = targets(&node, "").await;
    let tag = found.header("etag").to_owned();
    assert_eq!((&*tag, found.header("vary")), ("\"0-1\"", "X-Tenant-ID"));
    let again = |tag: &str| node.request(Method::GET, "/sd/prometheus").header("if-none-match", tag);
    assert_eq!(answer(again(&tag)).await.status, 304);
    node.register(json!({"id": "b", "name": "n", "url": "http://h"})).await;
    assert_eq!(addresses(&answer(again(&tag)).await).len(), 2);
    // A client that cannot set headers names the tenant in the path.
    assert_eq!(answer(node.request(Method::GET, "/ns/other/sd/prometheus")).await.body, json!([]));
}

#[tokio::test]
async fn scraper_sends_its_token_in_one_of_three_forms() {
    let (node, admin) = start_with_auth().await;
    let scrape = || node.request(Method::GET, "/sd/prometheus");
    let bare = scrape().header("authorization", &admin);
    for request in [scrape().bearer_auth(&admin), scrape().basic_auth("any", Some(&admin)), bare] {
        let found = answer(request).await;
        assert_eq!((found.status, found.header("vary")), (200, "Authorization, X-Tenant-ID"), "{found:?}");
    }
    let refused = answer(scrape()).await;
    assert_eq!((refused.status, refused.code()), (401, "token_missing"), "{refused:?}");
}
