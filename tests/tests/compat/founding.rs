//! Founders beside a node of the previous release, and on the data of interrupted founders.

use std::time::Duration;

use rollcall_tests::{Cluster, Node, wait_until};

use crate::release::{Release, ReleaseData, previous_program};
use crate::releases::{LAST_RELEASE, SINCE_0_3};

const DEADLINE: Duration = Duration::from_secs(120);

#[tokio::test]
async fn p17_node_of_the_previous_release_never_counts_as_empty() {
    let Some(program) = previous_program("founding beside the previous release") else { return };
    let directory = tempfile::tempdir().expect("a temporary directory");
    let [mut old, mut new] = ["old", "new"].map(|name| Node::new(directory.path(), name, Vec::new()));
    let join = format!("--join={},{}", old.peer_address(), new.peer_address());
    let configure = |node: &mut Node| {
        for argument in [&join, "--bootstrap-expect=2", "--replace-lost", "--when-removed=rejoin"] {
            node.add_argument(argument);
        }
    };
    old.set_program(Some(&program));
    old.start();
    configure(&mut new);
    new.start();
    let has_asked = || async { new.log().contains("runs without `bootstrap_expect`").then_some(()) };
    wait_until("the founder has asked the empty node", DEADLINE, has_asked).await;
    assert!(!new.api.is_ready().await);

    // The founder is still free to join the release's cluster.
    old.kill9();
    old.set_variable("ROLLCALL_BOOTSTRAP", Some("true"));
    new.kill9();
    let mut cluster = Cluster::resume(directory, vec![old, new]).await;
    let old = &mut cluster.nodes[0];
    old.api.register("kept", 600_000).await;

    // The release's data starts with the new settings.
    old.kill9();
    old.set_program(None);
    old.set_variable("ROLLCALL_BOOTSTRAP", None);
    configure(old);
    old.start();
    cluster.ready().await;
    for node in &cluster.nodes {
        assert_eq!(node.api.ids("consistency=linearizable").await.expect("a list"), ["kept"]);
    }
}

/// The `founding` nodes were killed while only some had stored their agreement, and the `founded` ones just after that.
#[tokio::test]
async fn p17_interrupted_founders_of_a_release_become_the_cluster_that_they_agreed_on() {
    for &release in SINCE_0_3 {
        resume_founders(release).await;
    }
}

async fn resume_founders(release: Release) {
    let data = ReleaseData::unpack(release).await;
    release.unpack("founders.tar.gz", &data.path(""));
    let addresses = [1, 2, 3].map(|number| data.stored_addresses(&format!("trio-{number}")));
    let join = format!("--join={}", addresses.clone().map(|(_, peers)| peers).join(","));
    for stage in ["founding", "founded"] {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let founder = |(number, addresses)| {
            let (name, settings) = (format!("{stage}-{number}"), vec![join.clone(), "--bootstrap-expect=3".into()]);
            data.with_data(&name, Node::with_addresses(directory.path(), &name, addresses, settings))
        };
        let nodes = (1..).zip(addresses.clone()).map(founder).collect();
        let cluster = Cluster::resume(directory, nodes).await;
        for (number, node) in (1..).zip(&cluster.nodes) {
            let status = node.api.status().await.expect("a status");
            assert_eq!(status["cluster_id"], data.expected["founders"][stage], "{stage}");
            assert_eq!(status["node_id"], number, "{stage}");
            // Older founders agreed on a lower level, which the cluster raises before it serves.
            assert_eq!(status["feature_level"], LAST_RELEASE.level, "{stage} of {}", release.version);
        }
        cluster.nodes[0].api.register("first", 600_000).await;
        cluster.assert_equal_digests().await;
    }
}

#[tokio::test]
async fn founders_of_both_versions_found_a_cluster_at_the_level_of_the_previous_release() {
    let Some(program) = previous_program("founding with the previous release") else { return };
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut nodes = ["new", "old"].map(|name| Node::new(directory.path(), name, vec!["--bootstrap-expect=2".into()]));
    let join = format!("--join={}", nodes.each_ref().map(Node::peer_address).join(","));
    nodes.iter_mut().for_each(|node| node.add_argument(&join));
    nodes[1].set_program(Some(&program));
    let cluster = Cluster::resume(directory, nodes.into()).await;
    assert_eq!(cluster.nodes[0].api.status().await.expect("a status")["feature_level"], LAST_RELEASE.level);
    cluster.assert_equal_digests().await;
}
