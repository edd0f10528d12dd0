//! A client finds its own writes at a node that is too old to know epochs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rollcall_client::{Client, DiscoverQuery};
use serde_json::{Value, json};

use crate::stub::{Reaction, ReceivedRequest, Stub, problem};

const READ: &str = "GET /api/services";

fn empty_registry(headers: Value) -> Reaction {
    let body = json!({
        "services": [], "total_count": 0, "search_time_ms": 0.1, "federated_results": false, "local_count": 0,
        "federated_count": 0, "revision": 7, "headers": headers,
    });
    Reaction::Answer(200, body)
}

fn deregistered(headers: Value) -> Reaction {
    let body = json!({"service_id": "web-1", "deregistered": true, "revision": 41, "headers": headers});
    Reaction::Answer(200, body)
}

/// Reads, writes and reads, and reads twice after the restore. Returns the lines of the reads.
async fn reads(react: impl Fn(&ReceivedRequest, bool) -> Reaction + Send + Sync + 'static) -> Vec<String> {
    let restored = Arc::new(AtomicBool::new(false));
    let is_restored = restored.clone();
    let stub = Stub::start(move |request, _| react(request, is_restored.load(Ordering::SeqCst))).await;
    let client =
        Client::builder().endpoint(&stub.endpoint).timeout(Duration::from_secs(60)).build().expect("a client");
    let read = async || client.discover(&DiscoverQuery::default()).await.expect("an answer");
    read().await;
    client.deregister("web-1", None).await.expect("an answer");
    read().await;
    restored.store(true, Ordering::SeqCst);
    read().await;
    read().await;
    stub.lines().into_iter().filter(|line| line.starts_with(READ)).collect()
}

#[tokio::test]
async fn read_at_an_older_node_waits_for_own_writes_without_an_epoch() {
    let lines = reads(|request, is_restored| {
        if request.line.starts_with("DELETE") {
            // A newer node answered the write.
            return deregistered(json!({"rollcall-revision": 41, "rollcall-epoch": 0}));
        }
        if request.line.contains("epoch") {
            let mut refusal = problem(400, "invalid_request", None);
            refusal["errors"] = json!([{"field": "epoch", "message": "unknown parameter"}]);
            return Reaction::Answer(400, refusal);
        }
        match is_restored && request.line.contains("min_revision") {
            true => Reaction::Answer(504, problem(504, "revision_not_reached", None)),
            false => empty_registry(json!({"rollcall-revision": 50})),
        }
    });
    let [with_epoch, without] =
        ["?min_revision=41&epoch=0", "?min_revision=41"].map(|query| format!("{READ}{query}"));
    let (with_epoch, without) = (with_epoch.as_str(), without.as_str());
    let expected = [READ, with_epoch, without, with_epoch, without, READ, READ];
    assert_eq!(lines.await, expected);
}
