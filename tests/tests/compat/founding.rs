//! Founders beside a node of a release.

use std::time::Duration;

use rollcall_tests::{Cluster, Missing, Node, skip, wait_until};

use crate::release::Release;

const DEADLINE: Duration = Duration::from_secs(120);

for_each_release!(p17_node_of_the_release_never_counts_as_empty);
async fn p17_node_of_the_release_never_counts_as_empty(release: Release) {
    let program = match release.program() {
        Ok(program) => program,
        Err(why) => return skip("founding beside a release", Missing::Release(why)),
    };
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
    let has_asked = || async { new.log().contains("is starting").then_some(()) };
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
