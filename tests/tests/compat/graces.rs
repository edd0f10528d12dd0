//! Stored data that no recorded answer shows: used graces, held failures, the secrets of checks within registrations, and
//! the mark of a disk that lost data.

use std::time::{Duration, Instant};

use rollcall_tests::{Api, Cluster, Node, rollcall, wait_until};
use serde_json::Value;

use crate::command_line::run;
use crate::release::{Release, ReleaseData};
use crate::releases::SINCE_0_4;
use crate::secrets::Mock;

const DEADLINE: Duration = Duration::from_secs(60);

/// The claims share a node, because only one test can answer at the stored addresses.
#[tokio::test]
async fn graces_held_failures_and_secrets_are_kept() {
    for &release in SINCE_0_4 {
        assert_kept(release).await;
    }
}

async fn assert_kept(release: Release) {
    let (data, listener) = ReleaseData::unpack_without_agents(release).await;
    let (mock, _serving) = Mock::serve(listener, &data.expected);
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (node, started) = (data.node("solo", directory.path()), Instant::now());
    let cluster = Cluster::resume(directory, vec![node]).await;
    let (api, solo) = (&cluster.nodes[0].api, &data.expected["clusters"]["solo"]);
    p5_lease_gets_no_fourth_grace(api, &solo["spent"], started).await;
    for half in ["a", "b"] {
        assert_failures_stay_held(api, half).await;
        assert_secrets_are_sent(&mock, &solo["notes"]["secrets"], half).await;
    }
}

async fn p5_lease_gets_no_fourth_grace(api: &Api, spent: &Value, started: Instant) {
    let found = api.clone().with_tenant("mortal").get("/api/services/spent").await.ok();
    let [before, now] = [&spent["left_ms"], &found["lease"]["expires_in_ms"]]
        .map(|ms| Duration::from_millis(ms.as_u64().expect("a number")));
    // A grace would add a minute.
    let margin = Duration::from_secs(10);
    assert!(now < before + margin && before < now + started.elapsed() + margin, "{before:?} became {now:?}");
}

async fn assert_failures_stay_held(api: &Api, half: &str) {
    let [held, waiting] = ["held", "waiting"].map(|name| api.clone().with_tenant(&format!("{half}-{name}-moving")));
    let last = held.get(&format!("/api/services/{half}-held-29")).await.ok();
    assert!(last["status"] == "active" && last["suspect"] == true, "{last}");

    let path = format!("/api/services/{half}-named");
    let state = async || waiting.get(&path).await.ok()["checks"][0]["state"].clone();
    assert_eq!(state().await, "unchecked");
    waiting.delete("/api/protection").await.ok();
    wait_until("the failure shows without protection", DEADLINE, || async {
        (state().await == "critical").then_some(())
    })
    .await;
}

async fn assert_secrets_are_sent(mock: &Mock, secrets: &Value, half: &str) {
    for name in ["check-carried", "source-mcp", "source-a2a"] {
        let text = |field: &str| secrets[format!("{half}-{name}")][field].as_str().expect("a text");
        mock.wait_for_request(text("checked"), text("header"), text("secret")).await;
    }
}

#[tokio::test]
async fn p12_node_whose_disk_lost_data_starts_only_after_a_recovery() {
    for &release in SINCE_0_4 {
        recover_lost_node(release).await;
    }
}

async fn recover_lost_node(release: Release) {
    let [unpacked, directory] = [(); 2].map(|()| tempfile::tempdir().expect("a temporary directory"));
    release.unpack("lost.tar.gz", unpacked.path());
    let mut node = Node::new(directory.path(), "node", Vec::new());
    std::fs::rename(unpacked.path().join("lost"), node.data_dir()).expect("a directory in the same file system");
    node.start();
    assert_eq!(node.wait_for_exit(DEADLINE).await.code(), Some(1));
    assert!(node.log().contains("the disk lost data"), "{}", node.log_tail());

    run(rollcall().args(["cluster", "recover", "--yes", "--data-dir"]).arg(node.data_dir()));
    let cluster = Cluster::resume(directory, vec![node]).await;
    cluster.nodes[0].api.get("/api/services/first").await.ok();
}
