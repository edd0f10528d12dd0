use std::time::Duration;

use rollcall_client::{Client, Error, Filters};
use tokio::task::JoinSet;

use crate::stub::{Feed, Reaction, Stub, problem};

#[tokio::test]
async fn calls_wait_for_their_turn_but_heartbeats_and_watches_do_not() {
    let stub = Stub::start(|request, _| match &request.line {
        line if line.contains("digest") => Reaction::Hang,
        line if line.contains("watch") => Reaction::Events(Feed::new(&[])),
        _ => Reaction::Answer(400, problem(400, "arrived", None)),
    })
    .await;
    let client = Client::builder().endpoint(&stub.endpoint).build().expect("a client");
    let mut calls = JoinSet::new();
    for _ in 0..1_000 {
        let client = client.with_timeout(Duration::from_secs(600));
        calls.spawn(async move { client.digest(None).await });
    }
    stub.until(|seen| seen.len() >= 128).await;
    assert_eq!(client.heartbeats(&[1]).await.expect_err("the stub refuses it").code(), Some("arrived"));
    let _watch = client.watch_instances(&Filters::default().into()).await.expect("a watch");
    let late = client.with_timeout(Duration::from_millis(20)).digest(None).await;
    assert!(matches!(late, Err(Error::Timeout { may_have_been_applied: false, .. })), "{late:?}");
    assert_eq!(stub.seen().len(), 128 + 2);
}
