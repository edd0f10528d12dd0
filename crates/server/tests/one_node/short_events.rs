//! P9: short events cost what has changed, and tell a watcher the same as whole ones.

use std::collections::HashMap;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use reqwest::Method;
use rollcall_client::{Client, Directory, Filters};
use serde_json::{Value, json};

use crate::events::{Event, Events};
use crate::federation_watch::start_federated;
use crate::node::{Node, until};

/// A watcher that follows the manual's steps for short events.
struct ShortWatcher {
    events: Events,
    known: HashMap<String, Value>,
    /// The data of all events, as they came.
    bytes: usize,
    short_count: usize,
}

impl ShortWatcher {
    async fn open(node: &Node, query: &str) -> Self {
        let request = node.request(Method::GET, &format!("/api/services/watch{query}"));
        let events = Events::open(request.header("rollcall-events", "short")).await;
        Self { events, known: HashMap::new(), bytes: 0, short_count: 0 }
    }

    /// The next snapshot or change, completed.
    async fn next(&mut self) -> Event {
        let mut event = next_instance(&mut self.events).await;
        self.bytes += event.data.to_string().len();
        let base = event.data.as_object_mut().expect("an object").shift_remove("base");
        let is_gone = matches!(event.data["update_type"].as_str(), Some("left" | "deregistered" | "expired"));
        let service = &mut event.data["service"];
        let origin = service["origin"].clone();
        if let Some(base) = base {
            self.short_count += 1;
            let known = &self.known[&format!("{} {origin}", base["id"])];
            assert_eq!(known["revision"], base["revision"]);
            for member in base["members"].as_array().expect("a list").iter().filter_map(Value::as_str) {
                let own = std::mem::replace(&mut service[member], known[member].clone());
                if member == "metadata" {
                    let changed = own.as_object().expect("an object").clone();
                    service[member].as_object_mut().expect("an object").extend(changed);
                }
            }
        }
        let key = format!("{} {origin}", service["id"]);
        match is_gone {
            true => self.known.remove(&key),
            false => self.known.insert(key, service.clone()),
        };
        event
    }

    /// Reads so many events, and returns their size.
    async fn bytes_of(&mut self, count: usize) -> usize {
        self.bytes = 0;
        for _ in 0..count {
            self.next().await;
        }
        self.bytes
    }
}

async fn next_instance(events: &mut Events) -> Event {
    loop {
        let event = events.next().await.expect("the stream goes on");
        if event.data.get("service").is_some() {
            return event;
        }
    }
}

/// Without the members that depend on when the node has written the event.
fn timeless(mut service: Value) -> Value {
    service["lease"]["expires_in_ms"].take();
    service["heartbeat"].take();
    service
}

fn replica(id: &str, tools: &str, tool_count: usize) -> Value {
    let schema = json!({"type": "object", "description": tools.repeat(1_000)});
    let tool = |n| json!({"capability_name": format!("tool-{n}"), "input_schema": schema});
    json!({
        "id": id, "name": "big", "url": format!("http://{id}"), "visibility": "public", "ttl_ms": 600_000,
        "tags": ["in"], "capabilities": Vec::from_iter((0..tool_count).map(tool)), "metadata": {"text": "t".repeat(2_000)},
    })
}

#[tokio::test]
async fn snapshot_loads_and_deploy_send_equal_tools_once() {
    const REPLICAS: usize = 50;
    const TOOLS_BYTES: usize = 45_000;
    const EVENTS_BYTES: usize = REPLICAS * 1_000;
    let node = Node::start().await;
    for n in 0..REPLICAS {
        node.register(replica(&format!("old-{n}"), "a", 40)).await;
    }
    let mut watcher = ShortWatcher::open(&node, "?name=big").await;
    let snapshot = watcher.bytes_of(REPLICAS).await;
    for n in 0..REPLICAS {
        node.post(&format!("/api/services/old-{n}/heartbeat"), &json!({"metadata": {"load": 0.5}})).await;
    }
    let loads = watcher.bytes_of(REPLICAS).await;
    for n in 0..REPLICAS {
        node.register(replica(&format!("new-{n}"), "b", 40)).await;
        node.post(&format!("/api/services/old-{n}/heartbeat"), &json!({"status": "degraded"})).await;
        node.delete(&format!("/api/services/old-{n}")).await;
    }
    let deploy = watcher.bytes_of(3 * REPLICAS).await;
    assert!(snapshot < TOOLS_BYTES + EVENTS_BYTES, "{snapshot}");
    assert!(loads < EVENTS_BYTES, "{loads}");
    assert!(deploy < TOOLS_BYTES + 3 * EVENTS_BYTES, "{deploy}");
}

async fn change_at_random(node: &Node, random: &mut StdRng) {
    let id = format!("i{}", random.random_range(0..4));
    let mut body = replica(&id, ["a", "b"][random.random_range(0..2)], 2);
    let (member, value) = [
        ("tags", json!(["out"])),
        ("tags", json!(["in", "more"])),
        ("capabilities", json!([])),
        ("metadata", json!({})),
        ("metadata", json!({"text": null, "load": "1"})),
        ("endpoints", json!([{"path": "/a", "method": "GET"}])),
        ("auth", json!({"type": "api_key"})),
        ("consumed_events", json!(["a"])),
        ("produced_events", json!(["b"])),
    ]
    .choose(random)
    .cloned()
    .expect("the list is not empty");
    body[member] = value;
    let heartbeat = format!("/api/services/{id}/heartbeat");
    let answer = match random.random_range(0..8) {
        0..3 => node.register(body).await,
        3..5 => node.post(&heartbeat, &json!({"metadata": {"load": random.random_range(0..3)}})).await,
        5 => node.post(&heartbeat, &json!({"metadata": {"text": null}})).await,
        6 => node.post(&heartbeat, &json!({"status": (["active", "degraded"].choose(random))})).await,
        _ => node.delete(&format!("/api/services/{id}")).await,
    };
    assert!(answer.status < 300 || answer.status == 404, "{}", answer.body);
}

#[tokio::test]
async fn p9_short_events_say_the_same_as_whole_ones() {
    const QUERY: &str = "?tags=in&include_federated=true";
    let (east, west) = start_federated().await;
    let random = &mut StdRng::seed_from_u64(7);
    let client = Client::builder().endpoint(&west.base).build().unwrap();
    let filters = Filters { tags: vec!["in".to_owned()], ..Filters::default() };
    let directory = Directory::start(&client, filters);
    let mut whole = Events::watch(&west, QUERY).await;
    let mut short = ShortWatcher::open(&west, QUERY).await;
    // The changes of the two clusters have no common order, so one cluster changes after the other.
    for node in [&east, &west] {
        for _ in 0..150 {
            change_at_random(node, random).await;
        }
        node.register(replica("last", "a", 2)).await;
        short.short_count = 0;
        while compare_next(&mut short, &mut whole).await != "last" {}
        assert!(short.short_count > 30, "{}", short.short_count);
    }
    // A watcher that resumes gets its events from the history instead of the feed.
    let mut whole = Events::watch(&west, "?tags=in&from_revision=0").await;
    let mut resumed = ShortWatcher::open(&west, "?tags=in&from_revision=0").await;
    while compare_next(&mut resumed, &mut whole).await != "last" {}
    assert!(resumed.short_count > 30, "{}", resumed.short_count);

    until("the directory has all changes", async || directory.get("last").is_some()).await;
    assert_eq!(directory.services().len(), resumed.known.len());
    for instance in directory.services().iter() {
        let sent = resumed.known[&format!("{:?} null", instance.id)].clone();
        assert_eq!(timeless(json!(**instance)), timeless(sent));
    }
}

/// Returns the id of the event's instance.
async fn compare_next(short: &mut ShortWatcher, whole: &mut Events) -> Value {
    let (mut completed, mut expected) = (short.next().await, next_instance(whole).await);
    for event in [&mut completed, &mut expected] {
        event.data["service"] = timeless(event.data["service"].take());
    }
    assert_eq!(completed, expected);
    expected.data["service"]["id"].take()
}
