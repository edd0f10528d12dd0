//! P1, P2: the current program opens all data of the release, and after that the release can open it again.

use std::time::Duration;

use rollcall_tests::{Cluster, Missing, skip, wait_until};

use crate::answers::{self, Rules};
use crate::release::{Release, ReleaseData};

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
    tokio::join!(upgrade_and_downgrade(&data), restore_backup(&data), recover_one_of_three(&data));
}

async fn start(data: &ReleaseData, name: &str) -> Cluster {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let node = data.node(name, directory.path());
    Cluster::resume(directory, vec![node]).await
}

/// An operator can go back to the release until the upgrade is finished.
async fn upgrade_and_downgrade(data: &ReleaseData) {
    let mut cluster = start(data, "solo").await;
    answers::assert_unchanged(&cluster.nodes[0].api, &data.expected, "solo").await;
    // The node has another address than before, and reports it.
    let (api, address) = (&cluster.nodes[0].api, cluster.nodes[0].client_address());
    let level = wait_until("the cluster knows the node's address", DEADLINE, || async {
        let status = api.status().await?;
        (status["members"][0]["api_address"] == address).then(|| status["feature_level"].clone())
    })
    .await;
    assert_eq!(level, data.expected["clusters"]["solo"]["feature_level"], "the level rose by itself");
    match data.release.program() {
        Err(why) => skip("the downgrade to the release", Missing::Release(why)),
        Ok(program) => {
            cluster.nodes[0].term();
            assert!(cluster.nodes[0].wait_for_exit(DEADLINE).await.success());
            cluster.nodes[0].set_program(Some(&program));
            cluster.nodes[0].start();
            cluster.ready().await;
            answers::assert_unchanged(&cluster.nodes[0].api, &data.expected, "solo").await;
        }
    }
}

async fn restore_backup(data: &ReleaseData) {
    data.run(&["cluster", "restore", "solo.backup", "--data-dir", "solo-restored"]).await;
    let cluster = start(data, "solo-restored").await;
    answers::assert_unchanged(&cluster.nodes[0].api, &data.expected, "solo").await;
}

async fn recover_one_of_three(data: &ReleaseData) {
    data.run(&["cluster", "recover", "--data-dir", "trio-2", "--yes"]).await;
    data.run(&["cluster", "restore", "trio.backup", "--data-dir", "trio-restored"]).await;
    for name in ["trio-2", "trio-restored"] {
        let cluster = start(data, name).await;
        answers::assert_unchanged(&cluster.nodes[0].api, &data.expected, "trio").await;
    }
}
