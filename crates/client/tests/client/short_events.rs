//! A directory completes short events, and keeps nothing of a replica that has left.

use std::sync::Arc;

use rollcall_client::{Client, Directory, Filters};
use serde_json::{Value, json};

use crate::directory::{ids, until};
use crate::stub::{Feed, Reaction, Stub, change, reached, snapshot};

/// The same event with a base, and with this metadata.
fn short(event: String, base: &str, revision: u64, metadata: Value) -> String {
    let base = json!({"id": base, "revision": revision, "members": ["capabilities", "metadata"]});
    let event = event.replace("data: {", &format!(r#"data: {{"base":{base},"#));
    event.replace(r#""metadata":{}"#, &format!(r#""metadata":{metadata}"#))
}

/// Starts a directory whose first stream has the replicas `a` and `b`. A later stream has only `z`.
async fn start() -> (Stub, Feed, Directory) {
    let whole = snapshot("a", 7).replace(r#""capabilities":[]"#, r#""capabilities":["ocr"]"#);
    let whole = whole.replace(r#""metadata":{}"#, r#""metadata":{"card":"long","load":0}"#);
    let feed = Feed::new(&[whole, short(snapshot("b", 7), "a", 1, json!({})), reached("synced", "0-7")]);
    let first = feed.clone();
    let stub = Stub::start(move |_, before| match before {
        0 => Reaction::Events(first.clone()),
        _ => Reaction::Events(Feed::new(&[snapshot("z", 20), reached("synced", "0-20")])),
    })
    .await;
    let client = Client::builder().endpoint(&stub.endpoint).build().expect("a client");
    let directory = Directory::start(&client, Filters::default());
    directory.ready().await.expect("a complete state");
    (stub, feed, directory)
}

#[tokio::test]
async fn replicas_share_their_tools_and_leave_nothing_behind() {
    let (stub, feed, directory) = start().await;
    assert_eq!(stub.seen()[0].header("rollcall-events"), Some("short"));
    let first = directory.get("a").expect("it is there");
    let (tools, first) = (first.capabilities.as_ptr(), Arc::downgrade(&{ first }));
    feed.send(short(change("updated", "b", "0-8"), "b", 1, json!({"load": null})));
    // The directory skips this change, so it does not miss its base.
    feed.send(short(change("updated", "b", "0-8"), "unknown", 1, json!({})));
    feed.send(short(change("deregistered", "a", "0-9"), "unknown", 1, json!({})));
    feed.send(short(change("registered", "c", "0-10"), "b", 1, json!({"zone": "x"})));
    until("c has replaced a", || ids(&directory) == ["b", "c"]).await;
    let last = directory.get("c").expect("it is there");
    assert_eq!(json!(last.metadata), json!({"card": "long", "load": null, "zone": "x"}));
    assert_eq!((json!(last.capabilities), last.capabilities.as_ptr()), (json!(["ocr"]), tools));
    until("a is freed", || first.strong_count() == 0).await;
}

#[tokio::test]
async fn directory_starts_again_if_it_lacks_the_base() {
    for (base, revision) in [("unknown", 1), ("b", 2), ("a", 1)] {
        let (stub, feed, directory) = start().await;
        feed.send(change("left", "a", "0-8"));
        feed.send(short(change("registered", "c", "0-9"), base, revision, json!({})));
        until("the new snapshot is there", || ids(&directory) == ["z"]).await;
        assert_eq!(stub.seen()[1].header("last-event-id"), None);
    }
}
