//! P1, P2: the current program opens all data of each release, at the feature level of the previous one.

use std::time::Duration;

use rollcall_tests::{Cluster, Missing, Node, skip};
use serde_json::{Value, json};

use crate::answers::{self, Rules};
use crate::release::{Release, ReleaseData};
use crate::releases::{LAST_RELEASE, V0_4};
use crate::upgrade::restart;

const DEADLINE: Duration = Duration::from_secs(60);

for_each_release!(p1_p2_data_of_the_release_opens_whole);
/// Checks every directory and every backup. Their digests cover all stored data, and the answers of a node show its
/// meaning.
async fn p1_p2_data_of_the_release_opens_whole(release: Release) {
    let data = ReleaseData::unpack(release).await;
    for (name, before) in release.json("kept.json").as_object().expect("an object") {
        let now = match name.ends_with(".backup") {
            true => data.run(&["cluster", "verify", name]).await,
            false => data.run(&["cluster", "recover", "--data-dir", name, "--dry-run"]).await,
        };
        let differences = Rules::default().differences(before, &now);
        assert!(differences.is_empty(), "{name} has other content: {differences:?}");
    }
    tokio::join!(start_one_node(&data), restore_backups(&data), recover_one_of_three(&data));
    // These run alone, because the other clusters are their peers, and would send changes to the stored addresses.
    start_two_of_three(&data).await;
    drop(data);
    start_three_nodes(&ReleaseData::unpack(release).await).await;
}

async fn start(data: &ReleaseData, name: &str) -> Cluster {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let node = data.node(name, directory.path());
    Cluster::resume(directory, vec![node]).await
}

async fn start_one_node(data: &ReleaseData) {
    let mut cluster = start(data, "solo").await;
    assert_whole(&cluster.nodes[0], data, "solo").await;
    if data.release.level < LAST_RELEASE.level {
        return;
    }
    // An operator can go back to the previous release until the upgrade is finished.
    match LAST_RELEASE.program() {
        Err(why) => skip("the downgrade to the previous release", Missing::Release(why)),
        Ok(program) => {
            restart(&mut cluster.nodes[0], Some(&program)).await;
            cluster.ready().await;
            assert_whole(&cluster.nodes[0], data, "solo").await;
        }
    }
}

async fn restore_backups(data: &ReleaseData) {
    for name in ["solo", "trio"] {
        let restored = format!("{name}-restored");
        data.run(&["cluster", "restore", &format!("{name}.backup"), "--data-dir", &restored]).await;
        assert_whole(&start(data, &restored).await.nodes[0], data, name).await;
    }
}

async fn start_three_nodes(data: &ReleaseData) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let nodes = ["trio-1", "trio-2", "trio-3"].map(|name| data.node_at_stored_address(name, directory.path()));
    let cluster = Cluster::resume(directory, nodes.into()).await;
    assert_whole(&cluster.nodes[cluster.follower().await], data, "trio").await;
    cluster.assert_equal_digests().await;
}

/// In some recordings, the third node is hundreds of entries behind.
async fn start_two_of_three(data: &ReleaseData) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut nodes = ["trio-1", "trio-3"].map(|name| data.node_at_stored_address(name, directory.path()));
    nodes.iter_mut().for_each(Node::start);
    nodes[1].ready(DEADLINE).await;
    assert_whole(&nodes[1], data, "trio").await;
}

async fn recover_one_of_three(data: &ReleaseData) {
    data.run(&["cluster", "recover", "--data-dir", "trio-2", "--yes"]).await;
    assert_whole(&start(data, "trio-2").await.nodes[0], data, "trio").await;
}

/// Compares the answers of a node that is ready with the recorded ones of this cluster.
async fn assert_whole(node: &Node, data: &ReleaseData, cluster: &str) {
    assert_eq!(node.api.status().await.expect("a status")["feature_level"], LAST_RELEASE.level);
    // The first log entry at this level adopts today's rules. This write changes nothing else.
    assert_eq!(node.api.delete("/api/services/nobody-has-this-id").await.status, 404);
    let mut expected = data.expected.clone();
    if data.release.level < V0_4.level {
        count_machines_and_secrets(&mut expected["clusters"][cluster]);
    }
    answers::assert_unchanged(&node.api, &expected, cluster).await;
}

/// By today's rules, machines and the secrets of checks count towards a tenant's bytes. The changelog names that.
fn count_machines_and_secrets(cluster: &mut Value) {
    let answers = cluster["answers"].as_array_mut().expect("a list");
    for answer in answers.iter_mut().filter(|answer| answer["path"] == "/api/quota") {
        let more = match answer["tenant"].as_str() {
            Some("a-named" | "b-named") => 63,
            Some("a-machines" | "b-machines") => 10_519,
            _ => continue,
        };
        let used = &mut answer["body"]["used"]["bytes"];
        *used = json!(used.as_u64().expect("a number") + more);
    }
}
