//! P9, P10, P11: event streams and long polls.

use reqwest::Method;
use rollcall_server::Settings;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;

use crate::events::Events;
use crate::node::{Node, answer};

fn body(id: &str, url: &str) -> Value {
    json!({"id": id, "name": "web", "url": url, "tags": ["x"], "ttl_ms": 600_000})
}

#[tokio::test]
async fn p9_a_snapshot_then_every_change_and_no_more() {
    let node = Node::start().await;
    node.register(body("a", "http://a")).await;
    node.register(json!({"id": "other", "name": "db", "url": "http://o"})).await;

    let mut events = Events::watch(&node, "?name=web").await;
    assert_eq!(events.header("cache-control"), "no-cache");
    assert_eq!(events.header("rollcall-revision"), "2");
    assert!(!events.header("rollcall-staleness-ms").is_empty());
    let first = events.next().await.unwrap();
    assert_eq!((first.summary().as_str(), first.id.as_str()), ("snapshot a r2", ""));
    let mut expected = first.data["service"].clone();
    expected["renewed_by"] = json!("heartbeats");
    assert_eq!(still(expected), still(node.get("/api/services/a").await.body));
    let synced = events.next().await.unwrap();
    assert_eq!((synced.summary().as_str(), synced.id.as_str()), ("synced r2", "0-2"));

    let heartbeat = async |body: Value| node.post("/api/services/a/heartbeat", &body).await;
    // These requests change nothing.
    heartbeat(json!({})).await;
    heartbeat(json!({"status": "active"})).await;
    node.register(body("a", "http://a")).await;
    // These do.
    heartbeat(json!({"status": "degraded"})).await;
    heartbeat(json!({"metadata": {"load": "1"}})).await;
    node.register(body("a", "http://b")).await;
    node.register(body("b", "http://b")).await;
    node.register(json!({"id": "b", "name": "db", "url": "http://b"})).await;
    node.delete("/api/services/a").await;
    node.register(json!({"id": "c", "name": "web", "url": "http://c", "ttl_ms": 1000})).await;
    let expected = [
        "status_changed a r3",
        "updated a r4",
        "updated a r5",
        "registered b r6",
        "left b r7",
        "deregistered a r8",
        "registered c r9",
        "expired c r10",
    ];
    let mut seen = Vec::new();
    while seen.len() < expected.len() {
        let event = events.next().await.unwrap();
        if event.event == "bookmark" {
            continue;
        }
        assert_eq!(event.event, "change");
        assert_eq!(event.id, format!("0-{}", event.data["revision"]));
        assert_eq!(event.data["type"], "service_update");
        assert!(event.data["timestamp"].as_str().unwrap().ends_with('Z'));
        seen.push((event.summary(), event.data));
    }
    assert_eq!(seen.iter().map(|(summary, _)| summary.as_str()).collect::<Vec<_>>(), expected);
    // `left` shows the instance as it last matched, and `deregistered` as it was at the end.
    assert_eq!(seen[4].1["service"]["name"], "web");
    assert_eq!(seen[5].1["service"]["url"], "http://b");
    assert_eq!(seen[7].1["service"]["lease"]["expires_in_ms"], 0);
    node.stop().await.unwrap();
    assert_eq!(events.next().await, None, "a stopping node ends its streams");
}

/// A service object without the members that time changes.
fn still(mut service: Value) -> Value {
    service["lease"]["expires_in_ms"].take();
    service["heartbeat"].take();
    service
}

#[tokio::test]
async fn p9_an_offline_instance_leaves_and_comes_back() {
    let node = Node::start().await;
    let mut usual = Events::watch(&node, "").await;
    let mut all = Events::watch(&node, "?status=active,offline").await;
    let body = json!({"id": "a", "name": "web", "url": "http://a", "ttl_ms": 1000, "reap_after_ms": 600_000});
    node.register(body).await;
    for events in [&mut usual, &mut all] {
        assert_eq!(events.summaries(2).await, ["synced r0", "registered a r1"]);
    }
    assert_eq!(usual.summaries(1).await, ["left a r2"]);
    assert_eq!(all.summaries(1).await, ["status_changed a r2"]);
    let shown = node.get("/api/services/a").await.body;
    assert!(shown["removed_at"].as_str() > shown["status_since"].as_str(), "{shown}");
    node.post("/api/services/a/heartbeat", &json!({})).await;
    for events in [&mut usual, &mut all] {
        assert_eq!(events.summaries(1).await, ["status_changed a r3"]);
    }
}

#[tokio::test]
async fn p9_resumes_after_any_revision_that_is_known() {
    let node = Node::start_with(Settings { history_changes_max: Some(4), ..Node::founder() }).await;
    for n in 1..=6 {
        node.register(body(&format!("i{n}"), "http://i")).await;
    }
    let mut events = Events::watch(&node, "?from_revision=4").await;
    assert_eq!(events.summaries(2).await, ["registered i5 r5", "registered i6 r6"]);
    let present = events.next().await.unwrap();
    assert_eq!((present.event.as_str(), present.id.as_str()), ("bookmark", "0-6"));

    let watch = |from: &'static str| node.request(Method::GET, "/api/services/watch").header("last-event-id", from);
    // `Last-Event-ID` overrides the query parameter.
    let both = node.request(Method::GET, "/api/services/watch?from_revision=2").header("last-event-id", "0-5");
    assert_eq!(Events::open(both).await.summaries(1).await, ["registered i6 r6"]);
    assert_eq!(Events::open(watch("")).await.summaries(1).await, ["snapshot i1 r6"]);
    assert_eq!(Events::open(watch("0-6")).await.next().await.unwrap().summary(), "bookmark r6");

    // After any status but 200, a browser would never connect again.
    let browser = |from: &'static str| watch(from).header("accept", "text/event-stream");
    for gone in ["0-1", "0-0", "7-6"] {
        assert_eq!(Events::open(browser(gone)).await.summaries(1).await, ["snapshot i1 r6"], "{gone}");
    }
    for gone in ["0-1", "0-0", "7-6"] {
        let refused = answer(watch(gone)).await;
        assert_eq!((refused.status, refused.code()), (410, "revision_compacted"), "{gone}");
    }
    for bad in ["6", "0-", "-6", "0-6-1", "a-b", "0-+6"] {
        let refused = answer(watch(bad)).await;
        assert_eq!((refused.status, refused.faults()), (400, vec!["Last-Event-ID"]), "{bad}");
    }
    let long = "x".repeat(9_000);
    for path in [format!("/api/services/watch?name={long}"), format!("/api/services?name={long}&after_revision=0")] {
        let refused = node.get(&path).await;
        assert_eq!((refused.status, refused.faults().pop()), (400, Some("query")));
    }
    let refused = node.get("/api/services/watch?limit=1&from_revision=x&color=red").await;
    assert_eq!((refused.status, refused.faults()), (400, vec!["from_revision", "color", "limit"]));
}

#[tokio::test]
async fn p9_a_revision_that_is_not_there_yet_is_waited_for() {
    let node = Node::start().await;
    let early = node.request(Method::GET, "/api/services/watch?from_revision=2");
    let refused = answer(early.try_clone().unwrap().header("x-request-timeout-ms", "50")).await;
    assert_eq!((refused.status, refused.code()), (504, "revision_not_reached"));
    let opening = tokio::spawn(Events::open(early));
    for n in 1..=3 {
        node.register(body(&format!("i{n}"), "http://i")).await;
    }
    assert_eq!(opening.await.unwrap().summaries(1).await, ["registered i3 r3"]);
}

/// This test takes as long as a node waits for a revision.
#[tokio::test]
async fn browser_gets_a_snapshot_if_its_revision_never_comes() {
    let node = Node::start().await;
    node.register(body("a", "http://a")).await;
    // Its last event is from a registry that had this address before.
    let browser = node.request(Method::GET, "/api/services/watch").header("last-event-id", "0-900");
    let mut events = Events::open(browser.header("accept", "text/event-stream")).await;
    assert_eq!(events.summaries(2).await, ["snapshot a r1", "synced r1"]);
}

#[tokio::test]
async fn p9_a_restart_forgets_nothing() {
    let dir = tempfile::tempdir().unwrap();
    // The log keeps only a few entries, so the history must come from the checkpoint.
    let settings = || Settings { snapshot_entries: Some(2), log_entries_kept: Some(1), ..Node::founder() };
    let node = Node::serve(dir.path(), settings()).await;
    for n in 1..=3 {
        assert_eq!(node.register(body(&format!("i{n}"), "http://i")).await.status, 201);
    }
    assert_eq!(node.delete("/api/services/i1").await.status, 200);
    for _ in 0..20 {
        assert_eq!(node.post("/api/services/i2/heartbeat", &json!({})).await.status, 200);
    }
    node.stop().await.unwrap();
    let node = Node::serve(dir.path(), settings()).await;
    let mut events = Events::watch(&node, "?from_revision=1").await;
    assert_eq!(events.summaries(3).await, ["registered i2 r2", "registered i3 r3", "deregistered i1 r4"]);
}

#[tokio::test]
async fn p9_a_large_snapshot_shows_one_revision() {
    let node = Node::start().await;
    // This is more than the connection can buffer, so the registry changes before the client has read the snapshot.
    let padding = "x".repeat(60_000);
    for n in 0..300 {
        let id = format!("i{n:03}");
        let mut body = body(&id, "http://i");
        body["metadata"] = json!({ "p": padding });
        assert_eq!(node.register(body).await.status, 201);
    }
    let mut events = Events::watch(&node, "?tags=x").await;
    assert_eq!(events.summaries(1).await, ["snapshot i000 r300"]);
    // This change lies before the current position of the snapshot.
    node.register(body("i000", "http://j")).await;
    node.delete("/api/services/i299").await;
    let mut seen = events.summaries(302).await;
    assert_eq!(seen.split_off(299), ["synced r300", "updated i000 r301", "deregistered i299 r302"]);
    assert!(
        seen.iter().enumerate().all(|(n, summary)| *summary == format!("snapshot i{:03} r300", n + 1)),
        "{seen:?}"
    );
}

#[tokio::test]
async fn p10_tenants_do_not_see_each_other() {
    let node = Node::start().await;
    let of = |tenant: &'static str, id: &'static str| {
        let request = node.request(Method::POST, "/api/services/register").header("x-tenant-id", tenant);
        answer(request.json(&body(id, "http://i")))
    };
    let watch = |tenant: &'static str, query: &str| {
        let path = format!("/api/services/watch{query}");
        Events::open(node.request(Method::GET, &path).header("x-tenant-id", tenant))
    };
    of("one", "a").await;
    of("two", "a").await;
    let (mut one, mut two) = (watch("one", "").await, watch("two", "?from_revision=0").await);
    of("two", "b").await;
    of("one", "c").await;
    assert_eq!(one.summaries(3).await, ["snapshot a r2", "synced r2", "registered c r4"]);
    assert_eq!(two.summaries(2).await, ["registered a r2", "registered b r3"]);
}

#[tokio::test]
async fn p11_watchers_are_counted_and_limited() {
    let limits = Settings { watchers_max: Some(4), tenant_watchers_max: Some(2), ..Node::founder() };
    let node = Node::start_with(limits).await;
    let watch = |tenant: &'static str| node.request(Method::GET, "/api/services/watch").header("x-tenant-id", tenant);
    let first = Events::open(watch("one")).await;
    let second = Events::open(watch("one")).await;
    let refused = answer(watch("one")).await;
    assert_eq!((refused.status, refused.code()), (429, "too_many_watchers"));
    assert_eq!(refused.header("retry-after"), "1");
    let _others = [Events::open(watch("two")).await, Events::open(watch("three")).await];
    let refused = answer(watch("four")).await;
    assert!(refused.body["detail"].as_str().unwrap().contains("this node already has 4 watchers"), "{refused:?}");
    let metrics = node.get("/metrics").await;
    assert_eq!(metrics.status, 200);
    let metrics = metrics.body.as_str().unwrap().to_owned();
    for line in ["rollcall_watchers 4", "rollcall_watch_feeds 3", "rollcall_watchers_refused_total 2"] {
        assert!(metrics.lines().any(|l| l == line), "{line} in {metrics}");
    }
    // The place is free as soon as the connection is closed.
    drop((first, second));
    node.until("there is room again", async || watch("one").send().await.unwrap().status() == 200).await;
}

/// This client closes only its own side, so no write of a bookmark would ever fail.
#[tokio::test]
async fn closed_connection_ends_its_watch_without_a_failed_write() {
    let node = Node::start().await;
    let mut client = tokio::net::TcpStream::connect(node.base.trim_start_matches("http://")).await.unwrap();
    client.write_all(b"GET /api/services/watch HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n").await.unwrap();
    let has = async |line: &str| node.get("/metrics").await.body.as_str().unwrap().lines().any(|l| l == line);
    node.until("the watch begins", async || has("rollcall_watchers 1").await).await;
    client.shutdown().await.unwrap();
    node.until("the watch ends", async || has("rollcall_watchers 0").await).await;
}

#[tokio::test]
async fn long_poll_answers_after_a_change() {
    let node = Node::start().await;
    node.register(body("a", "http://a")).await;
    let ids = |answer: &crate::node::Answer| {
        let services = answer.body["services"].as_array().unwrap();
        services.iter().map(|service| service["id"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    // The change is older than the poll.
    let poll = node.get("/api/services?name=web&after_revision=0&wait_ms=60000").await;
    assert_eq!((ids(&poll), poll.body["revision"].as_u64()), (vec!["a".to_owned()], Some(1)));
    // There is no change.
    let poll = node.get("/api/services?name=web&after_revision=1&wait_ms=50").await;
    assert_eq!((ids(&poll), poll.revision()), (vec!["a".to_owned()], 1));
    // The change happens during the poll. Changes that the filter does not match are ignored.
    let waiting = answer(node.request(Method::GET, "/api/services?name=web&after_revision=1&wait_ms=60000"));
    let (poll, ()) = tokio::join!(waiting, async {
        node.register(json!({"id": "o", "name": "db", "url": "http://o"})).await;
        node.register(body("b", "http://b")).await;
    });
    assert_eq!((ids(&poll), poll.revision()), (vec!["a".to_owned(), "b".to_owned()], 3));
    // A deregistration is a change too.
    let waiting = answer(node.request(Method::GET, "/api/services?name=web&after_revision=3&wait_ms=60000"));
    let (poll, _) = tokio::join!(waiting, node.delete("/api/services/a"));
    assert_eq!(ids(&poll), ["b"]);

    let refused = node.get("/api/services?after_revision=100&wait_ms=5").await;
    assert_eq!((refused.status, refused.code()), (504, "revision_not_reached"));
    let refused = node.get("/api/services?wait_ms=5").await;
    assert_eq!((refused.status, refused.faults()), (400, vec!["wait_ms"]));
    let refused = node.get("/api/services?after_revision=1&cursor=x&wait_ms=300001").await;
    assert_eq!((refused.status, refused.faults()), (400, vec!["wait_ms", "after_revision"]));
}
