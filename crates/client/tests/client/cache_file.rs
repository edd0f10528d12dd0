//! Directories that keep their state in a file.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use rollcall_client::{Builder, Client, Directory, Filters};

use crate::directory::{ids, until};
use crate::stub::{Feed, Reaction, Stub, change, closed_endpoint, problem, reached, snapshot};
use crate::watch::{events, node};

fn with_token(token: &str) -> Builder {
    Client::builder().token(token)
}

fn start(client: Builder, endpoint: &str, name: &str, path: &Path) -> Directory {
    let client = client.endpoint(endpoint).build().expect("a client");
    Directory::builder(&client, Filters { names: vec![name.into()], ..Filters::default() }).cache_file(path).start()
}

/// With the instances `a` and `later`, from a node that was stale for a minute.
async fn written_by(client: Builder) -> (PathBuf, tempfile::TempDir) {
    let folder = tempfile::tempdir().expect("a directory");
    let path = folder.path().join("new/web.json");
    let feed = Feed::new(&[snapshot("a", 1), reached("synced", "0-1")]).showing("0-1", 60_000);
    let node = node([Reaction::Events(feed.clone())]).await;
    let directory = start(client, &node.endpoint, "web", &path);
    directory.ready().await.expect("a state");
    feed.send(change("registered", "later", "0-2"));
    until("the change is saved", || fs::read_to_string(&path).is_ok_and(|text| text.contains("later"))).await;
    (path, folder)
}

async fn starts_without_node(client: Builder, name: &str, path: &Path) -> bool {
    let directory = start(client, &closed_endpoint(), name, path);
    until("no node has answered", || directory.error().is_some()).await;
    directory.is_ready()
}

#[tokio::test]
async fn cache_file_serves_until_a_node_answers_or_refuses() {
    for answer in [200, 401] {
        let (path, _folder) = written_by(with_token("hunter2")).await;
        assert!(!fs::read_to_string(&path).unwrap().contains("hunter2"));
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        let status = Arc::new(AtomicU16::new(503));
        let shared = status.clone();
        let node = Stub::start(move |_, _| match shared.load(Ordering::Relaxed) {
            200 => events(&[snapshot("b", 3), reached("synced", "0-3")]),
            status => Reaction::Answer(status, problem(status, "no", None)),
        })
        .await;
        let directory = start(with_token("hunter2"), &node.endpoint, "web", &path);
        directory.ready().await.unwrap();
        assert_eq!(ids(&directory), ["a", "later"]);
        assert!(directory.staleness() >= Some(Duration::from_secs(60)), "{:?}", directory.staleness());
        status.store(answer, Ordering::Relaxed);
        if answer == 401 {
            until("the instances are withdrawn", || ids(&directory).is_empty() && !path.exists()).await;
            assert_eq!(directory.ready().await.unwrap_err().status(), Some(401));
            status.store(200, Ordering::Relaxed);
        }
        until("it is current", || ids(&directory) == ["b"] && directory.staleness().is_none()).await;
    }
}

#[tokio::test]
async fn p10_cache_file_is_only_for_the_same_question() {
    let (path, _folder) = written_by(with_token("first")).await;
    assert!(starts_without_node(with_token("first"), "web", &path).await);
    assert!(!starts_without_node(with_token("first"), "db", &path).await);
    assert!(!starts_without_node(with_token("second"), "web", &path).await);
    let text = fs::read_to_string(&path).unwrap();
    for damaged in ["", &text[..text.len() - 1], &text.replace("later", "other")] {
        fs::write(&path, damaged).unwrap();
        assert!(!starts_without_node(with_token("first"), "web", &path).await);
    }

    let (path, _folder) = written_by(with_token("first").tenant("a")).await;
    let refusing = Stub::answering(401, problem(401, "token_invalid", None)).await;
    let refused = start(with_token("wrong").tenant("a"), &refusing.endpoint, "web", &path);
    assert!(refused.ready().await.is_err() && ids(&refused).is_empty());
    assert!(!starts_without_node(with_token("wrong").tenant("a"), "web", &path).await);
    assert!(!starts_without_node(with_token("first").tenant("b"), "web", &path).await);
    assert!(starts_without_node(with_token("first").tenant("a"), "web", &path).await);
}

#[tokio::test]
async fn cache_file_outlasts_the_rotation_of_a_token_file() {
    let token = tempfile::NamedTempFile::new().unwrap();
    let client = Client::builder().token_file(token.path()).tenant("a");
    fs::write(&token, "first").unwrap();
    let (path, _folder) = written_by(client.clone()).await;
    fs::write(&token, "second").unwrap();
    assert!(starts_without_node(client, "web", &path).await);
}

#[tokio::test]
async fn p19_cache_file_yields_only_to_a_newer_node() {
    let (path, _folder) = written_by(Client::builder()).await;
    for (staleness_ms, expected) in [(900_000, &["a", "later"][..]), (800_000, &["a", "later"]), (9_000, &["b"])] {
        let feed = Feed::new(&[snapshot("b", 1), reached("synced", "0-1")]).showing("0-1", staleness_ms);
        let node = node([Reaction::Events(feed)]).await;
        let directory = start(Client::builder(), &node.endpoint, "web", &path);
        directory.ready().await.unwrap();
        assert_eq!(ids(&directory), expected);
    }
}

#[tokio::test]
async fn cache_file_that_cannot_be_written_stops_no_directory() {
    let (folder, node) =
        (tempfile::tempdir().unwrap(), node([events(&[snapshot("a", 1), reached("synced", "0-1")])]).await);
    let directory = start(Client::builder(), &node.endpoint, "web", folder.path());
    directory.ready().await.unwrap();
    assert_eq!(ids(&directory), ["a"]);
}

/// The SDK of 0.6 wrote these files, with the instance `a` and the drained instance `b`. Never write them again.
#[tokio::test]
async fn cache_files_of_0_6_are_loaded() {
    let folder = tempfile::tempdir().unwrap();
    // A directory replaces or removes its file, so it gets a copy.
    let copy = |name: &str| {
        let recorded = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cache_files/0.6").join(name);
        let path = folder.path().join(name);
        fs::copy(recorded, &path).unwrap();
        path
    };
    let client = Client::builder().endpoint(closed_endpoint()).tenant("shop").build().unwrap();
    let any = || Directory::builder(&client, Filters::default());

    let filters = Filters { names: vec!["web".into()], hosts: vec!["127.0.0.1".into()], ..Filters::default() };
    let by_filters = Directory::builder(&client, filters).federated().cache_file(copy("filters.jsonl")).start();
    let by_task = any().cache_file(copy("task.jsonl")).start_for("translate").await.expect("the saved match");
    until("no node has answered", || by_task.error().is_some()).await;
    let found = by_task.get("a").expect("the best match");
    let replicas = any().replicas_of(&found).cache_file(copy("replicas.jsonl")).start();

    for directory in [by_filters, by_task, replicas] {
        until("no node has answered", || directory.error().is_some()).await;
        assert_eq!(ids(&directory), ["a", "b"]);
        let drain = directory.get("b").and_then(|instance| instance.operator.clone()?.drain);
        assert_eq!(drain.and_then(|order| order.reason).as_deref(), Some("deploy"));
    }
}
