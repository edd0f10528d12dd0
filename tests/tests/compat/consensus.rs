//! P1, P2: nodes of the previous release and of the current version elect each other, and install each other's snapshots.

use std::time::Duration;

use rollcall_tests::{Cluster, Node, wait_until};

use crate::release::previous_program;
use crate::upgrade::{restart, transfer_leadership};

/// Only a takeover elects a leader in time, and the log is soon purged.
const FLAGS: &str =
    "--election-timeout-ms-min 60000 --election-timeout-ms-max 120000 --snapshot-entries 20 --log-entries-kept 1";

#[tokio::test]
async fn p1_p2_either_version_takes_over_and_sends_a_snapshot_to_the_other() {
    let Some(old) = previous_program("elections and snapshots between versions") else { return };
    let directory = tempfile::tempdir().expect("a temporary directory");
    let flags = || FLAGS.split(' ').map(str::to_owned).collect();
    let mut nodes = ["a", "b", "c"].map(|name| Node::new(directory.path(), name, flags()));
    nodes.iter_mut().for_each(|node| node.set_program(Some(&old)));
    let mut cluster = Cluster::bootstrap(directory, nodes.into()).await;
    for (round, (program, other)) in [(None, Some(&*old)), (Some(&*old), None)].into_iter().enumerate() {
        for (index, program) in [other, program, other].into_iter().enumerate() {
            restart(&mut cluster.nodes[index], program).await;
            cluster.ready().await;
        }
        transfer_leadership(&cluster, 0).await;
        cluster.assert_equal_digests().await;
        // The successor needs the vote of the other version.
        cluster.nodes[0].kill9();
        cluster.nodes[2].api.register(&format!("first-{round}"), 600_000).await;
        // A follower purges its log at once. A leader waits while it tries to send the entries.
        transfer_leadership(&cluster, 2).await;
        for n in 1..100 {
            cluster.nodes[2].api.register(&format!("web-{round}-{n}"), 600_000).await;
        }
        transfer_leadership(&cluster, 1).await;
        cluster.nodes[0].start();
        cluster.ready().await;
        cluster.assert_equal_digests().await;
        let returned = &cluster.nodes[0].api;
        assert_eq!(returned.ids("").await.expect("a list").len(), 100 * (round + 1));
        assert!(returned.metric("rollcall_snapshots_received_total").await > Some(0));
    }
    // The first node has its state from the release, and the last one has applied each entry.
    let first = &cluster.nodes[0];
    wait_until("the nodes of this version compare their states", Duration::from_secs(60), || async {
        (first.api.metric("rollcall_digest_comparisons_total").await > Some(0)).then_some(())
    })
    .await;
    assert_eq!(first.api.metric("rollcall_digest_mismatches").await, Some(0));
    assert!(cluster.nodes.iter().all(|node| !node.log().contains("differs from a peer's")));
}
