//! Clusters with TLS at every port. Nodes without a valid certificate cannot join.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rollcall_tests::{Cluster, Node, rollcall, succeeds, wait_until};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(120);

/// A command of a user, with the additional flag `--ca`.
fn user(cluster: &Cluster, arguments: &[&str]) -> Command {
    let mut command = rollcall();
    command.args(arguments).args(["--endpoint", &cluster.endpoints()]);
    command.arg("--ca").arg(cluster.certificates().join("client-ca.pem"));
    command
}

#[tokio::test]
async fn cluster_with_tls_works() {
    let mut cluster = Cluster::start_with_tls(3).await;
    // The first authority makes it, before the nodes trust another one too.
    create_certificates(cluster.certificates(), "moved,127.0.0.2");
    clients_are_served(&mut cluster).await;
    running_cluster_accepts_certificates_of_a_new_authority(&cluster).await;
    node_can_move_with_a_new_certificate(&mut cluster).await;
}

async fn clients_are_served(cluster: &mut Cluster) {
    succeeds(user(cluster, &["cluster", "wait", "--ready", "--voters", "3"]));
    succeeds(user(cluster, &["register", "--id", "a", "--name", "web", "--url", "http://a", "--ttl", "10m"]));
    succeeds(user(cluster, &["heartbeat", "a"]));
    for node in &cluster.nodes {
        wait_until("the node lists the instance", DEADLINE, || async {
            (node.api.ids("").await.ok()? == ["a"]).then_some(())
        })
        .await;
    }

    // The leader is killed and returns. No write is lost.
    let leader = cluster.leader().await;
    cluster.nodes[leader].kill9();
    succeeds(user(cluster, &["register", "--id", "b", "--name", "web", "--url", "http://b", "--ttl", "10m"]));
    cluster.nodes[leader].start();
    cluster.ready().await;
    let found = succeeds(user(cluster, &["discover", "--name", "web", "--consistency", "linearizable"]));
    assert!(found.contains("2 of 2"), "{found}");
    cluster.assert_equal_digests().await;

    // Expiry and backups work over TLS too.
    succeeds(user(cluster, &["register", "--id", "c", "--name", "web", "--url", "http://c", "--ttl", "1s"]));
    let follower = cluster.follower().await;
    wait_until("the silent instance has expired", DEADLINE, || async {
        (cluster.nodes[follower].api.ids("consistency=linearizable").await.ok()? == ["a", "b"]).then_some(())
    })
    .await;
    let backup = cluster.directory().join("registry.backup");
    succeeds(user(cluster, &["cluster", "backup", backup.to_str().expect("a path")]));
}

async fn wait_for_log(node: &Node, text: &str) {
    let is_logged = || async { node.log().contains(text).then_some(()) };
    wait_until(&format!("the log contains `{text}`"), DEADLINE, is_logged).await;
}

/// One node has a certificate of another authority, and one has none. The log of each contains the reason.
#[tokio::test]
async fn node_without_a_valid_certificate_cannot_join() {
    let cluster = Cluster::start_with_tls(1).await;
    let foreign = cluster.directory().join("foreign");
    create_certificates(&foreign, "node-1,127.0.0.1");
    let join = || vec!["--join".to_owned(), cluster.nodes[0].peer_address()];
    let mut other_ca = Node::new(cluster.directory(), "other-ca", join()).with_tls(&foreign, "node-1");
    other_ca.start();
    wait_for_log(&other_ca, "invalid peer certificate").await;
    let mut plain = Node::new(cluster.directory(), "plain", join());
    plain.start();
    wait_for_log(&plain, "this peer port speaks TLS").await;
    let status = cluster.nodes[0].api.status().await.expect("a status");
    assert_eq!(status["members"].as_array().map(Vec::len), Some(1), "{status}");
}

fn create_certificates(directory: &Path, node: &str) {
    let mut command = rollcall();
    command.args(["tls", "init"]).arg(directory).args(["--node", node]);
    succeeds(command);
}

async fn running_cluster_accepts_certificates_of_a_new_authority(cluster: &Cluster) {
    let directory = cluster.certificates();
    // First, all nodes trust both authorities. Then each gets a certificate of the new one.
    let new = cluster.directory().join("new");
    create_certificates(&new, "node-1,127.0.0.1");
    let read = |path: &Path| std::fs::read_to_string(path).expect("a file");
    let both = read(&directory.join("peer-ca.pem")) + &read(&new.join("peer-ca.pem"));
    std::fs::write(directory.join("peer-ca.pem"), both).expect("a file");
    reload_certificates(cluster, 1).await;
    for name in ["peer.pem", "peer.key"] {
        for node in ["node-1", "node-2", "node-3"] {
            std::fs::copy(new.join("node-1").join(name), directory.join(node).join(name)).expect("a file");
        }
    }
    reload_certificates(cluster, 2).await;
    // A new leader opens new connections, which use the new certificates.
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    cluster.nodes[leader].api.post("/api/cluster/leader", &json!({})).await.ok();
    cluster.nodes[follower].api.register("web-1", 600_000).await;
    cluster.assert_equal_digests().await;
}

/// A node starts at another host, with a certificate only for that host. The other nodes accept its new address.
async fn node_can_move_with_a_new_certificate(cluster: &mut Cluster) {
    let directory = cluster.certificates().to_owned();
    for index in [cluster.follower().await, cluster.leader().await] {
        cluster.nodes[index].term();
        assert!(cluster.nodes[index].wait_for_exit(DEADLINE).await.success(), "{}", cluster.nodes[index].log_tail());
        for name in ["peer.pem", "peer.key"] {
            let own = directory.join(format!("node-{}", index + 1)).join(name);
            std::fs::copy(directory.join("moved").join(name), own).expect("a file");
        }
        let new_address = cluster.nodes[index].peer_address().replace("127.0.0.1", "127.0.0.2");
        let data_dir = cluster.nodes[index].data_dir();
        cluster.nodes[index].start_on(&data_dir, &new_address);
        cluster.nodes[index].ready(DEADLINE).await;
        for node in &cluster.nodes {
            wait_until("all nodes reach it at its new address", DEADLINE, || async {
                let status = node.api.status().await?;
                let members = status["members"].as_array()?;
                let is_known = members.iter().any(|member| member["peer_address"] == new_address.as_str());
                (is_known && members.iter().all(|member| member["reachable"] == true)).then_some(())
            })
            .await;
        }
        // The moved node accepts writes.
        cluster.nodes[index].api.register(&format!("by-{index}"), 600_000).await;
    }
    cluster.assert_equal_digests().await;
}

/// Makes all nodes read their certificates again. `times` counts the calls of this function.
async fn reload_certificates(cluster: &Cluster, times: usize) {
    for node in &cluster.nodes {
        node.hangup();
    }
    let line = "the certificates were read again";
    for node in &cluster.nodes {
        wait_until("the node has read its certificates", DEADLINE, || async {
            // The node writes one line for each of its two ports.
            (node.log().matches(line).count() >= 2 * times).then_some(())
        })
        .await;
    }
}
