//! P3, P5: a cluster that runs the previous release at an older feature level rises to the level of that release, and
//! no lease expires meanwhile.

use std::time::Duration;

use futures_util::future::join_all;
use rollcall_tests::{Api, Cluster, Missing, Node, skip, wait_for, wait_until};
use serde_json::{Value, json};

use crate::release::{Release, ReleaseData};
use crate::releases::{LAST_RELEASE, RELEASES};
use crate::upgrade::{restart, transfer_leadership};

const DEADLINE: Duration = Duration::from_secs(60);

const TTL: Duration = Duration::from_secs(3);
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);

/// The release whose upgrade a cluster of the previous one has not finished.
const BEFORE_LAST: Release = RELEASES[RELEASES.len() - 2];

#[tokio::test]
async fn p3_first_new_node_waits_for_a_silent_member_and_then_finishes_the_earlier_upgrade() {
    upgrade_under_heartbeats(BEFORE_LAST, async |cluster| {
        start_new_node_beside_a_silent_one(cluster).await;
        cluster.nodes[2].start();
    })
    .await;
}

#[tokio::test]
async fn p3_new_leader_finishes_the_earlier_upgrade_with_a_quorum() {
    upgrade_under_heartbeats(BEFORE_LAST, async |cluster| {
        start_new_node_beside_a_silent_one(cluster).await;
        transfer_leadership(cluster, 1).await;
        cluster.nodes[1].ready(DEADLINE).await;
        cluster.nodes[2].start();
    })
    .await;
}

/// The first release gave leases no grace after an outage.
#[tokio::test]
async fn p5_all_nodes_stop_and_start_with_the_new_program() {
    upgrade_under_heartbeats(RELEASES[0], async |cluster| {
        for node in &mut cluster.nodes {
            node.set_program(None);
        }
        cluster.restart_all().await;
        // It did not record the ids of nodes either, but used the indexes of log entries.
        let status = cluster.nodes[0].api.status().await.expect("a status");
        cluster.add_nodes(1).await;
        let newcomer = cluster.nodes[3].api.status().await.expect("a status");
        assert!(newcomer["node_id"].as_u64() > status["applied_index"].as_u64(), "{newcomer}");
    })
    .await;
}

/// Leaves the first node as the leader, the second with the new program, and the third down.
async fn start_new_node_beside_a_silent_one(cluster: &mut Cluster) {
    transfer_leadership(cluster, 0).await;
    cluster.nodes[2].kill9();
    restart(&mut cluster.nodes[1], None).await;
    let api = &cluster.nodes[1].api;
    wait_until("the new node names the silent member", DEADLINE, || async {
        let answer = api.try_get("/readyz").await.ok()?;
        // The new node may have won an election, and then needs only a quorum.
        (answer.status == 200 || answer.body.to_string().contains("does not answer: start it")).then_some(())
    })
    .await;
}

/// Runs the previous release on the data of `recorded`, and lets an agent send heartbeats during `upgrade`.
async fn upgrade_under_heartbeats(recorded: Release, upgrade: impl AsyncFnOnce(&mut Cluster)) {
    let previous = match LAST_RELEASE.program() {
        Ok(program) => program,
        Err(why) => return skip("the rise of an older feature level", Missing::Release(why)),
    };
    let data = ReleaseData::unpack(recorded).await;
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut nodes = ["trio-1", "trio-2", "trio-3"].map(|name| data.node_at_stored_address(name, directory.path()));
    nodes.iter_mut().for_each(|node| node.set_program(Some(&previous)));
    let mut cluster = Cluster::resume(directory, nodes.into()).await;
    assert_eq!(level(&cluster.nodes[0]).await, recorded.level);

    let apis = cluster.apis("migration");
    let ttl_ms = TTL.as_millis() as u64;
    let registered_at = apis[0].register("agent", ttl_ms).await;
    let operator = async {
        upgrade(&mut cluster).await;
        cluster.ready().await;
        // This lease is younger than any that the upgrade could have let run out.
        apis[0].register("silent", ttl_ms).await;
        wait_until("a lease without heartbeats expires", DEADLINE, || async {
            (apis[0].get("/api/services/silent").await.status == 404).then_some(())
        })
        .await;
    };
    tokio::select! {
        () = operator => {}
        _ = join_all(apis.iter().map(send_heartbeats)) => unreachable!("heartbeats do not end"),
    }
    let agent = apis[0].get("/api/services/agent?consistency=linearizable").await.ok();
    assert_eq!(agent["revision"], registered_at, "the lease did not last");
    for node in &cluster.nodes {
        assert_eq!(level(node).await, LAST_RELEASE.level);
    }
    cluster.assert_equal_digests().await;
}

async fn send_heartbeats(api: &Api) {
    loop {
        // Another node takes the heartbeat while this one cannot.
        let _ = api.try_post("/api/services/agent/heartbeat", &json!({})).await;
        wait_for(HEARTBEAT_INTERVAL).await;
    }
}

async fn level(node: &Node) -> Value {
    node.api.status().await.expect("a status")["feature_level"].clone()
}
