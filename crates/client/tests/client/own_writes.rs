//! A client finds its own writes until the registry has lost them.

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
    let read = async || client.instances(&DiscoverQuery::default()).await.expect("an answer");
    read().await;
    client.deregister("web-1", None).await.expect("an answer");
    read().await;
    restored.store(true, Ordering::SeqCst);
    read().await;
    read().await;
    stub.lines().into_iter().filter(|line| line.starts_with(READ)).collect()
}

#[tokio::test]
async fn read_waits_for_own_writes_until_the_registry_has_lost_them() {
    for (status, code) in [(410, "revision_compacted"), (504, "revision_not_reached")] {
        let lines = reads(move |request, is_restored| {
            if request.line.starts_with("DELETE") {
                return deregistered(json!({"rollcall-revision": 41, "rollcall-epoch": 0}));
            }
            match is_restored && request.line.contains("min_revision") {
                true => Reaction::Answer(status, problem(status, code, None)),
                false => empty_registry(json!({"rollcall-revision": 50, "rollcall-epoch": 0})),
            }
        });
        let after_write = format!("{READ}?min_revision=41&epoch=0");
        assert_eq!(lines.await, [READ, &after_write, &after_write, READ, READ], "{code}");
    }
}
