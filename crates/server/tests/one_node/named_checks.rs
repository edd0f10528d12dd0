//! Named checks of real servers: their options, and their effect on the status.

use reqwest::Method;
use serde_json::{Value, json};

use crate::agent::{Agent, Behavior, GrpcAgent};
use crate::checks::{get_service, node, tls_acceptor};
use crate::node::{Node, answer, reserve_address};

/// A test that waits for the second check at this interval fails.
pub(crate) const HOUR_MS: u32 = 3_600_000;

async fn node_with_instance() -> Node {
    let node = node().await;
    assert_eq!(node.register(json!({"id": "a", "name": "web", "url": "urn:a", "ttl_ms": 600_000})).await.status, 201);
    node
}

async fn add(node: &Node, id: &str, interval_ms: u32, mut check: Value) {
    check["interval_ms"] = interval_ms.into();
    let added = node.put(&format!("/api/services/a/checks/{id}"), check).await;
    assert_eq!(added.status, 204, "{added:?}");
}

/// Returns the status of the instance.
pub(crate) async fn until_state(node: &Node, id: &str, state: &str, output: &str) -> Value {
    node.until(&format!("the check {id} is {state}: {output}"), async || {
        get_service(node, "a").await["checks"].as_array().into_iter().flatten().any(|check| {
            check["id"] == id && check["state"] == state && check["output"].as_str().unwrap_or("").contains(output)
        })
    })
    .await;
    get_service(node, "a").await["status"].take()
}

#[tokio::test]
async fn each_check_is_judged_by_itself() {
    let node = node_with_instance().await;
    let (web, port) = (Agent::start(Behavior::Code(429)).await, Agent::start(Behavior::Hang).await);
    add(&node, "web", 1_000, json!({"url": web.url()})).await;
    assert_eq!(until_state(&node, "web", "warning", "HTTP code 429").await, "degraded");
    add(&node, "port", 1_000, json!({"url": format!("tcp://{}", port.address)})).await;
    assert_eq!(until_state(&node, "port", "passing", "").await, "degraded");
    drop(port);
    web.set(Behavior::Code(200));
    until_state(&node, "web", "passing", "").await;
    assert_eq!(until_state(&node, "port", "critical", "connection refused").await, "error");
    for (path, check_type, result) in
        [("", "http", "healthy"), ("/web", "http", "healthy"), ("/port", "tcp", "error")]
    {
        let shown = node.get(&format!("/api/services/a/checks{path}")).await.body;
        assert!(shown["check"]["type"] == check_type && shown["results"][0]["result"] == result, "{shown}");
    }

    let path = "/api/services/a/checks/port";
    assert_eq!(node.delete(path).await.status, 204);
    assert_eq!(get_service(&node, "a").await["status"], "active");
    assert_eq!([node.delete(path).await.code(), node.get(path).await.code()], ["not_found"; 2]);
}

#[tokio::test]
async fn first_check_runs_at_once_and_needs_proof_of_health() {
    let node = node_with_instance().await;
    let secured = Agent::start_secured(Behavior::Code(200), tls_acceptor(&["db.example"], false).0).await;
    let (plain, (closed, _reserved)) = (Agent::start(Behavior::Close).await, reserve_address());
    let (serving, without_health) = (GrpcAgent::start(1).await, GrpcAgent::start(-12).await);
    let cases = [
        (format!("https://{}", secured.address), true, "passing", ""),
        (format!("https://{}", secured.address), false, "critical", "check_ca"),
        (format!("tls://{}", secured.address), true, "passing", ""),
        (format!("tls://{}", serving.address), true, "critical", "no secure connection"),
        (plain.url(), true, "critical", "no valid answer"),
        (format!("grpc://{}", serving.address), false, "passing", ""),
        (format!("grpc://{}", without_health.address), false, "critical", "gRPC status 12"),
        (format!("grpc://{closed}"), false, "critical", "connection refused"),
        // The resolver refuses an empty label without asking a name server.
        ("tcp://gone..invalid:1".to_owned(), false, "critical", "no address"),
    ];
    for (n, (url, skips, state, output)) in cases.into_iter().enumerate() {
        add(&node, &n.to_string(), HOUR_MS, json!({"url": url, "tls_skip_verify": skips})).await;
        until_state(&node, &n.to_string(), state, output).await;
    }
}

#[tokio::test]
async fn certificate_must_have_the_server_name() {
    let (tls, pem) = tls_acceptor(&["db.example"], false);
    let ca = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&ca, pem).unwrap();
    let (check_allow, check_ca) = (Some(vec!["127.0.0.1".parse().unwrap()]), Some(ca.path().to_owned()));
    let node = Node::start_with(rollcall_server::Settings { check_allow, check_ca, ..Node::founder() }).await;
    node.register(json!({"id": "a", "name": "web", "url": "urn:a", "ttl_ms": 600_000})).await;
    let agent = Agent::start_secured(Behavior::Code(200), tls).await;
    for (name, state) in [("db.example", "passing"), ("other.example", "critical")] {
        add(&node, name, HOUR_MS, json!({"url": format!("https://{}", agent.address), "tls_server_name": name}))
            .await;
        until_state(&node, name, state, "").await;
    }
    let refused = node.put("/api/services/a/checks/c", json!({"url": "tcp://127.0.0.2:1"})).await;
    assert!(refused.status == 400 && refused.body.to_string().contains("check_allow"), "{refused:?}");
}

#[tokio::test]
async fn headers_reach_only_the_server_of_the_url() {
    let (node, other) = (node_with_instance().await, Agent::start(Behavior::Code(200)).await);
    let agent = Agent::start(Behavior::Redirect(other.url())).await;
    let check = |key: &str| {
        let headers = json!({"Host": "web.example", "X-Key": key, "Content-Length": "9"});
        json!({"url": format!("http://me:p%40ss@{}/h", agent.address), "method": "head", "headers": headers})
    };
    add(&node, "c", 1_000, check("first")).await;
    until_state(&node, "c", "critical", "HTTP code 302").await;
    let head = agent.requests().remove(0);
    let mut lines: Vec<_> = head.trim_end().lines().filter(|line| !line.starts_with("user-agent")).collect();
    lines.sort_unstable();
    assert_eq!(
        lines,
        ["HEAD /h HTTP/1.1", "accept: */*", "authorization: Basic bWU6cEBzcw==", "host: web.example", "x-key: first"]
    );

    add(&node, "c", 1_000, check("second")).await;
    agent.set(Behavior::Code(503));
    until_state(&node, "c", "critical", "HTTP code 503").await;
    node.until("the new secret is sent", async || agent.requests().concat().contains("x-key: second")).await;
    assert_eq!(other.requests(), [""; 0]);
}

#[tokio::test]
async fn p16_check_that_no_longer_runs_is_not_passing_and_does_not_count() {
    let (node, agent) = (node_with_instance().await, Agent::start(Behavior::Code(200)).await);
    add(&node, "c", HOUR_MS, json!({"url": agent.url()})).await;
    assert_eq!(until_state(&node, "c", "passing", "").await, "active");
    node.put("/api/checks", json!({"scope": "none"})).await;
    assert_eq!(until_state(&node, "c", "unchecked", "checks are off").await, "active");
    node.delete("/api/checks").await;
    assert_eq!(until_state(&node, "c", "passing", "").await, "active");
}

#[tokio::test]
async fn nodes_run_the_check_of_a_machine_until_it_is_removed() {
    let (node, agent) = (node().await, Agent::start(Behavior::Code(429)).await);
    assert_eq!(node.put("/v1/agent/service/register", json!({"Name": "a", "Port": 80})).await.status, 200);
    let check = json!({"Name": "disk", "HTTP": agent.url(), "Interval": "1h"});
    assert_eq!(node.put("/v1/agent/check/register", check).await.status, 200);
    assert_eq!(until_state(&node, "disk", "warning", "HTTP code 429").await, "degraded");
    assert_eq!(answer(node.request(Method::PUT, "/v1/agent/check/deregister/disk")).await.status, 200);
    let is_idle = async || node.get("/metrics").await.body.to_string().contains("rollcall_check_targets 0");
    node.until("the node checks nothing", is_idle).await;
}

#[tokio::test]
async fn invalid_check_is_refused_without_its_secrets() {
    let node = node_with_instance().await;
    for (check, faults) in [
        (json!({}), vec!["url"]),
        (json!({"url": "ftp://me:hunter2@localhost", "method": "POST", "body": "x"}), vec!["url", "method", "body"]),
        (
            json!({"url": "tcp://localhost:1", "headers": {"a": "hunter2"}, "service": "s"}),
            vec!["headers", "service"],
        ),
        (json!({"url": "http://localhost", "headers": {"a": "hunter2\n"}}), vec!["headers"]),
        (
            json!({"url": "http://localhost", "headers": "hunter2", "tls_server_name": "a b"}),
            vec!["headers", "tls_server_name"],
        ),
    ] {
        let refused = node.put("/api/services/a/checks/c", check).await;
        assert_eq!(refused.faults(), faults);
        assert!(!refused.body.to_string().contains("hunter2"), "{refused:?}");
    }
}

#[tokio::test]
async fn failed_check_says_what_it_requested_without_its_secrets() {
    let (node, web) = (node_with_instance().await, Agent::start(Behavior::Code(404)).await);
    add(&node, "c", 1_000, json!({"url": format!("http://me:hunter2@{}/api/h?key=hunter2", web.address)})).await;
    until_state(&node, "c", "critical", &format!("HTTP code 404 from http://{}/api/h", web.address)).await;
    assert!(!get_service(&node, "a").await.to_string().contains("hunter2"));
}
