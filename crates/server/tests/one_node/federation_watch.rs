//! Watches that include instances of other clusters.

use reqwest::Method;
use rollcall_server::Settings;
use rollcall_signature::SigningKey;
use serde_json::{Value, json};

use crate::auth::make_token;
use crate::events::{Event, Events};
use crate::federation::{FakeCluster, add_peer, codes, now_ms, until_found, web};
use crate::node::{Node, answer};
use crate::socket::Socket;

/// Describes the next events without bookmarks: kind, instance, cluster and event id.
pub(crate) async fn next_events(events: &mut Events, count: usize) -> Vec<String> {
    let mut described = Vec::new();
    while described.len() < count {
        let event = events.next().await.unwrap_or_else(|| panic!("the stream ended after {described:?}"));
        if event.event != "bookmark" {
            described.push(describe(&event));
        }
    }
    described
}

/// Leaves out the revision, which depends on the other cluster's earlier changes.
pub(crate) fn describe(event: &Event) -> String {
    let kind = event.data["update_type"].as_str().unwrap_or(&event.event);
    let service = &event.data["service"];
    let words = [Some(kind), service["id"].as_str(), service["origin"].as_str(), Some(event.id.as_str())];
    words.into_iter().flatten().filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")
}

fn watch(node: &Node, query: &str) -> reqwest::RequestBuilder {
    node.request(Method::GET, &format!("/api/services/watch{query}"))
}

pub(crate) const FEDERATED: &str = "?include_federated=true";

/// Returns East, and West that receives East's instances.
pub(crate) async fn start_federated() -> (Node, Node) {
    let (east, west) = (Node::start().await, Node::start().await);
    assert_eq!(add_peer(&east, "west", &west, json!({})).await.status, 201);
    assert_eq!(add_peer(&west, "east", &east, json!({})).await.status, 201);
    // From now on, East sends each change as it happens.
    east.until("east sends each change as it happens", async || {
        let status = east.get("/api/federation").await;
        status.body["peers"][0]["sending"]["state"] == "following"
    })
    .await;
    (east, west)
}

fn tagged(id: &str, tag: &str) -> Value {
    let mut service = web(id, "public");
    service["tags"] = json!([tag]);
    service
}

#[tokio::test]
async fn watch_reports_local_and_federated_changes() {
    let (east, west) = start_federated().await;
    east.register(web("before", "public")).await;
    west.register(web("own", "public")).await;
    until_found(&west, &[("before", Some("east")), ("own", None)]).await;

    let (mut both, mut own) = (Events::watch(&west, FEDERATED).await, Events::watch(&west, "").await);
    assert_eq!(next_events(&mut both, 1).await, ["snapshot own"]);
    let shown = both.next().await.expect("a snapshot").data;
    let service = &shown["service"];
    let members = [&service["id"], &service["origin"], &service["stale"], &service["lease"]["id"]];
    assert_eq!(members, [&json!("before"), &json!("east"), &json!(false), &json!(0)]);
    assert_eq!(shown["revision"], 1);
    assert_eq!(next_events(&mut both, 1).await, ["synced 0-1"], "one event ends both snapshots");
    assert_eq!(next_events(&mut own, 2).await, ["snapshot own", "synced 0-1"]);

    let registered = east.register(web("later", "public")).await;
    let event = loop {
        let event = both.next().await.expect("a change");
        if event.event != "bookmark" {
            break event;
        }
    };
    assert_eq!(describe(&event), "registered later east");
    let revisions = [&event.data["revision"], &event.data["service"]["revision"]];
    assert_eq!(revisions, [&registered.body["revision"]; 2], "the revisions are those of its cluster");
    assert!(event.data["timestamp"].as_str().is_some_and(|text| text.ends_with('Z')));

    let heartbeat = json!({"status": "degraded"});
    assert_eq!(east.post("/api/services/later/heartbeat", &heartbeat).await.status, 200);
    assert_eq!(next_events(&mut both, 1).await, ["status_changed later east"]);
    assert_eq!(east.delete("/api/services/before").await.status, 200);
    assert_eq!(next_events(&mut both, 1).await, ["deregistered before east"]);
    west.register(web("new", "public")).await;
    assert_eq!(next_events(&mut both, 1).await, ["registered new 0-2"]);
    assert_eq!(
        next_events(&mut own, 1).await,
        ["registered new 0-2"],
        "without `include_federated` there are local changes only"
    );

    // The local changes after the resume point, and a snapshot of the other cluster.
    let mut resumed = Events::open(watch(&west, FEDERATED).header("last-event-id", "0-1")).await;
    let (mut seen, own) = (Vec::new(), "registered new 0-2".to_owned());
    while !(seen.contains(&own) && seen.iter().any(|event: &String| event.starts_with("synced"))) {
        seen.push(describe(&resumed.next().await.expect("an event")));
    }
    // The number of bookmarks depends on the timing.
    seen.retain(|event| !event.starts_with("bookmark") && !event.starts_with("synced"));
    seen.sort();
    assert_eq!(seen, [own, "snapshot later east".to_owned()]);
    east.register(web("again", "public")).await;
    assert_eq!(next_events(&mut resumed, 1).await, ["registered again east"]);
}

#[tokio::test]
async fn federated_instance_leaves_and_rejoins_a_filter() {
    let (east, west) = start_federated().await;
    let mut events = Events::watch(&west, "?include_federated=true&tags=gpu").await;
    assert_eq!(next_events(&mut events, 1).await, ["synced 0-0"]);
    for tag in ["gpu", "cpu", "gpu", "cpu", "tpu"] {
        east.register(tagged("x", tag)).await;
    }
    east.register(tagged("y", "gpu")).await;
    let expected = ["registered x east", "left x east", "updated x east", "left x east", "registered y east"];
    let mut last = Value::Null;
    for expected in expected {
        let event = loop {
            let event = events.next().await.expect("a change");
            if event.event != "bookmark" {
                break event;
            }
        };
        assert_eq!(describe(&event), expected);
        if expected.starts_with("left") {
            last = event.data["service"]["tags"].clone();
        }
    }
    assert_eq!(last, json!(["gpu"]), "`left` shows the instance as it last matched");
}

#[tokio::test]
async fn instances_of_a_removed_peer_are_deregistered() {
    let (east, west) = start_federated().await;
    for id in ["a", "b"] {
        east.register(web(id, "public")).await;
    }
    until_found(&west, &[("a", Some("east")), ("b", Some("east"))]).await;
    let mut before = Events::watch(&west, FEDERATED).await;
    assert_eq!(next_events(&mut before, 3).await, ["snapshot a east", "snapshot b east", "synced 0-0"]);
    assert_eq!(west.delete("/api/federation/peers/east").await.status, 200);
    let mut after = Events::watch(&west, FEDERATED).await;
    assert_eq!(next_events(&mut after, 1).await, ["synced 0-0"]);
    assert_eq!(next_events(&mut before, 2).await, ["deregistered a east", "deregistered b east"]);
}

/// Sends registrations with consecutive revisions.
pub(crate) async fn send_registrations(
    origin: &mut FakeCluster,
    node: &Node,
    first: u64,
    tenant: &str,
    services: Vec<Value>,
) {
    let numbered = services.into_iter().zip(first..);
    let messages: Vec<_> = numbered
        .map(|(service, revision)| {
            let message = origin.registration(revision, tenant, service);
            origin.sign(message)
        })
        .collect();
    let answer = node.post("/klp/messages", &json!({ "messages": messages })).await;
    assert_eq!(answer.status, 200, "{answer:?}");
    assert!(codes(&answer).iter().all(|code| code == "applied"), "{answer:?}");
}

#[tokio::test]
async fn p10_watchers_get_changes_of_their_own_tenant_only() {
    let west = Node::start().await;
    let mut origin = FakeCluster::add_to(&west, json!({"tenants": {"vertrieb": "sales"}})).await;
    origin.send_empty_snapshot(&west).await;
    send_registrations(&mut origin, &west, 2, "sales", vec![web("x", "public")]).await;
    let of_tenant = |tenant: &str| Events::open(watch(&west, FEDERATED).header("x-tenant-id", tenant));
    let (mut own, mut other) = (of_tenant("vertrieb").await, of_tenant("sales").await);
    assert_eq!(next_events(&mut own, 2).await, ["snapshot x east", "synced 0-0"]);
    assert_eq!(next_events(&mut other, 1).await, ["synced 0-0"]);
    send_registrations(&mut origin, &west, 3, "sales", vec![web("y", "internal")]).await;
    assert_eq!(next_events(&mut own, 1).await, ["registered y east"]);
    let request = west.request(Method::POST, "/api/services/register").header("x-tenant-id", "sales");
    assert_eq!(answer(request.json(&web("z", "public"))).await.status, 201);
    assert_eq!(next_events(&mut other, 1).await, ["registered z 0-1"]);
}

#[tokio::test]
async fn hidden_local_instance_does_not_hide_a_federated_one() {
    let mut node = Node::start_with(Settings { auth: Some(true), ..Node::founder() }).await;
    let admin = node.admin_token().await;
    let post = async |token: &str, path: &str, body: Value| {
        answer(node.request(Method::POST, path).bearer_auth(token).json(&body)).await
    };
    let agent = &make_token(&node, &admin, json!({"role": "agent", "tenant": "red"})).await;
    let reader = &make_token(&node, &admin, json!({"role": "reader", "tenant": "red"})).await;
    let target = post(&admin, "/api/federation/key", Value::Null).await.body["did"].clone();
    let target = target.as_str().expect("a name").to_owned();
    let mut origin = FakeCluster { key: SigningKey::generate(), target, sent_at: now_ms() };
    let peer = json!({"name": "east", "public_key": origin.key.public_key().to_string(),
        "urls": ["http://127.0.0.1:1"], "direction": "receive", "tenants": {"red": "red"}});
    assert_eq!(post(&admin, "/api/federation/peers", peer).await.status, 201);
    let own = json!({"id": "x", "name": "web", "url": "http://own", "visibility": "private", "ttl_ms": 600_000});
    assert_eq!(post(agent, "/api/services/register", own).await.status, 201);
    origin.send_empty_snapshot(&node).await;
    send_registrations(&mut origin, &node, 2, "red", vec![web("x", "internal"), web("y", "public")]).await;

    let of = |token: &str, query: &str| Events::open(watch(&node, query).bearer_auth(token));
    let (mut by_agent, mut by_reader) = (of(agent, FEDERATED).await, of(reader, FEDERATED).await);
    let all = ["snapshot x", "snapshot x east", "snapshot y east", "synced 0-1"];
    assert_eq!(next_events(&mut by_agent, 4).await, all);
    assert_eq!(next_events(&mut by_reader, 3).await, all[1..]);
    let mut public = of(reader, "?include_federated=true&visibility=public").await;
    assert_eq!(next_events(&mut public, 2).await, ["snapshot y east", "synced 0-1"]);
    send_registrations(&mut origin, &node, 4, "red", vec![web("y", "internal")]).await;
    assert_eq!(next_events(&mut public, 1).await, ["left y east"]);
    assert_eq!(next_events(&mut by_reader, 1).await, ["updated y east"]);
}

#[tokio::test]
async fn subscription_can_include_other_clusters() {
    let (east, west) = start_federated().await;
    east.register(tagged("x", "gpu")).await;
    east.register(tagged("z", "npu")).await;
    until_found(&west, &[("x", Some("east")), ("z", Some("east"))]).await;
    let mut socket = Socket::open(&west).await;
    // Two of the filters match the instance, but it is reported once.
    let filters = json!([{"tags": "gpu"}, {"name": "web", "tags": ["gpu"]}, {"tags": ["cpu"]}]);
    socket.send_json(json!({"type": "subscribe", "filters": filters, "include_federated": true})).await;
    assert_eq!(socket.next_summary().await, "1: subscribed r0");
    let shown = socket.receive().await.expect("a snapshot");
    assert_eq!((&shown["type"], &shown["service"]["origin"]), (&json!("snapshot"), &json!("east")));
    assert_eq!(socket.next_summary().await, "1: synced r0");
    socket.send_json(json!({"type": "subscribe", "filters": [{"tags": "cpu"}]})).await;
    assert_eq!(socket.next_summary().await, "2: subscribed r0");
    assert_eq!(socket.next_summary().await, "2: synced r0");

    east.register(tagged("y", "cpu")).await;
    let update = loop {
        let message = socket.receive().await.expect("the connection lives");
        if message["type"] != "bookmark" {
            break message;
        }
    };
    assert_eq!(
        [&update["type"], &update["subscription_id"], &update["update_type"], &update["service"]["origin"]],
        [&json!("service_update"), &json!(1), &json!("registered"), &json!("east")]
    );
    west.register(tagged("own", "cpu")).await;
    let mut both = [socket.next_summary().await, socket.next_summary().await];
    both.sort();
    assert_eq!(
        both,
        ["1: registered own r1", "2: registered own r1"],
        "without `include_federated` there are local changes only"
    );
    socket.send_json(json!({"type": "subscribe", "include_federated": "yes"})).await;
    assert_eq!(socket.receive().await.expect("an answer")["problem"]["errors"][0]["field"], "include_federated");
}

#[tokio::test]
async fn p9_change_during_a_snapshot_is_delivered_once() {
    let west = Node::start().await;
    let mut origin = FakeCluster::add_to(&west, json!({})).await;
    origin.send_empty_snapshot(&west).await;
    // This is more than the connection can buffer, so the registry changes before the client has read the snapshot.
    let padding = "x".repeat(60_000);
    let large = |id: &str, url: &str| {
        let mut service = web(id, "public");
        service["url"] = url.into();
        service["metadata"] = json!({ "p": padding });
        service
    };
    for first in (0..300).step_by(30) {
        let services = (first..first + 30).map(|n| large(&format!("i{n:03}"), "http://1")).collect();
        send_registrations(&mut origin, &west, first + 2, "default", services).await;
    }
    let mut events = Events::watch(&west, FEDERATED).await;
    assert_eq!(next_events(&mut events, 1).await, ["snapshot i000 east"]);
    // These changes lie before and after the current position of the snapshot.
    let changed = ["i000", "i298", "i0001", "i2981"].map(|id| large(id, "http://2"));
    send_registrations(&mut origin, &west, 302, "default", changed.to_vec()).await;
    let gone =
        json!({"action": "deregister", "after": 305, "revision": 306, "tenant": "default", "service_id": "i299"});
    let message = origin.signed("SERVICE_DEREGISTRATION", gone);
    assert_eq!(codes(&west.post("/klp/messages", &message).await), ["applied"]);
    send_registrations(&mut origin, &west, 307, "default", vec![web("last", "public")]).await;

    let mut seen = Vec::new();
    while seen.last().is_none_or(|last: &String| !last.starts_with("registered end ")) {
        let event = events.next().await.expect("an event");
        let url = event.data["service"]["url"].as_str().unwrap_or_default().to_owned();
        seen.push(format!("{} {url}", describe(&event)));
        if event.event == "synced" {
            send_registrations(&mut origin, &west, 308, "default", vec![web("end", "public")]).await;
        }
    }
    seen.retain(|seen| !seen.starts_with("bookmark"));
    let snapshot: Vec<_> = (1..298).map(|n| format!("snapshot i{n:03} east http://1")).collect();
    let rest = seen.split_off(snapshot.len());
    assert_eq!(seen, snapshot);
    let expected = [
        "snapshot i298 east http://2",
        "snapshot i2981 east http://2",
        "snapshot last east http://last",
        "synced 0-0 ",
        "updated i000 east http://2",
        "registered i0001 east http://2",
        "registered end east http://end",
    ];
    assert_eq!(rest, expected);
}
