//! Which endpoint gets a request, and what its caller needs.

use std::collections::BTreeMap;

use reqwest::Method;
use serde_json::json;

use crate::auth::{ask, make_token, start_with_auth};
use crate::node::{Node, answer};

/// The token allows none of this, so each response says what the endpoint needs.
#[tokio::test]
async fn request_needs_the_rights_of_its_endpoint_and_counts_to_it() {
    const BACKUP: &str = "/api/cluster/backup";
    const READ: &str = "`reader` with the verb `read`";
    let (node, admin) = start_with_auth().await;
    let properties = json!({ "role": "agent", "tenant": "default", "verbs": ["heartbeat"] });
    let token = make_token(&node, &admin, properties).await;
    let mut expected = BTreeMap::new();
    for (method, path, route, label, need) in [
        ("GET", "/api/services/a-1", "/api/services/{id}", "GET", READ),
        ("DELETE", "/api/services/a-1", "/api/services/{id}", "DELETE", "`agent` with the verb `deregister`"),
        ("GET", "/api/services/watch", "/api/services/watch", "GET", "`reader` with the verb `watch`"),
        (
            "GET",
            BACKUP,
            BACKUP,
            "GET",
            "`operator` over all tenants with the verb `backup`, which the token must name, or `admin`",
        ),
        ("HEAD", BACKUP, BACKUP, "other", "the same, but the response has no body"),
        ("POST", "/ns/a/agents", "/agents", "POST", "`agent` with the verb `register`"),
        ("GET", "/ns/a/api/services/a-1", "/api/services/{id}", "GET", READ),
        ("DELETE", "/v1/agents/discover", "/v1/agents/discover", "DELETE", "`agent` with the verb `deregister`"),
        // None of the following exists. Invented paths must not add time series.
        ("GET", "/nowhere", "none", "GET", READ),
        ("GET", "//", "none", "GET", READ),
        ("GET", "/api/services/a/b", "none", "GET", READ),
        ("GET", "/ns/a", "none", "GET", READ),
        ("GET", "/ns/a/api/services", "none", "GET", READ),
        ("GET", "/ns/a/ns/b/agents", "none", "GET", READ),
        ("GET", "/pages", "none", "GET", READ),
        ("PUT", "/livez", "/livez", "PUT", READ),
        ("BREW", "/livez", "/livez", "other", READ),
        ("BREW", "/api/services", "/api/services", "other", READ),
    ] {
        let refused = ask(&node, &token, Method::from_bytes(method.as_bytes()).expect("a method"), path).await;
        assert_eq!(refused.status, 403, "{method} {path}: {refused:?}");
        let detail = refused.body["detail"].as_str().unwrap_or_default();
        let names_need = detail.starts_with(&format!("this needs the role {need};"));
        assert!(names_need || method == "HEAD", "{method} {path}: {refused:?}");
        let series = format!("rollcall_http_requests_total{{route=\"{route}\",method=\"{label}\",status=\"4xx\"}}");
        *expected.entry(series).or_insert(0) += 1;
    }
    // These need no token.
    for (path, route) in [("/", "/"), ("/ns/a/healthz", "/healthz")] {
        assert_eq!(node.get(path).await.status, 200, "{path}");
        let series = format!("rollcall_http_requests_total{{route=\"{route}\",method=\"GET\",status=\"2xx\"}}");
        expected.insert(series, 1);
    }

    let metrics = ask(&node, &admin, Method::GET, "/metrics").await.body;
    let mut counted = BTreeMap::new();
    for line in metrics.as_str().expect("metrics are text").lines() {
        let (series, count) = line.rsplit_once(' ').expect("a series and its value");
        let is_refusal = series.starts_with("rollcall_http_requests_total{") && series.contains("status=\"4xx\"");
        if is_refusal || expected.contains_key(series) {
            counted.insert(series.to_owned(), count.parse::<u64>().expect("a whole number"));
        }
    }
    assert_eq!(counted, expected);
}

#[tokio::test]
async fn protocols_answer_only_at_their_paths() {
    let node = Node::start().await;
    // The longest prefix decides about the format. This is Soorma's.
    for path in ["/v1", "/v1/nowhere", "/v1/agents/a/b"] {
        let missing = node.get(path).await;
        assert_eq!((missing.status, missing.body), (404, json!({ "detail": "Not Found" })), "{path}");
    }
    for path in ["/v10", "/nowhere", "/agents/nowhere"] {
        let missing = node.get(path).await;
        assert_eq!((missing.status, missing.code()), (404, "no_such_route"), "{path}");
    }
    // Without the tenant, this is an endpoint. It needs other rights than those that exist below `/ns/`.
    let watch = answer(node.request(Method::POST, "/ns/a/api/services/watch").json(&json!({}))).await;
    assert_eq!((watch.status, watch.header("allow")), (405, "GET,HEAD,DELETE"), "{watch:?}");
}
