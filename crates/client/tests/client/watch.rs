use std::time::{Duration, Instant};

use rollcall_client::{
    Client, Error, Filters, Instance, InstanceEvent, InstanceWatch, WatchFault, WatchQuery, WatchStart,
};
use serde_json::json;

use crate::stub::{Feed, Reaction, Stub, change, closed_endpoint, problem, reached, snapshot};

const WATCH: &str = "GET /api/services/watch";

/// Much longer than any of these tests takes.
const DEADLINE: Duration = Duration::from_secs(60);

pub(crate) fn client(endpoints: &[&str]) -> Client {
    let endpoints = endpoints.iter().map(|endpoint| (*endpoint).to_owned());
    let builder = Client::builder().fixed_endpoints(true).endpoints(endpoints).timeout(DEADLINE);
    builder.watch_silence_max(DEADLINE).build().expect("a client")
}

/// A node that uses the next of these reactions for each connection, and hangs after the last one.
pub(crate) async fn node(reactions: impl IntoIterator<Item = Reaction>) -> Stub {
    let reactions = std::sync::Mutex::new(reactions.into_iter().collect::<std::collections::VecDeque<_>>());
    Stub::start(move |_, _| {
        let mut reactions = reactions.lock().expect("no test panics while it holds this");
        reactions.pop_front().unwrap_or(Reaction::Hang)
    })
    .await
}

pub(crate) fn events(events: &[String]) -> Reaction {
    Reaction::Events(Feed::new(events))
}

pub(crate) fn ending(events: &[String]) -> Reaction {
    Reaction::Events(Feed::ending(events))
}

async fn next(watch: &mut InstanceWatch) -> Option<Result<InstanceEvent, Error>> {
    tokio::time::timeout(DEADLINE, watch.next()).await.expect("an event in time")
}

/// Waits for the next events and returns a short text for each.
pub(crate) async fn next_events(watch: &mut InstanceWatch, count: usize) -> Vec<String> {
    let mut texts = Vec::new();
    for _ in 0..count {
        let event = next(watch).await.unwrap_or_else(|| panic!("the watch ended after {texts:?}"));
        texts.push(match event.unwrap_or_else(|error| panic!("{error:?} after {texts:?}")) {
            InstanceEvent::Init { cause } => format!("init {cause:?}"),
            InstanceEvent::Present(service) => format!("present {}", origin_and_id(&service)),
            InstanceEvent::Synced(point) => format!("synced {point}"),
            InstanceEvent::Changed(update) => format!("{} {}", origin_and_id(&update.service), update.update_type),
            InstanceEvent::Bookmark(point) => format!("bookmark {point}"),
            InstanceEvent::Interrupted { error } => format!("interrupted: {}", fault(&error)),
            InstanceEvent::Resumed { .. } => "resumed".to_owned(),
            other => panic!("unexpected {other:?}"),
        });
    }
    texts
}

/// The id of an instance, and its cluster if that is another one.
fn origin_and_id(service: &Instance) -> String {
    let origin = service.origin.as_ref().map(|origin| format!(" of {origin}"));
    service.id.clone() + &origin.unwrap_or_default()
}

fn fault(error: &Error) -> String {
    match error {
        Error::Watch { source, .. } => source.to_string(),
        error => error.code().map_or_else(|| error.to_string(), str::to_owned),
    }
}

fn point(watch: &InstanceWatch) -> Option<String> {
    watch.resume_point().map(|point| point.to_string())
}

fn resumed_after(stub: &Stub, at: usize) -> Option<String> {
    stub.seen()[at].header("last-event-id").map(str::to_owned)
}

#[tokio::test]
async fn watch_delivers_current_instances_and_then_changes() {
    let feed = Feed::new(&[]);
    let stub = node([Reaction::Events(feed.clone())]).await;
    let filters = Filters { tags: vec!["gpu".into()], ..Filters::default() };
    let mut watch =
        client(&[&stub.endpoint]).watch_instances(&filters.into()).await.expect("a node accepts the watch");
    assert_eq!(stub.lines(), [format!("{WATCH}?tags=gpu")]);
    assert_eq!(stub.seen()[0].header("accept"), Some("text/event-stream"));

    let all = [
        ": hello\n\n".to_owned(),
        snapshot("a", 7),
        snapshot("b", 7),
        reached("synced", "0-7"),
        change("updated", "ü", "0-8"),
        "event: of a later version\ndata: {}\n\n".to_owned(),
        reached("bookmark", "0-9"),
    ];
    for byte in all.concat().replace('\n', "\r\n").bytes() {
        feed.send([byte]);
    }
    assert_eq!(next_events(&mut watch, 3).await, ["init Start", "present a", "present b"]);
    assert_eq!(point(&watch), None, "an incomplete snapshot has no resume point");
    assert_eq!(next_events(&mut watch, 1).await, ["synced 0-7"]);
    assert_eq!(point(&watch).as_deref(), Some("0-7"));
    assert_eq!(next_events(&mut watch, 1).await, ["ü updated"]);
    assert_eq!(point(&watch).as_deref(), Some("0-8"));
    assert_eq!(next_events(&mut watch, 1).await, ["bookmark 0-9"]);
    assert_eq!(point(&watch).as_deref(), Some("0-9"));
}

#[tokio::test]
async fn p9_watch_continues_at_another_node_without_gap_or_repetition() {
    let first = node([ending(&[snapshot("a", 7), reached("synced", "0-7"), change("registered", "b", "0-9")])]).await;
    let other = node([events(&[
        change("registered", "b", "0-9"),
        reached("bookmark", "0-8"),
        reached("bookmark", "0-9"),
        change("expired", "a", "0-12"),
    ])])
    .await;
    let filters = Filters { names: vec!["web".into()], ..Filters::default() };
    let client = client(&[&first.endpoint, &other.endpoint]);
    let mut watch = client.watch_instances(&filters.into()).await.expect("a node accepts the watch");
    let expected = [
        "init Start",
        "present a",
        "synced 0-7",
        "b registered",
        "interrupted: the stream ended",
        "resumed",
        "bookmark 0-9",
        "a expired",
    ];
    assert_eq!(next_events(&mut watch, expected.len()).await, expected);
    assert_eq!(other.lines(), [format!("{WATCH}?name=web")]);
    assert_eq!(resumed_after(&other, 0).as_deref(), Some("0-9"));
    assert_eq!((first.seen().len(), point(&watch).as_deref()), (1, Some("0-12")));
}

#[tokio::test]
async fn watch_tries_all_nodes_until_one_accepts_it() {
    let synced = [reached("synced", "0-7")];
    let first = node([ending(&synced), events(&[change("registered", "a", "0-8")])]).await;
    let second = Stub::answering(503, problem(503, "revision_not_reached", None)).await;
    let third = Stub::start(|_, _| Reaction::Disconnect).await;
    let client = client(&[&first.endpoint, &second.endpoint, &third.endpoint, &closed_endpoint()]);
    let mut watch = client.watch_instances(&WatchQuery::default()).await.expect("a node accepts the watch");
    let expected = ["init Start", "synced 0-7", "interrupted: the stream ended", "resumed", "a registered"];
    assert_eq!(next_events(&mut watch, 5).await, expected, "an interruption is reported once");
    assert_eq!([&first, &second, &third].map(|stub| stub.seen().len()), [2, 1, 1]);
}

#[tokio::test]
async fn watch_starts_again_after_an_incomplete_snapshot() {
    let stub = node([ending(&[snapshot("a", 7)]), events(&[snapshot("b", 8), reached("synced", "0-8")])]).await;
    let mut watch =
        client(&[&stub.endpoint]).watch_instances(&WatchQuery::default()).await.expect("a node accepts the watch");
    let expected = [
        "init Start",
        "present a",
        "interrupted: the stream ended",
        "resumed",
        "init Incomplete",
        "present b",
        "synced 0-8",
    ];
    assert_eq!(next_events(&mut watch, expected.len()).await, expected);
    assert_eq!(resumed_after(&stub, 1), None);
}

#[tokio::test]
async fn p9_watch_reports_a_lost_history_and_starts_again() {
    let gone = || Reaction::Answer(410, problem(410, "revision_compacted", None));
    let stub = node([
        ending(&[snapshot("a", 7), reached("synced", "0-7")]),
        gone(),
        events(&[snapshot("b", 90), reached("synced", "0-90")]),
    ])
    .await;
    let mut watch =
        client(&[&stub.endpoint]).watch_instances(&WatchQuery::default()).await.expect("a node accepts the watch");
    let expected = [
        "init Start",
        "present a",
        "synced 0-7",
        "interrupted: the stream ended",
        "resumed",
        "init HistoryGone",
        "present b",
        "synced 0-90",
    ];
    assert_eq!(next_events(&mut watch, expected.len()).await, expected);
    let after: Vec<_> = (0..3).map(|at| resumed_after(&stub, at)).collect();
    assert_eq!(after, [None, Some("0-7".to_owned()), None]);

    let stub = node([gone(), events(&[reached("synced", "0-9")])]).await;
    let query = WatchQuery { start: WatchStart::AfterRevision(3), ..WatchQuery::default() };
    let mut watch = client(&[&stub.endpoint]).watch_instances(&query).await.expect("a node accepts the watch");
    assert_eq!(next_events(&mut watch, 2).await, ["init HistoryGone", "synced 0-9"]);
    assert_eq!(stub.lines(), [format!("{WATCH}?from_revision=3"), WATCH.to_owned()]);
}

#[tokio::test]
async fn p9_watch_does_not_continue_across_epochs() {
    let stub = node([
        ending(&[reached("synced", "0-7")]),
        events(&[reached("bookmark", "1-8")]),
        events(&[snapshot("b", 8), reached("synced", "1-8")]),
    ])
    .await;
    let mut watch =
        client(&[&stub.endpoint]).watch_instances(&WatchQuery::default()).await.expect("a node accepts the watch");
    let expected = [
        "init Start",
        "synced 0-7",
        "interrupted: the stream ended",
        "resumed",
        "interrupted: the registry was restored from a backup",
        "resumed",
        "init HistoryGone",
        "present b",
        "synced 1-8",
    ];
    assert_eq!(next_events(&mut watch, expected.len()).await, expected);
    assert_eq!(resumed_after(&stub, 2), None);
}

#[tokio::test]
async fn watch_starts_after_a_resume_point_or_a_revision() {
    let starts = [
        (WatchStart::After("2-7".parse().expect("a point")), WATCH.to_owned(), Some("2-7")),
        (WatchStart::AfterRevision(7), format!("{WATCH}?from_revision=7"), None),
    ];
    for (start, line, after) in starts {
        let stub = node([ending(&[change("updated", "a", "2-7"), change("updated", "a", "2-8")])]).await;
        let query = WatchQuery { start, ..WatchQuery::default() };
        let mut watch = client(&[&stub.endpoint]).watch_instances(&query).await.expect("a node accepts the watch");
        assert_eq!(point(&watch).as_deref(), after);
        assert_eq!(next_events(&mut watch, 2).await, ["a updated", "interrupted: the stream ended"]);
        assert_eq!((stub.lines(), resumed_after(&stub, 0).as_deref()), (vec![line], after));
        assert_eq!(point(&watch).as_deref(), Some("2-8"));
    }
}

#[tokio::test]
async fn watch_that_was_too_slow_continues_where_it_was() {
    let resync = "event: resync\ndata: {\"revision\":9}\n\n".to_owned();
    let stub = node([
        events(&[reached("synced", "0-7"), change("updated", "a", "0-8"), resync]),
        events(&[change("updated", "b", "0-9")]),
    ])
    .await;
    let mut watch =
        client(&[&stub.endpoint]).watch_instances(&WatchQuery::default()).await.expect("a node accepts the watch");
    let expected = [
        "init Start",
        "synced 0-7",
        "a updated",
        "interrupted: the node closed the stream because this client read too slowly",
        "resumed",
        "b updated",
    ];
    assert_eq!(next_events(&mut watch, expected.len()).await, expected);
    assert_eq!(resumed_after(&stub, 1).as_deref(), Some("0-8"));
}

#[tokio::test]
async fn watch_leaves_a_silent_connection() {
    let feed = Feed::new(&[reached("synced", "0-7"), ": a proxy lives\n".to_owned()]);
    let silent = node([Reaction::Events(feed.clone())]).await;
    let other = node([events(&[reached("bookmark", "0-7")])]).await;
    let builder = Client::builder().fixed_endpoints(true).endpoint(&silent.endpoint).endpoint(&other.endpoint);
    let client = builder.watch_silence_max(Duration::from_secs(3)).build().expect("a client");
    let mut watch = client.watch_instances(&WatchQuery::default()).await.expect("a node accepts the watch");
    let expected =
        ["init Start", "synced 0-7", "interrupted: the node sent nothing for 3000 ms", "resumed", "bookmark 0-7"];
    assert_eq!(next_events(&mut watch, expected.len()).await, expected);
    assert_eq!(resumed_after(&other, 0).as_deref(), Some("0-7"));
    feed.closed().await;
}

#[tokio::test]
async fn watch_respects_the_retry_time_of_a_node() {
    let mut full = problem(429, "too_many_watchers", None);
    full["retry_after_ms"] = json!(300);
    let started = Instant::now();
    let reactions =
        [ending(&[reached("synced", "0-7")]), Reaction::Answer(429, full), events(&[reached("bookmark", "0-7")])];
    let stub = node(reactions).await;
    let mut watch =
        client(&[&stub.endpoint]).watch_instances(&WatchQuery::default()).await.expect("a node accepts the watch");
    assert_eq!(next_events(&mut watch, 3).await, ["init Start", "synced 0-7", "interrupted: the stream ended"]);
    assert_eq!(next_events(&mut watch, 2).await, ["resumed", "bookmark 0-7"]);
    assert!(started.elapsed() >= Duration::from_millis(300));
}

#[tokio::test]
async fn watch_waits_for_a_cluster_that_has_not_started() {
    let busy = Reaction::Answer(429, problem(429, "too_many_requests", None));
    let stub = node([busy, Reaction::Disconnect, events(&[reached("synced", "0-7")])]).await;
    let mut watch =
        client(&[&stub.endpoint]).watch_instances(&WatchQuery::default()).await.expect("the watch keeps trying");
    let expected = ["interrupted: too_many_requests", "resumed", "init Start", "synced 0-7"];
    assert_eq!(next_events(&mut watch, expected.len()).await, expected);
}

#[tokio::test]
async fn watch_ends_with_the_first_refusal() {
    for (status, code) in [(400, "invalid_request"), (403, "unknown_tenant")] {
        let stub = Stub::answering(status, problem(status, code, None)).await;
        let error = client(&[&stub.endpoint]).watch_instances(&WatchQuery::default()).await.expect_err("refused");
        assert_eq!((error.status(), error.code(), stub.seen().len()), (Some(status), Some(code), 1));
    }
    let refusal = Reaction::Answer(403, problem(403, "unknown_tenant", None));
    let stub = node([ending(&[reached("synced", "0-7")]), refusal]).await;
    let mut watch =
        client(&[&stub.endpoint]).watch_instances(&WatchQuery::default()).await.expect("a node accepts the watch");
    assert_eq!(next_events(&mut watch, 3).await, ["init Start", "synced 0-7", "interrupted: the stream ended"]);
    let error = next(&mut watch).await.expect("an item").expect_err("refused");
    assert_eq!(error.code(), Some("unknown_tenant"));
    for _ in 0..2 {
        assert!(next(&mut watch).await.is_none());
    }
}

#[tokio::test]
async fn watch_ends_if_it_cannot_parse_an_event() {
    let large = format!("event: change\nid: 0-8\ndata: {}\n\n", "x".repeat(9 << 20));
    let pointless = format!("event: bookmark\ndata: {}\n\n", json!({"revision": 8}));
    let garbled = "event: change\nid: 0-8\ndata: {\n\n".to_owned();
    for wrong in [large, pointless, garbled, snapshot("a", 8), reached("synced", "0-8")] {
        let stub = node([events(&[reached("synced", "0-7"), wrong.clone()])]).await;
        let mut watch = client(&[&stub.endpoint])
            .watch_instances(&WatchQuery::default())
            .await
            .expect("a node accepts the watch");
        assert_eq!(next_events(&mut watch, 2).await, ["init Start", "synced 0-7"]);
        let error = next(&mut watch).await.expect("an item").expect_err("a parse error");
        let is_expected = match &error {
            Error::Answer { status: 200, .. } => wrong.contains("{\n"),
            Error::Watch { source: WatchFault::TooLarge { .. }, .. } => wrong.len() > 8 << 20,
            Error::Watch { source: WatchFault::NoResumePoint { event }, .. } => event == "bookmark",
            Error::Watch { source: WatchFault::OutOfPlace { event }, .. } => wrong.contains(event),
            _ => false,
        };
        assert!(is_expected, "{error:?}");
        assert!(next(&mut watch).await.is_none());
        assert_eq!(point(&watch).as_deref(), Some("0-7"));
    }
}
