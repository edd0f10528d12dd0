//! Named checks that come with a registration, and how checks treat bodies and redirects.

use rollcall_client::{Client, Directory, Filters, Registration, build};
use rollcall_server::{Checks, Settings};
use rollcall_signature::SigningKey;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::agent::{Agent, Behavior};
use crate::checks::{get_service, node, tls_acceptor};
use crate::named_checks::{HOUR_MS, until_state};
use crate::node::{Node, reserve_address};
use crate::signatures::signed;

fn web(url: &str, checks: Value) -> Value {
    json!({"id": "a", "name": "web", "url": url, "owner": "ann", "ttl_ms": 600_000, "checks": checks})
}

/// Returns the ids of the instance's checks.
async fn register(node: &Node, url: &str, checks: Value) -> Vec<Value> {
    let answer = node.register(web(url, checks)).await;
    assert!(answer.status < 300, "{answer:?}");
    answer.body["service"]["checks"].as_array().into_iter().flatten().map(|check| check["id"].clone()).collect()
}

#[tokio::test]
async fn registration_replaces_checks_only_if_it_has_the_member() {
    let (node, agent) = (node().await, Agent::start(Behavior::Code(200)).await);
    let url = format!("{}/base/", agent.url());
    let checks =
        json!([{"path": "/h?x=1", "headers": {"X-Key": "hunter2"}}, {"url": format!("tcp://{}", agent.address)}]);
    assert_eq!(register(&node, &url, checks.clone()).await, ["health", "health-2"]);
    until_state(&node, "health", "passing", "").await;
    assert_eq!(until_state(&node, "health-2", "passing", "").await, "active");
    let (request, before) = (agent.requests().remove(0), get_service(&node, "a").await);
    assert!(request.starts_with("GET /base/h?x=1 ") && request.contains("hunter2"), "{request}");
    assert!(!before.to_string().contains("hunter2"), "{before}");
    let consul = node.get("/v1/health/checks/web").await.body;
    assert!(
        consul.as_array().unwrap().iter().any(|it| it["Type"] == "http" && it["Status"] == "passing"),
        "{consul}"
    );

    for same in [checks, Value::Null] {
        register(&node, &url, same).await;
        assert_eq!(get_service(&node, "a").await["revision"], before["revision"]);
    }
    assert_eq!(node.put("/api/services/a/checks/put", json!({"path": "/put"})).await.status, 204);
    until_state(&node, "put", "passing", "").await;
    assert_eq!(node.put("/api/services/b/checks/put", json!({"path": "/put"})).await.status, 404);
    assert_eq!(register(&node, &url, json!({"ready": {"path": "/r"}})).await, ["ready"]);
    assert_eq!(register(&node, &url, json!([])).await, [""; 0]);

    let described = json!({"registration": web(&url, json!([{"path": "/h"}])), "mcp": {"transport": "streamable-http", "name": "web", "tools": []}});
    let answer = node.post("/api/sources", &described).await;
    assert_eq!(answer.body["service"]["checks"][0]["id"], "health", "{answer:?}");
}

#[tokio::test]
async fn p16_closed_port_is_an_error() {
    let (node, (closed, _reserved)) = (node().await, reserve_address());
    let url = format!("http://{closed}");
    let request = build!(Registration { id: Some("a".into()), name: "web".into(), url });
    let client = Client::builder().endpoint(&node.base).build().unwrap();
    let registered = client.register_instance(&request.with_check("/health")).await.unwrap();
    assert_eq!(registered.service.status.as_str(), "error");
    assert_eq!(until_state(&node, "health", "critical", "connection refused").await, "error");
    let directory = Directory::start(&client, Filters::default());
    directory.ready().await.unwrap();
    assert_eq!(directory.get("a").unwrap().checks[0].state.as_str(), "critical");
}

#[tokio::test]
async fn faulty_checks_refuse_the_registration() {
    let (node, (closed, _reserved)) = (Node::start().await, reserve_address());
    for (scheme, checks, field, cause) in [
        ("http", json!({"path": "/h"}), "checks", "must be a list"),
        ("http", json!(vec![json!({"path": "/h"}); 33]), "checks", "at most 32"),
        ("http", json!(["/h"]), "checks[0]", "must be an object"),
        ("http", json!([{"path": "h"}]), "checks[0].path", "must begin with /"),
        ("http", json!([{"url": "/h"}]), "checks[0].url", "as path"),
        ("http", json!([{"path": "/h", "url": format!("tcp://{closed}")}]), "checks[0].path", "combined"),
        ("http", json!([{"path": "/h", "interval_ms": 5}]), "checks[0].interval_ms", "from 1000"),
        ("http", json!([{"path": "/h", "id": "rollcall:source"}]), "checks[0].id", "reserved"),
        ("http", json!(vec![json!({"path": "/h", "id": "x"}); 2]), "checks[1].id", "repeats checks[0]"),
        ("http", json!([{"path": "/h"}]), "checks[0].path", "check_allow"),
        ("grpc", json!([{"path": "/h"}]), "checks[0].path", "give the check a url"),
    ] {
        let refused = node.register(web(&format!("{scheme}://{closed}"), checks)).await;
        assert!(refused.faults() == [field] && refused.body.to_string().contains(cause), "{refused:?}");
    }
    assert_eq!(node.get("/api/services/a").await.status, 404);
}

#[tokio::test]
async fn signature_covers_checks_that_have_no_secrets() {
    let (node, agent, key) = (node().await, Agent::start(Behavior::Code(200)).await, SigningKey::generate());
    let with = |check: Value| signed(web(&agent.url(), json!([check])), &key);
    let password = json!({"url": format!("http://me:hunter2@{}", agent.address)});
    for secret in [json!({"path": "/h", "headers": {"X-Key": "hunter2"}}), password] {
        let refused = node.register(with(secret)).await.body.to_string();
        assert!(refused.contains("signed document") && !refused.contains("hunter2"), "{refused}");
    }
    let mut body = with(json!({"path": "/h"}));
    assert_eq!(node.register(body.clone()).await.status, 201);
    until_state(&node, "health", "passing", "").await;
    body["checks"] = json!([]);
    assert_eq!(node.register(body).await.code(), "invalid_signature");
}

#[tokio::test]
async fn checks_do_not_count_while_they_are_off() {
    let agent = Agent::start(Behavior::Code(500)).await;
    let node = Node::start_with(Settings { checks: Some(Checks::Off), ..Node::founder() }).await;
    register(&node, &agent.url(), json!([{"path": "/h"}, {"path": "/r"}])).await;
    let picked = node.get("/api/services/pick?name=web").await;
    assert_eq!(picked.status, 200, "{picked:?}");
    assert!(picked.body.to_string().contains("checks are off"), "{picked:?}");
}

/// Adds a check, and answers it with the head of a body of this length.
async fn begin_answer(node: &Node, id: &str, bytes: usize) -> TcpStream {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    register(node, "urn:a", json!([{"id": id, "url": url, "interval_ms": HOUR_MS}])).await;
    let mut lines = BufReader::new(listener.accept().await.expect("a check").0).lines();
    while lines.next_line().await.expect("a request").is_some_and(|line| !line.is_empty()) {}
    let mut stream = lines.into_inner().into_inner();
    stream.write_all(format!("HTTP/1.1 200 OK\r\ncontent-length: {bytes}\r\n\r\n").as_bytes()).await.expect("a head");
    stream
}

#[tokio::test]
async fn body_is_read_but_only_the_status_decides() {
    let (node, chunk) = (node().await, vec![b'x'; 64 << 10]);
    let mut stream = begin_answer(&node, "large", 16 * chunk.len()).await;
    for _ in 0..16 {
        stream.write_all(&chunk).await.expect("the node reads on");
        // Gives the node time to close the connection.
        get_service(&node, "a").await;
    }
    until_state(&node, "large", "passing", "").await;
    let _open = begin_answer(&node, "stalled", 1).await;
    until_state(&node, "stalled", "passing", "").await;
    drop(begin_answer(&node, "broken", 1).await);
    until_state(&node, "broken", "passing", "").await;
    let mut stream = begin_answer(&node, "endless", 1 << 40).await;
    while stream.write_all(&chunk).await.is_ok() {}
    until_state(&node, "endless", "passing", "").await;
}

#[tokio::test]
async fn redirect_to_another_port_loses_the_headers_for_good() {
    let (node, first) = (node().await, Agent::start(Behavior::Hang).await);
    let second = Agent::start(Behavior::Redirect(format!("{}/back", first.url()))).await;
    first.set(Behavior::Redirect(second.url()));
    register(&node, &first.url(), json!([{"path": "/h", "headers": {"X-Key": "hunter2"}}])).await;
    until_state(&node, "health", "critical", "too many redirects").await;
    for request in [first.requests(), second.requests()].concat() {
        assert_eq!(request.contains("hunter2"), request.starts_with("GET /h "), "{request}");
    }

    second.set(Behavior::Code(200));
    let check = |name| json!({"CheckID": "same", "Name": name, "HTTP": first.url(), "Interval": "1h"});
    for name in ["same", "other"] {
        node.delete("/api/services/a").await;
        assert_eq!(
            node.put("/v1/agent/service/register", json!({"Name": "a", "Check": check(name)})).await.status,
            200
        );
        until_state(&node, "same", "passing", "").await;
    }
}

#[tokio::test]
async fn redirect_keeps_the_address_and_verifies_tls() {
    let ((tls, pem), ca) = (tls_acceptor(&["127.0.0.1"], false), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&ca, pem).unwrap();
    let (check_allow, check_ca) = (Some(vec!["127.0.0.0/8".parse().unwrap()]), Some(ca.path().to_owned()));
    let node = Node::start_with(Settings { check_allow, check_ca, ..Node::founder() }).await;
    let plain = Agent::start(Behavior::Code(200)).await;
    let trusted = Agent::start_secured(Behavior::Code(200), tls.clone()).await;
    let unknown = Agent::start_secured(Behavior::Code(200), tls_acceptor(&["127.0.0.1"], false).0).await;
    let downgrading = Agent::start_secured(Behavior::Redirect(plain.url()), tls).await;
    let elsewhere = TcpListener::bind("127.0.0.2:0").await.unwrap();
    for (id, to, state, output) in [
        ("trusted", trusted.address, "passing", ""),
        ("unknown", unknown.address, "critical", "check_ca"),
        ("downgrading", downgrading.address, "critical", "HTTP code 302"),
        ("elsewhere", elsewhere.local_addr().unwrap(), "critical", "HTTP code 302"),
    ] {
        let first = Agent::start(Behavior::Redirect(format!("https://{to}"))).await;
        register(&node, &first.url(), json!([{"id": id, "path": "/h"}])).await;
        until_state(&node, id, state, output).await;
    }
    assert_eq!(plain.requests(), [""; 0]);
}
