//! How much of a node one client or tenant can use, so that others do not notice.

use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use hyper::Request;
use reqwest::Method;
use rollcall_server::Settings;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::auth::{ask, start_with_auth};
use crate::events::Events;
use crate::federation::FakeCluster;
use crate::http2::Connection;
use crate::node::{Node, TIMEOUT, answer};
use crate::socket::Socket;

const ALIVE: &str = "GET /livez HTTP/1.1\r\nhost: x\r\n";

/// Connects to the node and sends this text.
async fn connect(node: &Node, text: &str) -> TcpStream {
    let mut stream = TcpStream::connect(node.base.trim_start_matches("http://")).await.expect("the node listens");
    stream.write_all(text.as_bytes()).await.expect("the node reads");
    stream
}

/// The beginning of a request with a body of 4 MiB.
fn partial_request(path: &str, tenant: &str) -> String {
    format!("POST {path} HTTP/1.1\r\nhost: x\r\nx-tenant-id: {tenant}\r\ncontent-length: 4194304\r\n\r\n{{")
}

/// Reads only the status of the next response.
async fn status(stream: &mut TcpStream) -> String {
    let mut line = [0; "HTTP/1.1 200".len()];
    let read = tokio::time::timeout(TIMEOUT, stream.read_exact(&mut line)).await.expect("an answer in time");
    read.expect("an answer");
    String::from_utf8_lossy(&line).replace("HTTP/1.1 ", "")
}

#[tokio::test]
async fn peer_messages_are_refused_without_peers() {
    let node = Node::start().await;
    for path in ["/klp/messages", "/klp/changes"] {
        let mut stranger = connect(&node, &partial_request(path, "default")).await;
        assert_eq!(status(&mut stranger).await, "403", "{path}");
    }
}

#[tokio::test]
async fn p11_announced_bodies_that_never_come_delay_no_other_client() {
    let node = Node::start().await;
    let mut origin = FakeCluster::add_to(&node, json!({})).await;
    let mut senders = Vec::new();
    for path in ["/klp/messages", "/api/heartbeats"] {
        let head =
            format!("POST {path} HTTP/1.1\r\nhost: x\r\ncontent-length: 4194304\r\nexpect: 100-continue\r\n\r\n");
        // The budget is enough for eight such bodies.
        for _ in 0..20 {
            let mut sender = connect(&node, &head).await;
            assert_eq!(status(&mut sender).await, "100", "{path}: the node waits for the body");
            senders.push(sender);
        }
    }
    origin.send_empty_snapshot(&node).await;
    let registered = node.register(json!({"id": "a", "name": "n", "url": "http://a"})).await;
    assert_eq!(registered.status, 201, "{registered:?}");
}

/// Repeatedly sends a body of 4 MiB without its last byte.
async fn send_slowly(node: &Node, text: &str) {
    let rest = " ".repeat((4 << 20) - 2);
    loop {
        let mut stream = connect(node, text).await;
        // The node closes the connection if the budget is used up or the body does not end.
        let _ = stream.write_all(rest.as_bytes()).await;
        let _ = stream.read_u8().await;
    }
}

#[tokio::test]
async fn p11_slow_sender_delays_no_other_client() {
    let node = Node::start().await;
    FakeCluster::add_to(&node, json!({})).await;
    // This many bodies use up a tenant's part of the budget. Senders without a tenant have one part together.
    for (path, tenant, count) in [("/klp/messages", "nobody", 10), ("/api/heartbeats", "slow", 10)] {
        let text = partial_request(path, tenant);
        let send = async |path: &str, tenant: &str, bytes: usize| {
            let request = node.request(Method::POST, path).header("x-tenant-id", tenant);
            answer(request.body(format!(r#"{{"leases":[]}}{}"#, " ".repeat(bytes)))).await.status
        };
        let others = async {
            // By HTTP/2, a body does not wait for room.
            let (connection, large) = (Connection::to(&node).await, json!("x".repeat(3 << 20)));
            let request = || Request::post(format!("{}{path}", node.base)).header("x-tenant-id", tenant);
            node.until("the budget is used up", async || connection.ask(request(), &large).await.status() == 503)
                .await;
            assert_ne!(send(path, tenant, 32 << 10).await, 503, "{path}: a small body has its own lane");
            assert_eq!(send("/api/heartbeats", "default", 2 << 20).await, 200, "{path}");
        };
        tokio::select! {
            () = others => {}
            _ = join_all((0..count).map(|_| send_slowly(&node, &text))) => unreachable!("they never end"),
        }
    }
}

/// Otherwise the leases of all agents would expire. `http/edge.rs` tests the exact limits.
#[tokio::test]
async fn p11_node_full_of_reads_serves_agents() {
    // A node admits 4,096 reads at once. Each connection can have 256 requests.
    const CONNECTIONS: usize = 17;
    const READS_EACH: usize = 250;
    let node = Node::start().await;
    let registered = node.register(json!({"id": "a", "name": "n", "url": "http://a", "ttl_ms": 600_000})).await;
    let connections = join_all((0..CONNECTIONS).map(|_| Connection::to(&node))).await;
    let (url, no_body) = (format!("{}/api/services?min_revision=1000000", node.base), Value::Null);
    let (url, no_body) = (url.as_str(), &no_body);
    let read = || Request::get(url).header("x-request-timeout-ms", "60000");
    let reads = connections.iter();
    let reads = reads.flat_map(|connection| (0..READS_EACH).map(move |_| connection.ask(read(), no_body)));
    let mut reads: FuturesUnordered<_> = reads.collect();
    // The admitted reads wait for a revision that never comes, so the first response refuses one.
    let first = reads.next().await.expect("a response");
    assert_eq!(first.status(), 503);
    let refused = node.get("/api/services").await;
    assert_eq!((refused.status, refused.code()), (503, "overloaded"), "{refused:?}");
    for (path, status) in [("/readyz", 503), ("/livez", 200), ("/metrics", 200)] {
        assert_eq!(node.get(path).await.status, status, "{path}");
    }
    assert_eq!(node.register(json!({"id": "b", "name": "n", "url": "http://b"})).await.status, 201);
    assert_eq!(node.post("/api/services/a/heartbeat", &json!({})).await.status, 200);
    let renewed = node.post("/api/heartbeats", &json!({"leases": [registered.body["lease"]["id"]]})).await;
    assert_eq!(renewed.body["renewed"], 1, "{renewed:?}");
}

#[tokio::test]
async fn idle_connection_ends_after_idle_timeout() {
    let node = Node::start_with(Settings { idle_timeout_ms: Some(1_500), ..Node::founder() }).await;
    let begun = Instant::now();
    let mut client = connect(&node, &format!("{ALIVE}\r\n")).await;
    assert_eq!(status(&mut client).await, "200");
    let mut rest = Vec::new();
    let read =
        tokio::time::timeout(TIMEOUT, client.read_to_end(&mut rest)).await.expect("the node closes the connection");
    read.expect("an end");
    let kept = begun.elapsed();
    assert!(kept >= Duration::from_millis(1_500), "{kept:?}");
}

/// Many clients wait for 10 s, and many proxies close a stream after 10 s without data. The compiler checks that the
/// intervals are shorter, at `REQUEST_TIMEOUT`.
#[tokio::test]
async fn node_leaves_no_waiting_client_in_silence() {
    let node = Node::start().await;
    let (mut events, mut socket) = (Events::watch(&node, "").await, Socket::open(&node).await);
    assert_eq!(events.summaries(1).await, ["synced r0"]);
    let bookmarked = async {
        assert_eq!(events.next().await.expect("an event").event, "bookmark");
    };
    let refused = async {
        assert_eq!(node.get("/api/services?min_revision=9").await.code(), "revision_not_reached");
    };
    tokio::join!(bookmarked, socket.wait_for_ping(), refused);
}

/// HAProxy's default check, and the forms in its manual.
#[tokio::test]
async fn haproxy_check_gets_the_readiness() {
    let node = Node::start().await;
    for check in
        ["OPTIONS / HTTP/1.0\r\n\r\n", "OPTIONS /readyz HTTP/1.0\r\n\r\n", "OPTIONS * HTTP/1.1\r\nhost: www\r\n\r\n"]
    {
        let mut balancer = connect(&node, check).await;
        let status = status(&mut balancer).await;
        assert!(status.ends_with("200"), "{check}: {status}");
    }
}

/// This test takes as long as a silent connection may last.
#[tokio::test]
async fn connection_without_requests_is_closed() {
    let node = Node::start().await;
    let mut client = connect(&node, &format!("{ALIVE}\r\n")).await;
    assert_eq!(status(&mut client).await, "200");
    // One connection sends nothing, the other an incomplete head.
    for mut silent in join_all(["", ALIVE].map(|text| connect(&node, text))).await {
        let ended =
            tokio::time::timeout(TIMEOUT, silent.read(&mut [0])).await.expect("the node closes the connection");
        assert_eq!(ended.expect("an end"), 0);
    }
    // A client that has sent a request may be silent for longer.
    client.write_all(format!("{ALIVE}connection: close\r\n\r\n").as_bytes()).await.expect("the node reads");
    let mut rest = String::new();
    let read = tokio::time::timeout(TIMEOUT, client.read_to_string(&mut rest)).await.expect("an end in time");
    read.expect("an end");
    assert!(rest.contains("HTTP/1.1 200 "), "{rest}");
}

#[tokio::test]
async fn unknown_token_without_a_leader_gets_503() {
    let (node, admin) = start_with_auth().await;
    let joins = Settings { auth: Some(true), join: Some(vec![node.peer_address.clone()]), ..Settings::default() };
    let other = Node::start_with(joins).await;
    let both_vote = async || {
        let status = ask(&node, &admin, Method::GET, "/api/cluster/status").await.body;
        let members = status["members"].as_array().map(Vec::as_slice).unwrap_or_default();
        members.len() == 2 && members.iter().all(|member| member["role"] == "voter")
    };
    node.until("both vote", both_vote).await;
    other.stop().await.expect("the node stops cleanly");
    let alone = async || {
        let latest = node.request(Method::GET, "/api/owner-keys").header("x-request-timeout-ms", "1000");
        answer(latest.bearer_auth(&admin)).await.code() == "no_leader"
    };
    node.until("the node notices that it has no quorum", alone).await;

    let (_, secret) = admin.rsplit_once('-').expect("prefix, id and secret");
    let unknown = format!("rctoken-00000000000000ff-{secret}");
    // These are more requests than may wait for the leader at once.
    for refused in join_all((0..200).map(|_| ask(&node, &unknown, Method::GET, "/api/services"))).await {
        assert_eq!(refused.status, 503, "{refused:?}");
    }
}
