//! A node leaves its load balancers before it is removed.

use std::process::Output;
use std::time::Duration;

use rollcall_tests::{Cluster, rollcall, wait_until};
use tokio::task::JoinHandle;

/// Returns once the node says that it is about to be removed.
async fn remove(cluster: &Cluster, leader: usize, leaving: usize) -> JoinHandle<Output> {
    let api = &cluster.nodes[leaving].api;
    let node_id = api.status().await.expect("a status")["node_id"].to_string();
    let endpoint = cluster.endpoints().split(',').nth(leader).expect("an endpoint").to_owned();
    let mut remove = rollcall();
    remove.args(["--endpoint", &endpoint, "--timeout", "60s", "cluster", "remove", &node_id]);
    let removal = tokio::task::spawn_blocking(move || remove.output().expect("the command starts"));
    wait_until("the node is about to be removed", Duration::from_secs(60), || async {
        let answer = api.get("/readyz").await;
        (answer.status == 503 && answer.body.to_string().contains("about to be removed")).then_some(())
    })
    .await;
    removal
}

#[tokio::test]
async fn node_is_unready_before_its_removal_and_still_writes() {
    let cluster = Cluster::start_with(3, &["--drain-ms", "5000"]).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let (removal, api) = (remove(&cluster, leader, follower).await, &cluster.nodes[follower].api);
    api.register("late", 60_000).await;
    assert_eq!(api.ids("consistency=linearizable").await.expect("an answer"), ["late"]);
    assert!(removal.await.expect("the command ends").status.success());
}

#[tokio::test]
async fn removal_is_refused_if_a_voter_fails_while_the_node_leaves() {
    let mut cluster = Cluster::start_with(3, &["--drain-ms", "8000"]).await;
    let leader = cluster.leader().await;
    let (leaving, failing) = ((leader + 1) % 3, (leader + 2) % 3);
    let removal = remove(&cluster, leader, leaving).await;
    cluster.nodes[failing].kill9();
    let output = removal.await.expect("the command ends");
    assert!(String::from_utf8_lossy(&output.stderr).contains("nothing could be written"), "{output:?}");
    cluster.nodes[leader].api.register("late", 60_000).await;
}
