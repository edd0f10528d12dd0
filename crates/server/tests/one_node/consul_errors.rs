//! Errors, tokens and tenants, as Consul's clients expect them.

use reqwest::Method;
use rollcall_server::Settings;
use serde_json::{Value, json};

use crate::auth::{make_token, start_with_auth};
use crate::consul::Machine;
use crate::node::{Node, answer};

#[tokio::test]
async fn unsupported_parts_are_never_an_empty_answer() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    let paths = [
        "/kv/config/orders?recurse",
        "/kv/",
        "/session/create",
        "/txn",
        "/acl/tokens",
        "/query",
        "/connect/ca/roots",
        "/config",
        "/event/list",
        "/coordinate/nodes",
        "/snapshot",
        "/operator/raft/configuration",
        "/internal/ui/nodes",
        "/health/connect/web",
    ];
    for path in paths {
        for method in [Method::GET, Method::PUT, Method::DELETE] {
            let refused = answer(machine.request(method.clone(), path)).await;
            assert_eq!(refused.status, 501, "{method} {path}: {refused:?}");
            assert!(refused.header("content-type").starts_with("text/plain"), "{refused:?}");
        }
    }
    let unknown = machine.get("/agent/nothing").await;
    assert_eq!((unknown.status, unknown.body), (404, json!("no endpoint has the path /v1/agent/nothing")));
    let post = answer(machine.request(Method::POST, "/agent/service/register")).await;
    assert_eq!((post.status, post.header("allow")), (405, "PUT"));
    // The neighbors of these paths belong to another protocol.
    assert_eq!(machine.get("/agents").await.body, json!({"agents": [], "count": 0}));
}

#[tokio::test]
async fn token_is_in_header_or_query() {
    let (node, admin) = start_with_auth().await;
    let machine = Machine::new(&node, 2);
    let token = make_token(&node, &admin, json!({"role": "agent", "tenant": "default"})).await;
    let path = "/health/service/web";
    for (query, text) in
        [("", "Permission denied: this cluster requires a token"), ("?token=x", "Permission denied: ")]
    {
        let refused = machine.get(&format!("{path}{query}")).await;
        assert_eq!((refused.status, refused.header("www-authenticate")), (403, ""), "py-consul misreads 401");
        assert!(refused.body.as_str().is_some_and(|body| body.starts_with(text)), "{refused:?}");
    }
    assert_eq!(machine.get(&format!("{path}?token={token}")).await.status, 200);
    let get = || machine.request(Method::GET, path);
    assert_eq!(answer(get().header("x-consul-token", &token)).await.status, 200);
    assert_eq!(answer(get().bearer_auth(&token)).await.status, 200);
    for open in ["/status/leader", "/status/peers", "/catalog/datacenters"] {
        assert_eq!(machine.get(open).await.status, 200, "{open}");
    }

    // A client may put its own instance into maintenance, and no other.
    let put = |path: &str, token: &str| machine.request(Method::PUT, path).header("x-consul-token", token);
    let service = json!({"ID": "web-1", "Name": "web", "Check": {"TTL": "10m"}});
    let registered = answer(put("/agent/service/register", &token).body(service.to_string())).await;
    assert_eq!(registered.status, 200, "{registered:?}");
    let other = make_token(&node, &admin, json!({"role": "agent", "tenant": "default"})).await;
    for path in [
        "/agent/check/pass/service:web-1",
        "/agent/service/maintenance/web-1?enable=true",
        "/agent/service/deregister/web-1",
    ] {
        assert_eq!(answer(put(path, &other)).await.status, 403, "{path}");
        assert_eq!(answer(put(path, &token)).await.status, 200, "{path}");
    }
}

#[tokio::test]
async fn tenant_has_several_names() {
    let node = Node::start().await;
    let machine = Machine::new(&node, 2);
    let register = machine.request(Method::PUT, "/agent/service/register?ns=team-a").body(r#"{"Name": "web"}"#);
    assert_eq!(answer(register).await.status, 200);
    let services = json!({"web": []});
    assert_eq!(machine.get("/catalog/services").await.body, json!({}), "another tenant has none");
    assert_eq!(machine.get("/catalog/services?ns=team-a").await.body, services);
    for header in ["x-consul-namespace", "x-tenant-id"] {
        let request = machine.request(Method::GET, "/catalog/services").header(header, "team-a");
        assert_eq!(answer(request).await.body, services, "{header}");
    }
    assert_eq!(node.get("/ns/team-a/v1/catalog/services").await.body, services);
    let kv = node.get("/ns/team-a/v1/kv/x").await;
    assert_eq!(kv.status, 501, "{kv:?}");
    for (path, header) in
        [("/v1/catalog/services?ns=b", "a"), ("/ns/b/v1/catalog/services", "a"), ("/v1/catalog/services?ns=*", "a")]
    {
        let refused = answer(node.request(Method::GET, path).header("x-consul-namespace", header)).await;
        assert_eq!(refused.status, 400, "{path}: {refused:?}");
    }

    let (node, admin) = start_with_auth().await;
    let token = make_token(&node, &admin, json!({"role": "reader", "tenant": "team-a"})).await;
    let machine = Machine::new(&node, 2);
    for (query, status) in [("", 200), ("&ns=team-a", 200), ("&ns=team-b", 403)] {
        assert_eq!(machine.get(&format!("/catalog/services?token={token}{query}")).await.status, status, "{query}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn node_without_its_cluster_shows_no_empty_list() {
    let node = Node::start().await;
    let dir = tempfile::tempdir().expect("a directory");
    let joins = Settings { join: Some(vec![node.peer_address.clone()]), ..Settings::default() };
    Node::serve(dir.path(), joins).await.stop().await.expect("the node stops cleanly");
    node.stop().await.expect("the node stops cleanly");
    let alone = Node::serve_unready(dir.path()).await;
    let machine = Machine::new(&alone, 2);
    let ask = async |method: Method, path: &str| {
        answer(machine.request(method, path).header("x-request-timeout-ms", "200")).await
    };
    for path in [
        "/catalog/services",
        "/catalog/service/web",
        "/catalog/nodes",
        "/health/service/web",
        "/health/service/web?stale",
        "/health/state/any?index=1&wait=1s",
        "/agent/services",
        "/agent/checks",
        "/agent/service/web",
    ] {
        let refused = ask(Method::GET, path).await;
        assert!([500, 503].contains(&refused.status), "{path}: {refused:?}");
        assert!(refused.body.as_str().is_some_and(|text| !text.is_empty()), "{path}: {refused:?}");
    }
    // A client would take 404 for the loss of its registration.
    for path in ["/agent/check/pass/service:web", "/agent/service/deregister/web"] {
        let refused = ask(Method::PUT, path).await;
        assert!([500, 503].contains(&refused.status), "{path}: {refused:?}");
    }
    assert_eq!(machine.get("/status/leader").await.body, Value::String(String::new()));
    alone.stop().await.expect("the node stops cleanly");
}
