//! Lookups and watches leave a stale node, and never go back.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rollcall_client::{Client, Consistency, Directory, Error, Federated, Filters, WatchFault, WatchQuery};
use serde_json::json;

use crate::directory::{ids, until};
use crate::stub::{Feed, Reaction, Stub, change, problem, reached, service, snapshot};
use crate::watch::{client, next_events, node};

const STALE: u64 = 20_000;

/// The instance `id`, or "not found" for an empty one, as of cluster, epoch, revision and staleness.
fn answer(id: &str, [cluster, epoch, revision, staleness_ms]: [u64; 4]) -> Reaction {
    let (status, mut body) =
        if id.is_empty() { (404, problem(404, "not_found", None)) } else { (200, service(id, 1, 1_000)) };
    body["headers"] = json!({
        "rollcall-cluster": cluster, "rollcall-epoch": epoch, "rollcall-revision": revision,
        "rollcall-staleness-ms": staleness_ms,
    });
    Reaction::Answer(status, body)
}

async fn answering(id: &'static str, state: [u64; 4]) -> Stub {
    Stub::start(move |_, _| answer(id, state)).await
}

async fn get(client: &Client) -> String {
    match client.instance("a", Consistency::default(), Federated::No).await {
        Err(error) if error.status() == Some(404) => String::new(),
        found => found.expect("an answer").id,
    }
}

/// A stream that begins with a snapshot of one instance.
fn state(id: &str, point: &str, staleness_ms: u64) -> Feed {
    Feed::new(&[snapshot(id, 1), reached("synced", point)]).showing(point, staleness_ms)
}

fn resumed(events: &[String], staleness_ms: u64) -> Reaction {
    Reaction::Events(Feed::new(events).showing("0-7", staleness_ms))
}

fn stale_bookmark() -> String {
    format!("event: bookmark\nid: 0-7\ndata: {}\n\n", json!({"revision": 7, "staleness_ms": STALE}))
}

fn gone() -> Reaction {
    Reaction::Answer(410, problem(410, "revision_compacted", None))
}

#[tokio::test]
async fn p19_lookup_finds_the_current_node_behind_a_frozen_one_and_stays_there() {
    for (old, new) in [("old", "new"), ("", "new"), ("old", "")] {
        let (stale, current) = (answering(old, [1, 0, 7, STALE]).await, answering(new, [1, 0, 9, 3_000]).await);
        let frozen = node([]).await;
        let client = client(&[&stale.endpoint, &frozen.endpoint, &current.endpoint]);
        assert_eq!((get(&client).await.as_str(), client.staleness()), (new, None));
        drop(client.deregister("a", None).await);
        assert_eq!((stale.seen().len(), current.seen().len()), (1, 2));
    }
}

#[tokio::test]
async fn p19_node_that_was_too_slow_for_a_comparison_gets_more_time_afterwards() {
    let stale = answering("old", [1, 0, 7, STALE]).await;
    let slow = Stub::start(|_, before| if before == 0 { Reaction::Hang } else { answer("new", [1, 0, 9, 0]) }).await;
    let client = Client::builder()
        .fixed_endpoints(true)
        .endpoints([&stale.endpoint, &slow.endpoint])
        .build()
        .expect("a client");
    assert_eq!(get(&client).await, "old");
    slow.until(|seen| seen.len() == 2).await;
    let moved = async { while get(&client).await != "new" {} };
    tokio::time::timeout(Duration::from_secs(60), moved).await.expect("the client takes the current node");
}

#[tokio::test]
async fn alternating_answers_of_a_load_balancer_warn_rarely() {
    let (told, started) = (Arc::new(AtomicU64::new(0)), Instant::now());
    let (balancer, tell) =
        (Stub::start(|_, before| answer("a", [1, 0, 7, before as u64 % 2 * STALE])).await, told.clone());
    let builder = Client::builder().fixed_endpoints(true).endpoints([&balancer.endpoint]);
    let client = builder.on_staleness(move |_| _ = tell.fetch_add(1, Ordering::SeqCst)).build().expect("a client");
    for _ in 0..20 {
        get(&client).await;
    }
    assert!((2..=2 + started.elapsed().as_secs() / 5).contains(&told.load(Ordering::SeqCst)));
}

#[tokio::test]
async fn p19_lookup_takes_the_newest_answer_of_its_cluster() {
    let cases = [
        ([1, 2, 3, STALE], "other"),
        ([1, 0, 9, STALE], "first"),
        ([1, 1, 8, 2 * STALE], "other"),
        ([1, 1, 6, STALE / 2], "first"),
        ([1, 1, 7, STALE / 2], "other"),
        ([2, 2, 9, STALE], "first"),
        // Founded by mistake, and restored.
        ([2, 0, 0, 0], "first"),
        ([2, 2, 3, 0], "other"),
    ];
    for (state, expected) in cases {
        let (first, other) = (answering("first", [1, 1, 7, STALE]).await, answering("other", state).await);
        assert_eq!(get(&client(&[&first.endpoint, &other.endpoint])).await, expected, "{state:?}");
    }
}

#[tokio::test]
async fn p19_client_with_only_stale_nodes_says_so_once_and_compares_rarely() {
    let (staleness, told) = (Arc::new(AtomicU64::new(2 * STALE)), Arc::new(Mutex::new(Vec::new())));
    let (shown, tell) = (staleness.clone(), told.clone());
    let (first, frozen) = (answering("first", [1, 0, 7, STALE]).await, node([]).await);
    let other = Stub::start(move |_, _| answer("other", [1, 0, 7, shown.load(Ordering::SeqCst)])).await;
    let builder =
        Client::builder().fixed_endpoints(true).endpoints([&first.endpoint, &frozen.endpoint, &other.endpoint]);
    let client = builder.on_staleness(move |age| tell.lock().unwrap().push(age)).build().expect("a client");
    let (started, age) = (Instant::now(), Some(Duration::from_millis(STALE)));
    for _ in 0..10 {
        assert_eq!(get(&client).await, "first");
    }
    assert!(frozen.seen().len() as u64 <= 2 * (1 + started.elapsed().as_secs() / 5));
    assert!(client.staleness() > age);

    staleness.store(0, Ordering::SeqCst);
    let due = client.staleness().map(|age| age + Duration::from_secs(5));
    until("the next comparison is due", || client.staleness() > due).await;
    assert_eq!((get(&client).await.as_str(), client.staleness()), ("other", None));
    assert_eq!(*told.lock().unwrap(), [age, None]);
}

#[tokio::test]
async fn p19_node_may_hold_a_request_for_long_only_after_all_were_asked() {
    let refusal = problem(503, "no_leader", Some("not_applied"));
    let (cut_off, other) = (Stub::answering(503, refusal.clone()).await, answering("", [1, 0, 9, 0]).await);
    let both = || client(&[&cut_off.endpoint, &other.endpoint]);
    drop(both().instance("a", Consistency { min_revision: Some(9), ..Consistency::default() }, Federated::No).await);
    drop(both().deregister("a", None).await);
    let late = node([Reaction::Answer(503, refusal), answer("", [1, 0, 9, 0])]).await;
    get(&client(&[&cut_off.endpoint, &late.endpoint])).await;
    let seen = cut_off.seen();
    let waits: Vec<u64> = seen.iter().filter_map(|it| it.header("x-request-timeout-ms")?.parse().ok()).collect();
    assert!(matches!(waits[..], [1_000, 20_000..=30_000, 1_000, 3_001..=60_000]), "{waits:?}");
}

#[tokio::test]
async fn p9_p19_watch_keeps_its_stream_until_a_current_node_resumes_it() {
    let feed = state("a", "0-7", 0);
    let changes = [change("registered", "b", "0-8"), change("expired", "a", "0-9")];
    let (stale, frozen) = (node([Reaction::Events(feed.clone())]).await, node([]).await);
    let current = node([resumed(&changes, 0)]).await;
    let client = client(&[&stale.endpoint, &frozen.endpoint, &current.endpoint]);
    let mut watch = client.watch_instances(&WatchQuery::default()).await.expect("a watch");
    feed.send(stale_bookmark() + &changes[0]);
    assert_eq!(next_events(&mut watch, 7).await[3..], ["bookmark 0-7", "b registered", "resumed", "a expired"]);
    assert_eq!(current.seen()[0].header("last-event-id"), Some("0-7"));
    feed.closed().await;
}

#[tokio::test]
async fn p19_directory_moves_to_a_newer_node_with_or_without_history() {
    let changes = [change("registered", "new", "0-8"), change("expired", "old", "0-9")];
    let cases = [
        ([resumed(&changes, STALE), resumed(&changes, STALE)], true),
        ([gone(), Reaction::Events(state("new", "0-90", STALE))], true),
        ([gone(), Reaction::Events(state("new", "1-2", 0))], false),
    ];
    for (reactions, is_stale) in cases {
        let feed = state("old", "0-7", 0);
        feed.send(stale_bookmark());
        let (first, other) = (node([Reaction::Events(feed)]).await, node(reactions).await);
        let client = client(&[&first.endpoint, &other.endpoint]);
        let directory = Directory::start(&client, Filters::default());
        until("it has moved", || ids(&directory) == ["new"]).await;
        assert_eq!([directory.staleness().is_some(), client.staleness().is_some()], [is_stale; 2]);
    }
}

#[tokio::test]
async fn p19_directory_ages_rather_than_going_back() {
    let older: [fn() -> Feed; 3] = [
        || state("old", "1-6", 0),
        || state("old", "0-90", STALE),
        || Feed::new(&[snapshot("old", 1), reached("synced", "1-6")]),
    ];
    let stub = Stub::start(move |_, before| match before {
        0 => Reaction::Events(Feed::ending(&[snapshot("new", 1), reached("synced", "1-7")])),
        1 => gone(),
        _ => Reaction::Events(older[before % 3]()),
    })
    .await;
    let directory = Directory::start(&client(&[&stub.endpoint]), Filters::default());
    directory.ready().await.expect("a state");
    until("it has refused all three", || {
        assert_eq!(ids(&directory), ["new"]);
        stub.seen().len() > 5 && directory.staleness().is_some()
    })
    .await;
}

#[tokio::test]
async fn p19_monotonic_directories_do_not_start_behind_each_other() {
    let stub = node([state("new", "0-9", 0), state("old", "0-7", STALE)].map(Reaction::Events)).await;
    let client = client(&[&stub.endpoint]).with_monotonic_watches();
    Directory::start(&client, Filters::default()).ready().await.expect("a state");
    let second = Directory::start(&client, Filters::default());
    until("it has an outcome", || second.is_ready() || second.error().is_some()).await;
    assert!(matches!(second.error().as_deref(), Some(Error::Watch { source: WatchFault::Behind, .. })));
}

#[tokio::test]
async fn p19_stream_that_a_stale_node_ends_is_no_interruption() {
    let first = Feed::ending(&[reached("synced", "0-7")]).showing("0-7", STALE);
    let stub = node([Reaction::Events(first), resumed(&[stale_bookmark(), reached("bookmark", "0-8")], STALE)]).await;
    let client = client(&[&stub.endpoint]);
    let mut watch = client.watch_instances(&WatchQuery::default()).await.expect("a watch");
    assert_eq!(next_events(&mut watch, 3).await, ["init Start", "synced 0-7", "bookmark 0-7"]);
    assert!(client.staleness().is_some());
    assert_eq!(next_events(&mut watch, 1).await, ["bookmark 0-8"]);
    assert_eq!(client.staleness(), None);
}

#[tokio::test]
async fn p19_directory_learns_from_a_bookmark_that_its_node_is_current_again() {
    let feed = state("a", "0-7", STALE);
    let stub = node([Reaction::Events(feed.clone())]).await;
    let directory = Directory::start(&client(&[&stub.endpoint]), Filters::default());
    directory.ready().await.expect("a state");
    assert!(directory.staleness() >= Some(Duration::from_millis(STALE)));
    feed.send(reached("bookmark", "0-7"));
    until("it is current", || directory.staleness().is_none()).await;
    assert_eq!(stub.seen().len(), 1);
}
