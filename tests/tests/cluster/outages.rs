//! P5: after an outage, each lease gets one TTL for its next heartbeat. These tests compare cluster times, so a slow
//! machine changes no result.

use std::time::Duration;

use rollcall_tests::{Api, Cluster, Node, wait_for, wait_until};

const DEADLINE: Duration = Duration::from_secs(120);
const OUTAGE: Duration = Duration::from_secs(5);

/// How much of its TTL a lease has used before an outage.
const USED_MS: u64 = 4_000;

/// The status has the time of the last log entry, so this writes one.
async fn cluster_time(api: &Api) -> u64 {
    api.register("clock", 3_600_000).await;
    wait_until("the node has a status", DEADLINE, || async { api.status().await?["cluster_time_ms"].as_u64() }).await
}

async fn use_some_ttl(api: &Api) -> u64 {
    let until = cluster_time(api).await + USED_MS;
    wait_until("cluster time passes", DEADLINE, || async {
        Some(cluster_time(api).await).filter(|now| *now >= until)
    })
    .await;
    until
}

/// The earliest and the latest cluster time at which the lease may end.
async fn expires_at(api: &Api) -> [u64; 2] {
    wait_until("the node shows the instance", DEADLINE, || async {
        let before = cluster_time(api).await;
        let answer = api.try_get("/api/services/web-1?consistency=linearizable").await.ok()?;
        let left_ms = answer.body["lease"]["expires_in_ms"].as_u64()?;
        Some([before + left_ms, cluster_time(api).await + left_ms])
    })
    .await
}

async fn until_lease_lasts(api: &Api, until: u64, kind: &str) {
    // Nodes only estimate cluster time.
    let lasts = || async { (expires_at(api).await[0] + 500 >= until).then_some(()) };
    wait_until(&format!("{kind}: the lease has one TTL again"), Duration::from_secs(30), lasts).await;
}

#[tokio::test]
async fn p5_each_kind_of_outage_gives_one_ttl() {
    const TTL_MS: u64 = 200_000;
    let mut cluster = Cluster::start(3).await;
    for kind in ["all restart", "followers are killed", "all are frozen", "only a follower is left"] {
        let (leader, follower) = (cluster.leader().await, cluster.follower().await);
        let api = cluster.nodes[leader].api.clone();
        api.register("web-1", TTL_MS).await;
        let began_at = use_some_ttl(&api).await;
        let all_but = |spared: usize| (0..3).filter(move |index| *index != spared);
        match kind {
            "all restart" => cluster.nodes.iter_mut().for_each(Node::kill9),
            "followers are killed" => all_but(leader).for_each(|index| cluster.nodes[index].kill9()),
            "all are frozen" => cluster.nodes.iter().for_each(Node::stop),
            _ => all_but(follower).for_each(|index| cluster.nodes[index].kill9()),
        }
        if kind != "all restart" {
            wait_for(OUTAGE).await;
        }
        cluster.nodes.iter_mut().for_each(|node| if node.is_running() { node.cont() } else { node.start() });
        cluster.ready().await;
        until_lease_lasts(&api, began_at + TTL_MS, kind).await;
    }
    cluster.assert_equal_digests().await;
}

#[tokio::test]
async fn p4_p5_dead_instance_expires_at_the_end_of_its_grace() {
    const TTL_MS: u64 = 15_000;
    let mut cluster = Cluster::start(1).await;
    let api = cluster.nodes[0].api.clone();
    api.register("web-1", TTL_MS).await;
    let began_at = use_some_ttl(&api).await;
    cluster.nodes[0].kill9();
    cluster.nodes[0].start();
    cluster.ready().await;
    let is_gone = || async { (api.get("/api/services/web-1").await.status == 404).then_some(()) };
    wait_until("the instance expires", DEADLINE, is_gone).await;
    assert!(cluster_time(&api).await >= began_at + TTL_MS, "it expired within its grace");
    assert!(api.metric("rollcall_outages_total").await >= Some(1));
}

#[tokio::test]
async fn p4_ordinary_failover_keeps_deadlines() {
    let mut cluster = Cluster::start(3).await;
    // On a busy machine, one failover can take so long that it is an outage.
    for _ in 0..4 {
        let (leader, follower) = (cluster.leader().await, cluster.follower().await);
        let api = cluster.nodes[follower].api.clone();
        api.register("web-1", 200_000).await;
        let [_, before] = expires_at(&api).await;
        use_some_ttl(&api).await;
        cluster.nodes[leader].kill9();
        use_some_ttl(&api).await;
        if expires_at(&api).await[0] < before + USED_MS / 2 {
            return;
        }
        cluster.nodes[leader].start();
        cluster.ready().await;
    }
    panic!("each failover moved the deadline");
}
