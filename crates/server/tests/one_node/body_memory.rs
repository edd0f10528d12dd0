//! The memory that a node allocates for a body. `extended/body_shapes.rs` tries each shape on each route.
//!
//! The allocator counts for the whole process, and nextest gives each test its own.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures_util::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};

use crate::envoy_client::Stream;
use crate::node::{Answer, Node, answer};

static IN_USE: AtomicUsize = AtomicUsize::new(0);
static PEAK: AtomicUsize = AtomicUsize::new(0);

struct Counting;

#[allow(unsafe_code)] // The trait is unsafe. This implementation only counts and calls the system allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let in_use = IN_USE.fetch_add(layout.size(), Ordering::Relaxed) + layout.size();
        PEAK.fetch_max(in_use, Ordering::Relaxed);
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        IN_USE.fetch_sub(layout.size(), Ordering::Relaxed);
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// Returns the most additional memory that was in use during `work`, and its result.
pub(crate) async fn peak<T>(work: impl Future<Output = T>) -> (usize, T) {
    let before = IN_USE.load(Ordering::Relaxed);
    PEAK.store(before, Ordering::Relaxed);
    let result = work.await;
    (PEAK.load(Ordering::Relaxed).saturating_sub(before), result)
}

pub(crate) async fn send(node: &Node, method: &Method, path: &str, body: Bytes) -> Answer {
    let request = node.request(method.clone(), path).header("content-type", "application/json");
    let request = request.header("accept", "application/json, text/event-stream");
    answer(request.header("x-request-timeout-ms", "60000").body(body)).await
}

#[tokio::test]
async fn p11_card_that_repeats_its_modes_for_each_skill_is_refused_early() {
    let node = Node::start().await;
    let skills: Vec<_> = (0..256).map(|n| json!({"id": format!("s{n}")})).collect();
    let modes = ["m".repeat(200_000)];
    let card = json!({"name": "n", "url": "http://a", "skills": skills, "defaultInputModes": modes});
    let (used, refused) = peak(node.post("/a2a/agents", &card)).await;
    assert_eq!((refused.status, refused.code()), (413, "card_too_large"));
    assert!(used < 8 << 20, "the card took {used} bytes");
}

#[tokio::test]
async fn p11_grpc_message_with_too_many_fields_is_not_decoded() {
    let node = Node::start().await;
    let method = "envoy.service.endpoint.v3.EndpointDiscoveryService/StreamEndpoints";
    let mut stream = Stream::open(&node, method).await.expect("a stream");
    stream.request("", &vec![""; 500_000], "");
    let (used, ended) = peak(stream.next::<()>()).await;
    assert!(format!("{ended:?}").contains("48"), "{ended:?}");
    assert!(used < 8 << 20, "the message took {used} bytes");
}

/// Together they exceed a tenant's part of the memory for texts, and each needs most of its part for trees.
#[tokio::test]
async fn large_registrations_at_once_wait_for_their_turn() {
    let node = Node::start().await;
    let tool = |n: usize| json!({"name": format!("t{n}"), "inputSchema": {"description": "d".repeat(10_000)}});
    let tools: Vec<_> = (0..10).map(|n| tool(n).to_string()).collect();
    let registration = json!({"id": "a", "name": "n", "url": "http://a"});
    let body: Value = json!({"registration": registration, "mcp": {"transport": "sse", "tools": tools}});
    let body = Bytes::from(body.to_string() + &" ".repeat(2 << 20));
    let all = join_all((0..18).map(|_| send(&node, &Method::POST, "/api/sources", body.clone())));
    for answered in all.await {
        assert!(answered.status < 300, "{} {}", answered.status, answered.body["detail"]);
    }
}
