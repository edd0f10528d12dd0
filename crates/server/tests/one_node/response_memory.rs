//! Large responses take their memory from a budget before they are built.

use futures_util::future::join_all;
use h2::RecvStream;
use reqwest::{Method, Response};
use serde_json::json;
use tokio::net::TcpStream;

use crate::events::Events;
use crate::node::{Node, answer};

const INSTANCES: usize = 150;

/// Gives a tenant instances whose page takes 9 MB, which is more than a connection buffers.
async fn fill(node: &Node, tenant: &str) {
    let register = |n| {
        let body = json!({"id": format!("big-{n}"), "name": "big", "url": "http://h:80", "ttl_ms": 600_000,
            "metadata": {"note": "x".repeat(60_000)}});
        let request = node.request(Method::POST, "/api/services/register").header("x-tenant-id", tenant);
        answer(request.header("x-request-timeout-ms", 60_000).json(&body))
    };
    assert!(join_all((0..INSTANCES).map(register)).await.iter().all(|registered| registered.status == 201));
}

/// Returns the response with its body still unread.
async fn ask(node: &Node, tenant: &str, path: &str, timeout_ms: u64) -> Response {
    let request = node.request(Method::GET, path).header("x-tenant-id", tenant);
    request.header("x-request-timeout-ms", timeout_ms).send().await.expect("a response")
}

/// Less than the time after which a node closes every connection that reads nothing.
const WAIT_MS: u64 = 25_000;

/// Asks on a new connection of HTTP/2, whose window keeps the response at the node until it is read. The timeout is too
/// short for the node to give up another response. None if the node refuses.
async fn ask_by_http2(node: &Node, path: &str) -> Option<RecvStream> {
    let stream = TcpStream::connect(node.base.trim_start_matches("http://")).await.expect("a connection");
    let (mut requests, connection) = h2::client::handshake(stream).await.expect("HTTP/2");
    tokio::spawn(connection);
    let request = hyper::Request::get(format!("{}{path}", node.base)).header("x-request-timeout-ms", 90);
    let sent = requests.send_request(request.body(()).expect("a valid request"), true);
    let response = sent.expect("a free stream").0.await.expect("a response");
    response.status().is_success().then(|| response.into_body())
}

async fn is_complete(mut body: RecvStream) -> bool {
    while let Some(part) = body.data().await {
        if part.and_then(|part| body.flow_control().release_capacity(part.len())).is_err() {
            return false;
        }
    }
    true
}

#[tokio::test]
async fn p11_equal_large_lookups_share_a_page() {
    let node = Node::start().await;
    fill(&node, "default").await;
    let round = async || {
        for response in join_all((0..10).map(|_| ask(&node, "default", "/api/services?limit=1000", 60_000))).await {
            assert_eq!(response.status(), 200);
            assert!(response.content_length() > Some(9_000_000));
        }
        node.metric("rollcall_pages_shared_total").await > 0
    };
    node.until("clients share a page", round).await;
}

#[tokio::test]
async fn p10_p11_unread_pages_yield_to_the_requests_of_their_tenant_only() {
    let node = Node::start_for_tenants(&["slow", "other"]).await;
    tokio::join!(fill(&node, "slow"), fill(&node, "other"));
    let mut unread = Vec::new();
    // A tenant has memory for five of these.
    for path in ["/api/services?limit=1000", "/api/services?task=big&limit=1000", "/api/changes?limit=1000"].repeat(3)
    {
        unread.push(ask(&node, "slow", path, WAIT_MS).await.error_for_status().expect(path));
    }
    assert!(unread.remove(0).bytes().await.is_err(), "the node gave up the oldest response");
    let of_other = ask(&node, "other", "/api/services?limit=1000", WAIT_MS).await;
    for _ in 0..6 {
        unread.push(ask(&node, "slow", "/api/services?limit=1000", WAIT_MS).await.error_for_status().unwrap());
    }
    assert!(of_other.bytes().await.is_ok_and(|body| body.len() > 9_000_000));
}

#[tokio::test]
async fn p11_overview_waits_for_memory_and_small_gzip_list_needs_none() {
    let node = Node::start().await;
    fill(&node, "default").await;
    for batch in 0..20 {
        let name = |n| if batch < 4 { "web".to_owned() } else { format!("s-{batch}-{n}") };
        let url = |n| format!("http://h{batch}-{n}:80");
        let body = |n| json!({"name": name(n), "url": url(n), "ttl_ms": 600_000});
        assert!(join_all((0..50).map(|n| node.register(body(n)))).await.iter().all(|answer| answer.status == 201));
    }
    let mut unread = Vec::new();
    while let Some(body) = ask_by_http2(&node, "/api/services?name=big&limit=3").await {
        unread.push(body);
        assert!(unread.len() < 50, "a tenant has no memory for so many");
    }
    let list = node.request(Method::GET, "/v1/health/service/web").header("accept-encoding", "gzip");
    assert_eq!(list.send().await.unwrap().headers()["content-encoding"], "gzip");
    if let Some(oldest) = unread.drain(..unread.len().min(1)).next() {
        assert!(is_complete(oldest).await, "the list needed the memory of no other response");
    }
    unread.extend(ask_by_http2(&node, "/api/services?name=big&limit=3").await);
    let overview = ask(&node, "default", "/api/groups?limit=1000", WAIT_MS).await;
    assert_eq!(overview.status(), 200);
    assert!(overview.content_length() > Some(200_000), "it is longer than one of the pages");
}

#[tokio::test]
async fn p9_p11_watcher_gets_its_snapshot_beside_many_that_read_nothing() {
    let node = Node::start().await;
    fill(&node, "default").await;
    let _stalled = join_all((0..30).map(|_| ask(&node, "default", "/api/services/watch", 60_000))).await;
    let mut events = Events::watch(&node, "").await;
    for _ in 0..INSTANCES {
        let event = events.next().await.expect("an event");
        assert_eq!(event.data["service"]["metadata"]["note"].as_str().map(str::len), Some(60_000));
    }
    assert_eq!(events.next().await.expect("an event").event, "synced");
}
