//! Endpoints for Envoy by REST.

use reqwest::Method;
use rollcall_server::Settings;
use serde_json::{Value, json};

use crate::auth::{make_token, start_with_auth};
use crate::envoy_client::{ENDPOINTS, STREAM_ENDPOINTS, Stream};
use crate::node::{Answer, Node, answer};

const ROUTE: &str = "/v3/discovery:endpoints";

async fn register(node: &Node, instance: Value) {
    let registered = node.register(instance).await;
    assert!(registered.status < 300, "{registered:?}");
}

async fn web(node: &Node, id: &str, url: &str) {
    register(node, json!({ "id": id, "name": "web", "url": url, "ttl_ms": 600_000 })).await;
}

async fn discover(node: &Node, names: &[&str], version: &str) -> Answer {
    let request = json!({
        "node": {"id": "edge-1", "cluster": "edge", "extensions": [{"name": "a", "type_urls": ["b"]}]},
        "resource_names": names, "version_info": version, "type_url": ENDPOINTS, "error_detail": {"code": 3},
    });
    node.post(ROUTE, &request).await
}

/// The names in an answer, each with the addresses of its endpoints.
fn found(answer: &Answer) -> Vec<(&str, Vec<&str>)> {
    assert_eq!(answer.status, 200, "{answer:?}");
    let resources = answer.body["resources"].as_array().expect("resources").iter();
    let each = resources.map(|resource| {
        assert_eq!(resource["@type"], ENDPOINTS);
        let localities = resource["endpoints"].as_array().expect("endpoints").iter();
        let endpoints = localities.flat_map(|locality| locality["lb_endpoints"].as_array().expect("endpoints"));
        let addresses =
            endpoints.filter_map(|endpoint| endpoint["endpoint"]["address"]["socket_address"]["address"].as_str());
        (resource["cluster_name"].as_str().expect("a name"), addresses.collect())
    });
    each.collect()
}

#[tokio::test]
async fn envoy_gets_endpoints_in_its_own_format() {
    let node = Node::start().await;
    for (id, url, weight) in [("a", "http://10.0.1.7:8080", 3), ("b", "http://10.0.1.8:8080", 1)] {
        let locality = json!({"region": "eu", "zone": "eu-1"});
        let instance =
            json!({ "id": id, "name": "web", "url": url, "weight": weight, "locality": locality, "ttl_ms": 600_000 });
        register(&node, instance).await;
    }
    let answer = discover(&node, &["web"], "").await;
    assert_eq!((answer.status, answer.header("content-type")), (200, "application/json"));
    let endpoint = |address: &str, weight: u32| {
        json!({
            "endpoint": {"address": {"socket_address": {"address": address, "port_value": 8080}}},
            "health_status": "HEALTHY", "load_balancing_weight": weight,
        })
    };
    let version = answer.body["version_info"].as_str().expect("a version").to_owned();
    let expected = json!({"version_info": version, "type_url": ENDPOINTS, "resources": [
        {"@type": ENDPOINTS, "cluster_name": "web", "endpoints": [
            {"locality": {"region": "eu", "zone": "eu-1"}, "load_balancing_weight": 4, "lb_endpoints": [
                endpoint("10.0.1.7", 3), endpoint("10.0.1.8", 1)]}]}]});
    assert_eq!(answer.body, expected);

    let unchanged = discover(&node, &["web"], &version).await;
    assert_eq!((unchanged.status, &unchanged.body), (304, &json!("")));
    // Neither heartbeats nor other services matter.
    assert_eq!(node.post("/api/services/a/heartbeat", &json!({})).await.status, 200);
    register(&node, json!({ "id": "db-1", "name": "db", "url": "http://10.0.1.9" })).await;
    assert_eq!(discover(&node, &["web"], &version).await.status, 304);
    assert_eq!(node.delete("/api/services/b").await.status, 200);
    let changed = discover(&node, &["web"], &version).await;
    assert_eq!(found(&changed), [("web", vec!["10.0.1.7"])]);
    assert_ne!(changed.body["version_info"], version);
}

#[tokio::test]
async fn version_is_the_same_at_every_node() {
    let node = Node::start().await;
    for (id, url) in [("b", "http://10.0.0.1"), ("a", "http://10.0.0.2"), ("c", "http://10.0.0.1")] {
        web(&node, id, url).await;
    }
    let other = Node::join(&node).await;
    let version = discover(&node, &["web"], "").await.body["version_info"].as_str().expect("a version").to_owned();
    other
        .until("the other node has the same endpoints", async || {
            discover(&other, &["web"], &version).await.status == 304
        })
        .await;
}

#[tokio::test]
async fn envoy_gets_what_pick_chooses_from() {
    let node = Node::start().await;
    for (id, url) in [("a", "http://10.0.0.1"), ("b", "http://10.0.0.2"), ("c", "http://10.0.0.3")] {
        web(&node, id, url).await;
    }
    let report = async |id: &str, status: &str| {
        let reported = node.post(&format!("/api/services/{id}/heartbeat"), &json!({ "status": status })).await;
        assert_eq!(reported.status, 200, "{reported:?}");
    };
    report("a", "degraded").await;
    report("b", "error").await;
    assert_eq!(found(&discover(&node, &["web"], "").await), [("web", vec!["10.0.0.3"])]);
    report("c", "maintenance").await;
    assert_eq!(found(&discover(&node, &["web"], "").await), [("web", vec!["10.0.0.1"])]);
    report("a", "error").await;
    assert_eq!(found(&discover(&node, &["web"], "").await), [("web", vec![])]);
}

#[tokio::test]
async fn resource_name_is_a_query() {
    let node = Node::start().await;
    let instance = |id: &str, address: &str, version: &str, tags: Value| {
        json!({
            "id": id, "name": "web", "url": format!("http://{address}"), "version": version, "tags": tags,
            "capabilities": ["read-text"],
        })
    };
    register(&node, instance("a", "10.0.0.1", "1.4.0", json!(["eu"]))).await;
    register(&node, instance("b", "10.0.0.2", "2.0.0", json!(["eu", "a b"]))).await;
    let elsewhere = node.request(Method::POST, "/api/services/register").header("x-tenant-id", "team-a");
    assert_eq!(answer(elsewhere.json(&instance("c", "10.0.0.3", "1.0.0", json!([])))).await.status, 201);
    for (name, addresses) in [
        ("web?version=^1.4&tags=eu", vec!["10.0.0.1"]),
        ("web?tags=a%20b", vec!["10.0.0.2"]),
        ("?capabilities=read-text", vec!["10.0.0.1", "10.0.0.2"]),
        ("web?tenant=team-a", vec!["10.0.0.3"]),
        ("WEB", vec![]),
        ("none", vec![]),
    ] {
        assert_eq!(found(&discover(&node, &[name], "").await), [(name, addresses)], "{name}");
    }
    // An invalid name does not affect the others.
    let names = ["web?tags=eu", "web?limit=1", "web?status=active", "", "web?nonsense=1", "none"];
    let answer = discover(&node, &names, "").await;
    assert_eq!(found(&answer), [("none", vec![]), ("web?tags=eu", vec!["10.0.0.1", "10.0.0.2"])]);
}

#[tokio::test]
async fn instance_with_a_host_name_is_counted() {
    let node = Node::start().await;
    web(&node, "a", "http://web.internal:8080").await;
    web(&node, "b", "http://[2001:db8::1]:8080").await;
    assert_eq!(found(&discover(&node, &["web"], "").await), [("web", vec!["2001:db8::1"])]);
    let metrics = node.get("/metrics").await.body;
    assert!(metrics.as_str().expect("metrics are text").contains("rollcall_eds_unaddressed_total 1\n"), "{metrics}");
}

#[tokio::test]
async fn faulty_discovery_request_is_refused() {
    let node = Node::start().await;
    let many: Vec<_> = (0..257).map(|n| format!("web-{n}")).collect();
    for (body, status, code) in [
        (
            json!({"resource_names": ["web"], "type_url": "type.googleapis.com/envoy.config.cluster.v3.Cluster"}),
            400,
            "invalid_request",
        ),
        (json!({"resource_names": "web"}), 400, "invalid_request"),
        (json!({"resource_names": many}), 400, "invalid_request"),
        (json!([]), 400, "invalid_request"),
        (json!({"resource_names": ["web"], "node": {"extensions": ["x".repeat(1 << 20)]}}), 413, "body_too_large"),
    ] {
        let refused = node.post(ROUTE, &body).await;
        assert_eq!((refused.status, refused.code()), (status, code), "{refused:?}");
    }
    let broken = answer(node.request(Method::POST, ROUTE).body("{\"resource_names\": [")).await;
    assert_eq!((broken.status, broken.code()), (400, "malformed_json"), "{broken:?}");
    // Envoy lists its extensions, so its requests are long.
    let long =
        json!({"resource_names": ["web"], "node": {"id": "edge-1", "extensions": vec!["x".repeat(100); 5_000]}});
    assert_eq!(found(&node.post(ROUTE, &long).await), [("web", vec![])]);
}

/// After an empty answer, Envoy would drop all its endpoints.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn p14_envoy_gets_an_error_before_the_node_has_state() {
    let (founder, dir) = (Node::start().await, tempfile::tempdir().expect("a directory"));
    let joins = Settings { join: Some(vec![founder.peer_address.clone()]), ..Settings::default() };
    Node::serve(dir.path(), joins).await.stop().await.expect("the node stops cleanly");
    founder.stop().await.expect("the node stops cleanly");
    let alone = Node::serve_unready(dir.path()).await;
    let refused = discover(&alone, &["web"], "").await;
    assert_eq!((refused.status, refused.code()), (503, "not_ready"), "{refused:?}");
}

#[tokio::test]
async fn envoy_gets_the_nodes_own_data_without_a_quorum() {
    let node = Node::start().await;
    web(&node, "a", "http://10.0.0.1:80").await;
    let other = Node::join(&node).await;
    let both_vote = async || {
        let status = node.get("/api/cluster/status").await.body;
        let members = status["members"].as_array().map(Vec::as_slice).unwrap_or_default();
        members.len() == 2 && members.iter().all(|member| member["role"] == "voter")
    };
    node.until("both vote", both_vote).await;
    other.stop().await.expect("the node stops cleanly");
    let alone = async || {
        let latest = node.request(Method::GET, "/api/services?consistency=linearizable");
        answer(latest.header("x-request-timeout-ms", "1000")).await.code() == "no_leader"
    };
    node.until("the node notices that it has no quorum", alone).await;

    assert_eq!(found(&discover(&node, &["web"], "").await), [("web", vec!["10.0.0.1"])]);
    let mut stream = Stream::open(&node, STREAM_ENDPOINTS).await.expect("a stream");
    stream.request(ENDPOINTS, &["web"], "");
    assert_eq!(stream.endpoints().await.1, [("web".to_owned(), vec!["10.0.0.1:80".to_owned()])]);
}

#[tokio::test]
async fn p10_envoy_gets_endpoints_of_its_own_tenant() {
    let (node, admin) = start_with_auth().await;
    let token =
        async |role: &str, tenant: &str| make_token(&node, &admin, json!({ "role": role, "tenant": tenant })).await;
    for (tenant, url) in [("red", "http://10.0.0.1"), ("blue", "http://10.0.0.2")] {
        let request = node.request(Method::POST, "/api/services/register").bearer_auth(token("agent", tenant).await);
        let instance = json!({ "id": "a", "name": "web", "url": url, "visibility": "internal" });
        assert_eq!(answer(request.json(&instance)).await.status, 201);
    }
    let reader = token("reader", "red").await;
    let request = json!({ "resource_names": ["web", "web?tenant=blue", "web?tenant=red"] });
    let answer = answer(node.request(Method::POST, ROUTE).bearer_auth(reader).json(&request)).await;
    assert_eq!(found(&answer), [("web", vec!["10.0.0.1"]), ("web?tenant=red", vec!["10.0.0.1"])]);
    assert_eq!(node.post(ROUTE, &request).await.code(), "token_missing");
}

#[tokio::test]
async fn envoy_request_may_have_either_spelling_of_protobuf() {
    let node = Node::start().await;
    web(&node, "a", "http://10.0.0.1").await;
    let request = |version: &Value| json!({"resourceNames": ["web"], "versionInfo": version, "typeUrl": ENDPOINTS});
    let first = node.post(ROUTE, &request(&Value::Null)).await;
    assert_eq!(found(&first), [("web", vec!["10.0.0.1"])]);
    assert_eq!(node.post(ROUTE, &request(&first.body["version_info"])).await.status, 304);
    assert_eq!(node.post(ROUTE, &json!({"typeUrl": "other"})).await.status, 400);
}

#[tokio::test]
async fn unusable_address_displaces_no_degraded_endpoint() {
    let node = Node::start().await;
    for (id, host) in [("a", "10.0.0.1"), ("b", "0.0.0.0"), ("c", "10.0.0.3:0"), ("d", "web.example")] {
        web(&node, id, &format!("http://{host}")).await;
    }
    for (status, addresses) in [("degraded", vec!["10.0.0.1"]), ("error", vec![])] {
        assert_eq!(node.post("/api/services/a/heartbeat", &json!({"status": status})).await.status, 200);
        assert_eq!(found(&discover(&node, &["web"], "").await), [("web", addresses)]);
    }
}
