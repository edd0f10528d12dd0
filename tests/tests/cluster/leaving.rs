//! A node leaves its load balancers before it is removed.

use std::time::Duration;

use rollcall_tests::{Cluster, rollcall, succeeds, wait_until};

#[tokio::test]
async fn node_is_unready_before_its_removal_and_still_writes() {
    let cluster = Cluster::start_with(3, &["--drain-ms", "5000"]).await;
    let (leader, api) = (cluster.leader().await, &cluster.nodes[cluster.follower().await].api);
    let node_id = api.status().await.expect("a status")["node_id"].to_string();
    let endpoint = cluster.endpoints().split(',').nth(leader).expect("an endpoint").to_owned();
    let mut remove = rollcall();
    remove.args(["--endpoint", &endpoint, "--timeout", "60s", "cluster", "remove", &node_id]);
    let removal = tokio::task::spawn_blocking(move || succeeds(&mut remove));

    let unready = || async { Some(api.get("/readyz").await).filter(|answer| answer.status == 503) };
    let answer = wait_until("the node is unready", Duration::from_secs(60), unready).await;
    assert!(answer.body.to_string().contains("about to be removed"), "{}", answer.body);
    api.register("late", 60_000).await;
    assert_eq!(api.ids("consistency=linearizable").await.expect("an answer"), ["late"]);
    removal.await.expect("the removal succeeds");
}
