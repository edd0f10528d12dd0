//! Bad input gets a 4xx that names the fault, and changes nothing.

use reqwest::Method;
use rollcall_server::Settings;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::hosts::allowing_origins;
use crate::node::{Answer, Node, TIMEOUT, answer};

fn assert_problem(refused: &Answer, status: u16, code: &str, what: &str) {
    assert_eq!((refused.status, refused.code()), (status, code), "{what}: {refused:?}");
    assert_eq!(refused.header("content-type"), "application/problem+json", "{what}");
    assert_eq!(refused.body["status"], status, "{what}");
    assert_eq!(refused.body["request_id"], refused.header("x-request-id"), "{what}");
    assert!(refused.body["title"].is_string() && refused.body["detail"].is_string(), "{what}");
}

#[tokio::test]
async fn faulty_body_changes_nothing() {
    let node = Node::start().await;
    let before = node.get("/api/services").await.revision();
    let cases: [(&str, Value, &[&str]); 8] = [
        ("/api/services/register", json!({"name": "n", "url": "http://a", "extra": 1}), &["extra"]),
        ("/api/services/register", json!({"name": 5, "url": []}), &["name", "url"]),
        ("/api/services/register", json!({"id": "a\u{1}", "name": "n", "url": "http://a"}), &["id"]),
        ("/api/services/register", json!({"name": "n", "url": "http://a", "ttl_ms": 0}), &["ttl_ms"]),
        ("/api/services/register", json!([]), &[""]),
        ("/api/heartbeats", json!({"leases": vec![1; 10_001]}), &["leases"]),
        ("/api/heartbeats", json!({"leases": [-1], "x": 0}), &["leases[0]", "x"]),
        ("/api/services/x/heartbeat", json!({"status": "fine", "lease_id": "1"}), &["lease_id", "status"]),
    ];
    for (path, body, faults) in cases {
        let refused = node.post(path, &body).await;
        assert_problem(&refused, 400, "invalid_request", path);
        assert_eq!(refused.faults(), faults, "{path}");
    }
    assert_eq!(node.get("/api/services").await.revision(), before);
}

#[tokio::test]
async fn malformed_json_is_refused() {
    let node = Node::start().await;
    let post = |path: &str, content_type: &'static str, body: Vec<u8>| {
        answer(node.request(Method::POST, path).header("content-type", content_type).body(body))
    };
    let register = "/api/services/register";
    for broken in ["{", "{\"name\": }", "{} {}", "nonsense", "{\"name\": \"a\", \"name\": \"b\"}", "{}\u{feff}"] {
        let refused = post(register, "application/json", broken.into()).await;
        assert_problem(&refused, 400, "malformed_json", broken);
        assert!(refused.body["detail"].as_str().unwrap().contains("line 1 column"), "{broken}");
        assert_eq!(refused.faults(), [""], "{broken}");
    }
    let refused = post(register, "application/json", "// web\n{}".into()).await;
    assert!(refused.body["detail"].as_str().unwrap().ends_with("the body is not JSON"), "{refused:?}");
    // Files from Windows PowerShell and from old editors.
    let utf_16 = "\u{feff}{}".encode_utf16().flat_map(u16::to_le_bytes).collect();
    for other_encoding in [utf_16, b"{\"name\": \"\xfcbersetzer\"}".to_vec()] {
        let refused = post(register, "application/json", other_encoding).await;
        assert_problem(&refused, 400, "malformed_json", "another encoding");
        assert!(refused.body["detail"].as_str().unwrap().ends_with("the body is not UTF-8"), "{refused:?}");
    }
    assert_problem(
        &post(register, "application/json", "[".repeat(60_000).into()).await,
        400,
        "malformed_json",
        "deep",
    );
    let deep = format!(r#"{{"name":"n","url":"http://a","metadata":{{"x":{}{}}}}}"#, "[".repeat(99), "]".repeat(99));
    assert_problem(&post(register, "application/json", deep.into()).await, 400, "malformed_json", "101 levels");
    assert_problem(&post(register, "text/plain", "{}".into()).await, 415, "unsupported_media_type", "text");
    assert_problem(&post(register, "application/json", Vec::new()).await, 400, "invalid_request", "empty");

    let large = serde_json::to_vec(&json!({"name": "n", "url": "http://a", "metadata": {"x": "x".repeat(70 << 10)}}));
    let large = large.expect("JSON renders");
    assert_problem(&post(register, "application/json", large.clone()).await, 413, "body_too_large", "70 KiB");
    let heartbeat = post("/api/services/a/heartbeat", "application/json", large).await;
    assert_problem(&heartbeat, 413, "body_too_large", "70 KiB heartbeat");
    let batch = post("/api/heartbeats", "application/json", vec![b' '; (4 << 20) + 1]).await;
    assert_problem(&batch, 413, "body_too_large", "4 MiB and one");
}

#[tokio::test]
async fn faulty_parameter_or_header_is_named() {
    let node = Node::start().await;
    for (path, faults) in [
        ("/api/services?limit=-1", vec!["limit"]),
        ("/api/services?limit=1001&frobnicate=1", vec!["limit", "frobnicate"]),
        ("/api/services?sort=id&sort=id", vec!["sort"]),
        ("/api/services?type=robot&status=fine", vec!["type", "status"]),
        ("/api/services?selector=a%20b", vec!["selector"]),
        ("/api/services/a?limit=1", vec!["limit"]),
        ("/api/services/a%00", vec!["id"]),
        ("/api/services/%ff", vec!["id"]),
        ("/api/cluster/digest?index=x", vec!["index"]),
        ("/api/cluster/status?x=1", vec!["x"]),
    ] {
        let refused = node.get(path).await;
        assert_problem(&refused, 400, "invalid_request", path);
        assert_eq!(refused.faults(), faults, "{path}");
    }
    for (header, value) in [("X-Request-Timeout-Ms", "0"), ("X-Request-Timeout-Ms", "60001"), ("X-Tenant-ID", "a b")]
    {
        let refused = answer(node.request(Method::GET, "/api/services").header(header, value)).await;
        assert_problem(&refused, 400, "invalid_request", header);
        assert_eq!(refused.faults(), [header]);
    }
}

#[tokio::test]
async fn missing_or_long_path_parameter_is_named() {
    let node = Node::start().await;
    let long = node.get(&format!("/api/services/{}", "x".repeat(257))).await;
    assert_problem(&long, 400, "invalid_request", "a long id");
    assert_eq!(long.faults(), ["id"]);
    for path in ["/pages", "/pages/"] {
        let missing = node.get(path).await;
        assert_problem(&missing, 400, "parameter_missing", path);
        assert_eq!(missing.faults(), ["file"], "{path}");
    }
    // Soorma's clients expect the answer of the original server.
    let missing = node.get("/v1/schemas/s/versions/").await;
    assert_eq!((missing.status, missing.body), (404, json!({ "detail": "Not Found" })));
}

#[tokio::test]
async fn unknown_route_or_method_returns_a_problem() {
    let node = Node::start().await;
    for path in ["/nonsense", "/api", "/api/services/a/b", "/peer/vote"] {
        assert_problem(&node.get(path).await, 404, "no_such_route", path);
    }
    for (method, path, allow) in [
        (Method::PUT, "/api/services", "GET,HEAD"),
        (Method::GET, "/api/services/register", "POST"),
        (Method::GET, "/api/heartbeats/", "POST"),
        (Method::PATCH, "/api/services/a", "GET,HEAD,DELETE"),
    ] {
        let refused = answer(node.request(method, path)).await;
        assert_problem(&refused, 405, "method_not_allowed", path);
        assert_eq!(refused.header("allow"), allow, "{path}");
    }
}

/// A registration in each protocol.
fn registrations() -> [(&'static str, Value); 3] {
    let agent = json!({"agent": {"agentId": "s", "name": "s", "description": "d", "capabilities": []}});
    [
        ("/api/services/register", json!({"id": "a", "name": "n", "url": "http://a"})),
        ("/agents", json!({"name": "p", "description": "d", "url": "http://p"})),
        ("/v1/agents", agent),
    ]
}

#[tokio::test]
async fn byte_order_mark_before_json_is_ignored() {
    let node = Node::start().await;
    for (path, body) in registrations() {
        let taken = answer(node.request(Method::POST, path).body(format!("\u{feff}{body}"))).await;
        assert!([200, 201].contains(&taken.status), "{path}: {taken:?}");
    }
    assert_eq!(node.get("/api/services").await.body["total_count"], 3);
}

#[tokio::test]
async fn p10_a_page_of_another_site_changes_nothing() {
    let node = Node::start_with(allowing_origins("http://localhost:3000")).await;
    // A page can send this without a preflight request: no content type, or one that is not JSON.
    let from = async |origin: &str, path: &str, body: &Value| {
        answer(node.request(Method::POST, path).header("origin", origin).body(body.to_string())).await
    };
    let writes = registrations();
    for (path, body) in &writes {
        for origin in ["http://elsewhere.test", "http://127.0.0.1", "null", ""] {
            assert_eq!(from(origin, path, body).await.status, 403, "{path} for {origin:?}");
        }
    }
    let (path, body) = &writes[0];
    assert_problem(&from("http://elsewhere.test", path, body).await, 403, "foreign_origin", path);
    assert_eq!(node.get("/api/services").await.body["total_count"], 0);
    // The node's own origin, and one of `allowed_origins`.
    for (path, body) in &writes {
        for origin in [&*node.base, "http://localhost:3000"] {
            let taken = from(origin, path, body).await;
            assert!([200, 201].contains(&taken.status), "{path} for {origin}: {taken:?}");
        }
    }
}

/// The client sends the whole body before it reads the response.
#[tokio::test]
async fn client_can_read_the_error_for_a_large_body() {
    let node = Node::start().await;
    let address = node.base.trim_start_matches("http://");
    let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
    let bytes = 8 << 20;
    let head = format!("POST /api/services/register HTTP/1.1\r\nhost: x\r\ncontent-length: {bytes}\r\n\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    stream.write_all(&vec![b' '; bytes]).await.unwrap();
    let mut answer = vec![0; 1024];
    let read = tokio::time::timeout(TIMEOUT, stream.read(&mut answer)).await.unwrap().unwrap();
    let answer = String::from_utf8_lossy(&answer[..read]);
    assert!(answer.starts_with("HTTP/1.1 413 "), "{answer}");
}

#[tokio::test]
async fn invalid_http_does_not_stop_the_node() {
    let node = Node::start().await;
    let address = node.base.trim_start_matches("http://");
    let long = format!("GET /{} HTTP/1.1\r\n\r\n", "x".repeat(100_000));
    for bytes in [&b"\x16\x03\x01\x00\xff"[..], b"NONSENSE\r\n\r\n", b"GET / HTTP/9.9\r\n\r\n", long.as_bytes()] {
        let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
        // The node may close the connection before the client has sent everything.
        let _ = stream.write_all(bytes).await;
        let _ = stream.shutdown().await;
        let mut answer = Vec::new();
        let _ = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut answer)).await.expect("the node hangs up");
    }
    assert_eq!(node.get("/readyz").await.status, 200);
}

#[tokio::test]
async fn registration_limits_are_configurable() {
    let chosen = Settings {
        registration_bytes_max: Some(8_192),
        batch_bytes_max: Some(1_024),
        name_bytes_max: Some(40),
        tags_max: Some(1),
        capabilities_max: Some(300),
        ..Node::founder()
    };
    let node = Node::start_with(chosen).await;
    let names = |count: usize| (0..count).map(|n| format!("n{n}")).collect::<Vec<_>>();
    let with = |key: &str, value: Value| {
        let mut body = json!({"id": "a", "name": "n", "url": "http://a"});
        body[key] = value;
        body
    };
    for (key, most, more) in [
        ("id", json!("i".repeat(40)), json!("i".repeat(41))),
        ("name", json!("n".repeat(40)), json!("n".repeat(41))),
        ("tags", json!(names(1)), json!(names(2))),
        ("capabilities", json!(names(300)), json!(names(301))),
    ] {
        let taken = node.register(with(key, most)).await;
        assert!([200, 201].contains(&taken.status), "{key}: {taken:?}");
        let refused = node.register(with(key, more)).await;
        assert_eq!((refused.status, refused.faults()), (400, vec![key]), "{refused:?}");
        assert!(refused.body["detail"].as_str().unwrap().starts_with("Registration validation failed: "));
    }
    let metadata = |bytes: usize| with("metadata", json!({"a": "x".repeat(bytes)}));
    assert_eq!(node.register(metadata(8_000)).await.status, 200);
    assert_eq!(node.register(metadata(8_192)).await.code(), "body_too_large");
    let leases = |count: usize| json!({"leases": vec![1_000_000; count]});
    assert_eq!(node.post("/api/heartbeats", &leases(100)).await.status, 200);
    assert_eq!(node.post("/api/heartbeats", &leases(200)).await.code(), "body_too_large");
}
