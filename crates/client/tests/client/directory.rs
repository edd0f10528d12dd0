use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use rollcall_client::{Client, Directory, Filters, Strategy};

use crate::stub::{Feed, Reaction, Stub, change, problem, reached, snapshot};

/// Much longer than any of these tests takes.
const DEADLINE: Duration = Duration::from_secs(60);

fn start(stub: &Stub) -> Directory {
    let client = Client::builder().endpoint(&stub.endpoint).build().expect("a client");
    Directory::start(&client, Filters::default())
}

pub(crate) fn ids(directory: &Directory) -> Vec<String> {
    directory.services().iter().map(|service| service.id.clone()).collect()
}

pub(crate) async fn until(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + DEADLINE;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn directory_mirrors_the_matching_instances() {
    let feed = Feed::new(&[snapshot("b", 7), snapshot("a", 7)]);
    let streamed = feed.clone();
    let stub = Stub::start(move |_, _| Reaction::Events(streamed.clone())).await;
    let directory = start(&stub);
    assert!(directory.services().is_empty() && directory.pick(Strategy::RoundRobin).is_none());
    feed.send(reached("synced", "0-7"));
    directory.ready().await.expect("a complete state");
    assert_eq!(ids(&directory), ["a", "b"]);

    feed.send(change("registered", "c", "0-8"));
    feed.send(change("left", "a", "0-9"));
    until("c has come and a has gone", || ids(&directory) == ["b", "c"]).await;
    assert!(directory.get("a").is_none());
    assert_eq!(directory.get("c").expect("it is there").id, "c");
    let picked: BTreeSet<_> =
        (0..2).map(|_| directory.pick(Strategy::RoundRobin).expect("an instance").id.clone()).collect();
    assert_eq!(picked.len(), 2);

    directory.report_failure("b");
    for _ in 0..4 {
        assert_eq!(directory.pick(Strategy::LeastRecentlyFailed).expect("an instance").id, "c");
    }
    feed.send(change("updated", "b", "0-10"));
    feed.send(change("expired", "c", "0-11"));
    until("c has gone", || ids(&directory) == ["b"]).await;
    assert_eq!(directory.pick(Strategy::LeastRecentlyFailed).expect("an instance").id, "b");
}

#[tokio::test]
async fn directory_replaces_its_state_in_one_step_after_a_new_snapshot() {
    let (first, again) =
        (Feed::ending(&[snapshot("a", 7), snapshot("b", 7), reached("synced", "0-7")]), Feed::new(&[]));
    let (streamed, anew) = (first.clone(), again.clone());
    let stub = Stub::start(move |_, before| match before {
        0 => Reaction::Events(streamed.clone()),
        1 => Reaction::Answer(410, problem(410, "revision_compacted", None)),
        _ => Reaction::Events(anew.clone()),
    })
    .await;
    let directory = start(&stub);
    directory.ready().await.expect("a complete state");
    stub.until(|seen| seen.len() == 3).await;
    again.send(snapshot("b", 90));
    until("it says why it is not up to date", || directory.error().is_some()).await;
    assert_eq!(ids(&directory), ["a", "b"], "the old state stays until the new one is complete");
    directory.ready().await.expect("it was ready once");

    again.send(snapshot("c", 90));
    again.send(reached("synced", "0-90"));
    until("the new state is there", || {
        let ids = ids(&directory);
        assert!(ids == ["a", "b"] || ids == ["b", "c"], "the state is never partial: {ids:?}");
        ids == ["b", "c"]
    })
    .await;
    assert!(directory.error().is_none());
}

#[tokio::test]
async fn directory_waits_for_a_cluster_that_has_not_started() {
    let stub = Stub::start(|_, before| match before {
        0..3 => Reaction::Answer(503, problem(503, "not_ready", None)),
        _ => Reaction::Events(Feed::new(&[snapshot("a", 7), reached("synced", "0-7")])),
    })
    .await;
    let directory = start(&stub);
    until("it says what it waits for", || directory.error().is_some()).await;
    assert_eq!(directory.error().expect("an error").code(), Some("not_ready"));
    directory.ready().await.expect("a complete state");
    assert!(directory.error().is_none());
    assert_eq!(ids(&directory), ["a"]);
}

#[tokio::test]
async fn directory_reports_a_refusal_to_waiting_callers() {
    let stub = Stub::answering(400, problem(400, "invalid_request", None)).await;
    let directory = start(&stub);
    let error = directory.ready().await.expect_err("refused");
    assert_eq!(error.code(), Some("invalid_request"));
    assert!(directory.services().is_empty());
}

#[tokio::test]
async fn directory_that_was_ready_survives_a_refusal() {
    let stub = Stub::start(|_, before| match before {
        0 => Reaction::Events(Feed::ending(&[snapshot("a", 7), reached("synced", "0-7")])),
        1 => Reaction::Answer(401, problem(401, "unauthenticated", None)),
        _ => Reaction::Events(Feed::new(&[snapshot("b", 9), reached("synced", "0-9")])),
    })
    .await;
    let directory = start(&stub);
    directory.ready().await.expect("a complete state");
    until("it says that it was refused", || {
        directory.error().is_some_and(|error| error.code() == Some("unauthenticated"))
    })
    .await;
    assert_eq!(ids(&directory), ["a"]);
    until("it is up to date again", || ids(&directory) == ["b"]).await;
    assert!(directory.error().is_none());
}

#[tokio::test]
async fn updates_report_changes_but_no_bookmarks() {
    let feed = Feed::new(&[snapshot("a", 7), reached("synced", "0-7")]);
    let streamed = feed.clone();
    let stub = Stub::start(move |_, _| Reaction::Events(streamed.clone())).await;
    let directory = start(&stub);
    let mut updates = directory.updates();
    assert!(updates.next().await);
    assert_eq!(ids(&directory), ["a"]);
    feed.send(reached("bookmark", "0-8"));
    feed.send(change("registered", "b", "0-9"));
    assert!(updates.next().await);
    assert_eq!(ids(&directory), ["a", "b"], "the bookmark was no update");
    drop(directory);
    assert!(!updates.next().await);

    let refusing = Stub::answering(400, problem(400, "invalid_request", None)).await;
    let refused = start(&refusing);
    let mut updates = refused.updates();
    while updates.next().await {}
    assert!(refused.error().is_some());
}

#[tokio::test]
async fn directory_closes_its_connection_when_dropped() {
    let feed = Feed::new(&[reached("synced", "0-7")]);
    let streamed = feed.clone();
    let stub = Stub::start(move |_, _| Reaction::Events(streamed.clone())).await;
    let directory = start(&stub);
    directory.ready().await.expect("a complete state");
    drop(directory);
    feed.closed().await;
}

#[tokio::test]
async fn directory_reads_the_name_that_serde_json_reserves() {
    let odd = r#"{"$serde_json::private::RawValue":"x"}"#;
    let with_odd = |event: String| {
        let event = event.replace(r#""metadata":{}"#, &format!(r#""metadata":{{"a":{odd}}},"auth":{odd}"#));
        event.replace(r#""capabilities":[]"#, &format!(r#""capabilities":[{{"name":"c","input_schema":{odd}}}]"#))
    };
    let events = [snapshot("a", 7), reached("synced", "0-7"), change("registered", "b", "0-8")].map(with_odd);
    let stub = Stub::start(move |_, _| Reaction::Events(Feed::new(&events))).await;
    let directory = start(&stub);
    until("both have come", || ids(&directory) == ["a", "b"]).await;
    for service in directory.services().iter() {
        assert_eq!(service.metadata["a"].to_string(), odd);
        assert_eq!(service.capabilities[0]["input_schema"].to_string(), odd);
    }
}

#[tokio::test]
async fn failure_counts_for_all_workers_of_a_server() {
    let elsewhere = snapshot("c", 7).replace("http://a", "http://c");
    let events = [snapshot("a", 7), snapshot("b", 7), elsewhere, reached("synced", "0-7")];
    let stub = Stub::start(move |_, _| Reaction::Events(Feed::new(&events))).await;
    let directory = start(&stub);
    directory.ready().await.expect("a complete state");
    let pick = |_| directory.pick(Strategy::LeastRecentlyFailed).expect("an instance").id.clone();
    directory.report_failure("a");
    assert_eq!((0..3).map(pick).collect::<String>(), "ccc");
    directory.report_success("a");
    assert_eq!((0..3).map(pick).collect::<BTreeSet<_>>().len(), 3);
}
