//! Whole lists that many clients share, by the example of Prometheus' service discovery.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use futures_util::future::join_all;
use reqwest::Method;
use serde_json::json;

use crate::node::{Answer, Node, answer};

/// More instances than a node encodes on the thread that answers the client.
const INSTANCES: usize = 100;

async fn register(node: &Node, id: &str, name: &str, url: &str) {
    let body = json!({"id": id, "name": name, "url": url, "ttl_ms": 600_000});
    let registered = node.register(body).await;
    assert!(registered.status < 300, "{registered:?}");
}

async fn targets(node: &Node, name: &str) -> Answer {
    let found = node.get(&format!("/sd/prometheus?name={name}")).await;
    assert_eq!(found.status, 200, "{found:?}");
    found
}

fn address(found: &Answer, n: usize) -> &str {
    found.body[n]["targets"][0].as_str().unwrap_or_else(|| panic!("{n} in {found:?}"))
}

/// How many lists the node has encoded, and how many clients got one without another encoding.
pub(crate) async fn encoded_and_shared(node: &Node) -> [u64; 2] {
    [node.metric("rollcall_answers_encoded_total").await, node.metric("rollcall_answers_shared_total").await]
}

#[tokio::test]
async fn many_clients_need_one_encoding() {
    let node = Node::start().await;
    let ids: Vec<_> = (0..INSTANCES).map(|n| format!("web-{n:03}")).collect();
    join_all(ids.iter().map(|id| register(&node, id, "web", "http://a"))).await;
    let found = join_all((0..200).map(|_| targets(&node, "web"))).await;
    let tag = found[0].header("etag").to_owned();
    assert!(found.iter().all(|each| each.body == found[0].body && each.header("etag") == tag));
    assert_eq!(found[0].body.as_array().map(Vec::len), Some(INSTANCES));
    assert_eq!(encoded_and_shared(&node).await, [1, 199]);

    // Another service does not matter.
    register(&node, "db-1", "db", "http://a").await;
    let later = targets(&node, "web").await;
    assert_eq!((later.header("etag"), later.revision()), (tag.as_str(), found[0].revision() + 1));
    let known = node.request(Method::GET, "/sd/prometheus?name=web").header("if-none-match", &tag);
    assert_eq!(answer(known.try_clone().expect("it has no body")).await.status, 304);
    assert_eq!(encoded_and_shared(&node).await, [1, 201]);

    register(&node, "web-000", "web", "http://b").await;
    let changed = answer(known).await;
    assert_eq!((changed.status, address(&changed, 0), address(&changed, 1)), (200, "b:80", "a:80"));
    assert_ne!(changed.header("etag"), tag);
    assert_eq!(node.delete("/api/services/web-000").await.status, 200);
    assert_eq!(address(&targets(&node, "web").await, 0), "a:80");
    assert_eq!(encoded_and_shared(&node).await, [3, 201]);
}

#[tokio::test]
async fn p8_acknowledged_change_is_in_every_later_answer() {
    const CHANGES: usize = 50;
    let node = Node::start().await;
    register(&node, "web-1", "web", "http://h:1").await;
    let port = async || {
        let found = targets(&node, "web").await;
        address(&found, 0).strip_prefix("h:").and_then(|port| port.parse::<usize>().ok()).expect("a port")
    };
    let is_over = AtomicBool::new(false);
    let writing = async {
        for n in 2..=CHANGES {
            register(&node, "web-1", "web", &format!("http://h:{n}")).await;
            assert_eq!(port().await, n);
        }
        is_over.store(true, SeqCst);
    };
    // The other clients make the node encode and share answers all the time.
    let reading = join_all((0..8).map(async |_| {
        let mut last = 1;
        while !is_over.load(SeqCst) {
            let seen = port().await;
            assert!(seen >= last, "{seen} after {last}");
            last = seen;
        }
    }));
    tokio::join!(writing, reading);
}
