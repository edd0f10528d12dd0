//! Clients that accept it get long texts compressed.

use std::io::Read;

use flate2::read::GzDecoder;
use reqwest::Method;
use reqwest::header::{ACCEPT_ENCODING, CONTENT_ENCODING, HeaderValue, VARY};
use serde_json::{Value, json};

use crate::node::Node;

#[tokio::test]
async fn long_texts_are_compressed_for_clients_that_accept_gzip() {
    let node = Node::start().await;
    for number in 0..20 {
        let url = format!("http://10.0.0.{number}:8080");
        let instance = json!({"id": format!("web-{number}"), "name": "web", "url": url, "ttl_ms": 600_000});
        assert_eq!(node.register(instance).await.status, 201);
    }
    let get = async |path: &str, accepted: &str| {
        let response = node.request(Method::GET, path).header(ACCEPT_ENCODING, accepted).send().await;
        let response = response.expect("the node answers");
        let encoding = response.headers().get(CONTENT_ENCODING).cloned();
        (encoding, response.bytes().await.expect("the answer is complete"))
    };
    for path in [
        "/eureka/apps",
        "/eureka/apps/WEB",
        "/eureka/apps/delta",
        "/eureka/vips/web",
        "/v1/health/service/web",
        "/v1/health/service/web?filter=Service.Port%20%3D%3D%208080",
        "/v1/catalog/nodes",
        "/v1/catalog/service/web",
        "/v1/agent/services",
        "/pages/common.js",
    ] {
        let (encoding, plain) = get(path, "deflate, gzip;q=0").await;
        assert_eq!(encoding, None, "{path}");
        let (encoding, compressed) = get(path, "gzip, deflate").await;
        assert_eq!(encoding, Some(HeaderValue::from_static("gzip")), "{path}");
        let mut text = Vec::new();
        GzDecoder::new(&compressed[..]).read_to_end(&mut text).expect("a whole gzip file");
        assert!(text == plain && compressed.len() * 2 < plain.len(), "{path}: {} bytes", compressed.len());
    }
    let (encoding, short) = get("/v1/catalog/services", "gzip").await;
    assert_eq!((encoding, &short[..]), (None, &br#"{"web":[]}"#[..]), "it fits into a packet");
}

/// Returns whether a page was compressed, and its content.
pub(crate) async fn look_up(node: &Node, query: &str, accepted: &str) -> (bool, Value) {
    let request = node.request(Method::GET, &format!("/api/services?{query}")).header(ACCEPT_ENCODING, accepted);
    let response = request.send().await.expect("the node answers");
    assert_eq!(response.headers()[VARY], "Accept-Encoding");
    let is_zstd = response.headers().get(CONTENT_ENCODING).is_some_and(|coding| coding == "zstd");
    let body = response.bytes().await.expect("the answer is complete");
    let text = if is_zstd { zstd::decode_all(&body[..]).expect("a whole frame") } else { body.to_vec() };
    assert!(!is_zstd || body.len() * 4 < text.len(), "{} bytes became {}", text.len(), body.len());
    (is_zstd, serde_json::from_slice(&text).expect("JSON"))
}

/// Registers enough instances for a long page, and returns their ids.
async fn fill(node: &Node) -> Vec<String> {
    let ids: Vec<_> = (10..60).map(|number| format!("web-{number}")).collect();
    for id in &ids {
        let instance = json!({"id": id, "name": "web", "url": "http://a", "ttl_ms": 600_000});
        assert_eq!(node.register(instance).await.status, 201);
    }
    ids
}

#[tokio::test]
async fn long_pages_are_compressed_for_clients_that_accept_zstd() {
    let node = Node::start().await;
    let ids = fill(&node).await;
    for (limit, accepted, expected) in [
        (50, "zstd", true),
        (50, "gzip, br, ZSTD;q=0.5", true),
        (50, "gzip, deflate", false),
        (50, "zstd;q=0", false),
        (50, "*", false),
        (10, "zstd", false),
    ] {
        let (is_compressed, page) = look_up(&node, &format!("limit={limit}"), accepted).await;
        assert_eq!(is_compressed, expected, "{limit} instances for {accepted}");
        let found = page["services"].as_array().expect("a list").iter().map(|service| &service["id"]);
        assert!(found.eq(&ids[..limit]), "{page}");
    }
}

#[tokio::test]
async fn operator_turns_compression_of_pages_off() {
    let mut settings = Node::founder();
    settings.protocols.native.compress_lookups = Some(false);
    let node = Node::start_with(settings).await;
    let ids = fill(&node).await;
    let (is_compressed, page) = look_up(&node, "limit=50", "zstd").await;
    assert_eq!((is_compressed, page["services"].as_array().map(Vec::len)), (false, Some(ids.len())));
}
