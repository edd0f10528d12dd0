//! A watcher that reads nothing for a while. `.config/nextest.toml` gives the tests of this module the whole machine.

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::events::Events;
use crate::federation::{FakeCluster, web};
use crate::federation_watch::{FEDERATED, describe, next_events, send_registrations};
use crate::node::{Node, TIMEOUT};

#[tokio::test]
async fn p11_stalled_watcher_gets_a_new_snapshot_and_keeps_its_stream() {
    // These are more changes than the history and the connection can hold.
    const CHANGES: u64 = 1_200;
    const AT_ONCE: u64 = 60;
    let west = Node::start().await;
    let mut origin = FakeCluster::add_to(&west, json!({})).await;
    origin.send_empty_snapshot(&west).await;
    let padding = "x".repeat(40_000);
    let large = |n: u64| {
        let mut service = web("big", "public");
        service["url"] = format!("http://h/{n}").into();
        service["metadata"] = json!({ "p": padding });
        service
    };
    send_registrations(&mut origin, &west, 2, "default", vec![large(0), web("small", "public")]).await;
    let mut events = Events::watch(&west, FEDERATED).await;
    assert_eq!(next_events(&mut events, 3).await, ["snapshot big east", "snapshot small east", "synced 0-0"]);
    for first in (0..CHANGES).step_by(AT_ONCE as usize) {
        let services = (first..first + AT_ONCE).map(|n| large(n + 1)).collect();
        send_registrations(&mut origin, &west, first + 4, "default", services).await;
    }
    let (mut changes, mut snapshots, mut url) = (0, Vec::new(), Value::Null);
    while url != format!("http://h/{CHANGES}") {
        let event = tokio::time::timeout(TIMEOUT, events.next()).await.expect("an event in time");
        let event = event.expect("the stream does not end");
        match event.event.as_str() {
            "change" => changes += 1,
            "snapshot" | "synced" => snapshots.push(describe(&event)),
            _ => {}
        }
        if event.data["service"]["id"] == "big" {
            url = event.data["service"]["url"].clone();
        }
    }
    assert!(changes < CHANGES, "the node kept all changes in memory");
    if snapshots.last().is_some_and(|last| last == "snapshot big east") {
        snapshots.extend(next_events(&mut events, 2).await);
    }
    let rounds: Vec<_> = snapshots.chunks(3).collect();
    assert!(!rounds.is_empty(), "{changes} changes and no snapshot");
    for round in rounds {
        assert_eq!(round, ["snapshot big east", "snapshot small east", "synced 0-0"]);
    }
    let metrics = west.get("/metrics").await.body;
    assert!(metrics.as_str().expect("text").contains("rollcall_watch_resyncs_total 0"), "{metrics}");
}

/// Makes changes of 60 KB each, which fill the buffers of the connection and the feed.
async fn fill(node: &Node, count: usize) {
    let padding = "x".repeat(60_000);
    for n in 0..count {
        let body = json!({"id": "big", "name": "big", "url": format!("http://h/{n}"), "metadata": {"p": padding},
            "ttl_ms": 600_000});
        assert!(node.register(body).await.status < 300);
    }
}

#[tokio::test]
async fn p9_p11_stalled_watcher_is_cut_off_without_effect_on_others() {
    const CHANGES: usize = 300;
    let node = Node::start().await;
    let mut stalled = TcpStream::connect(node.base.trim_start_matches("http://")).await.unwrap();
    stalled
        .write_all(b"GET /api/services/watch?name=big HTTP/1.1\r\nhost: h\r\nconnection: close\r\n\r\n")
        .await
        .unwrap();
    let mut head = [0; 15];
    stalled.read_exact(&mut head).await.unwrap();
    assert_eq!(&head, b"HTTP/1.1 200 OK");

    let mut reader = Events::watch(&node, "?name=big").await;
    let reading = async {
        let seen = reader.summaries(CHANGES + 1).await;
        assert_eq!(seen[0], "synced r0");
        for (n, summary) in seen[1..].iter().enumerate() {
            assert_eq!(summary.rsplit_once(' ').unwrap().1, format!("r{}", n + 1));
        }
    };
    tokio::join!(reading, fill(&node, CHANGES));

    let mut rest = Vec::new();
    tokio::time::timeout(TIMEOUT, stalled.read_to_end(&mut rest)).await.expect("the stream ends").unwrap();
    let text = String::from_utf8(rest).unwrap();
    let seen = text.matches("event: change").count();
    assert!(seen < CHANGES, "the node kept all changes in memory");
    let (_, resync) = text.split_once("event: resync").expect("the stream ends with `resync`");
    assert!(resync.contains(&format!(r#"data: {{"revision":{seen}}}"#)), "{seen} changes, then {resync}");
    let metrics = node.get("/metrics").await.body;
    assert!(metrics.as_str().unwrap().contains("rollcall_watch_resyncs_total 1"), "{metrics}");

    // The client resumes after the last event that it received.
    let mut resumed = Events::watch(&node, &format!("?name=big&from_revision={seen}")).await;
    let last = resumed.summaries(CHANGES - seen).await.pop().unwrap();
    assert_eq!(last, format!("updated big r{CHANGES}"));
}
