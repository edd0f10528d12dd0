//! P1, P2: disks that come back with old data, or without their stores.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking and says where it was")]

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::time::Duration;

use rollcall_storage::codec::{self, Kind};
use rollcall_storage::{ClusterId, DataDir, Identity, Member};
use rollcall_tests::{Cluster, Node, rollcall, succeeds, wait_until};

const DEADLINE: Duration = Duration::from_secs(90);
const TTL_MS: u64 = 600_000;
const LOST: &str = "the disk lost data";
const ONLY_COPY: &str = "may hold the only copy of acknowledged writes";

/// Only the leader that got an acknowledgement notices its loss, so a busy machine must not cause an election.
const PATIENT: &str = "--election-timeout-ms-min 2000 --election-timeout-ms-max 4000";

/// Three founders with the instance `first`. The leader comes first.
async fn founders(flags: &str) -> Cluster {
    let directory = tempfile::tempdir().unwrap();
    let flags = || flags.split_whitespace().map(str::to_owned).collect();
    let mut nodes = ["n1", "n2", "n3"].map(|name| Node::new(directory.path(), name, flags()));
    let join = nodes.each_ref().map(Node::peer_address).join(",");
    for node in &mut nodes {
        node.set_variable("ROLLCALL_JOIN", Some(&join));
        node.set_variable("ROLLCALL_BOOTSTRAP_EXPECT", Some("3"));
    }
    let mut cluster = Cluster::resume(directory, nodes.into()).await;
    let leader = cluster.leader().await;
    cluster.nodes.swap(0, leader);
    cluster.nodes[0].api.register("first", TTL_MS).await;
    cluster.catch_up().await;
    cluster
}

fn all<const N: usize>(cluster: &mut Cluster) -> &mut [Node; N] {
    cluster.nodes.as_mut_slice().try_into().unwrap()
}

async fn copy_disk(node: &mut Node) {
    node.kill9();
    succeeds(Command::new("cp").arg("-a").arg(node.data_dir()).arg(node.data_dir().with_extension("old")));
    node.start();
    node.ready(DEADLINE).await;
}

/// Leaves the node stopped.
fn put_copy_back(node: &mut Node) {
    node.kill9();
    fs::remove_dir_all(node.data_dir()).unwrap();
    fs::rename(node.data_dir().with_extension("old"), node.data_dir()).unwrap();
}

async fn write(node: &Node, prefix: &str, count: usize) {
    node.ready(DEADLINE).await;
    for n in 0..count {
        node.api.register(&format!("{prefix}-{n}"), TTL_MS).await;
    }
}

async fn ids(node: &Node) -> Vec<String> {
    node.ready(DEADLINE).await;
    wait_until("a list", DEADLINE, || async { node.api.ids("consistency=linearizable").await.ok() }).await
}

async fn node_id(node: &Node) -> Option<u64> {
    node.api.status().await?["node_id"].as_u64()
}

/// Starts a node that must end with this reason. Returns whether it ran as a member until then.
async fn ends(node: &mut Node, reason: &str) -> bool {
    let before = node.log().len();
    node.start();
    assert_eq!(node.wait_for_exit(DEADLINE).await.code(), Some(1));
    let log = &node.log()[before..];
    assert!(log.contains(reason), "{log}");
    log.contains("the member runs")
}

fn recover(directory: &std::path::Path, flag: &str) -> String {
    succeeds(rollcall().args(["cluster", "recover", flag, "--data-dir"]).arg(directory))
}

#[tokio::test]
async fn p1_node_that_lost_data_never_votes_again() {
    let mut cluster = founders(PATIENT).await;
    let [a, b, c] = all(&mut cluster);
    copy_disk(b).await;
    c.kill9();
    write(a, "acknowledged", 20).await;
    put_copy_back(b);
    assert!(ends(b, LOST).await);
    a.kill9();
    c.start();
    assert!(!ends(b, LOST).await);
    a.start();
    assert_eq!(ids(c).await.len(), 21);

    a.kill9();
    c.kill9();
    assert!(recover(&b.data_dir(), "--yes").contains("this disk lost data"));
    b.start();
    assert_eq!(ids(b).await, ["first"]);
}

#[tokio::test]
async fn p1_node_that_lost_data_joins_as_a_new_one_and_keeps_its_files() {
    let mut cluster = founders(&format!("{PATIENT} --replace-lost")).await;
    let [a, b, c] = all(&mut cluster);
    copy_disk(b).await;
    c.kill9();
    write(a, "acknowledged", 20).await;
    put_copy_back(b);
    b.start();
    wait_until("the node is told", DEADLINE, || async { b.log().contains("disk lost data").then_some(()) }).await;
    a.kill9();
    b.kill9();
    c.start();
    b.start();
    wait_until("the node waits for a leader of the others", DEADLINE, || async {
        let answer = b.api.try_get("/readyz?verbose").await.ok()?;
        assert_eq!(answer.status, 503);
        answer.body.to_string().contains("no member is the leader").then_some(())
    })
    .await;
    a.start();
    assert_eq!(ids(b).await.len(), 21);
    assert!(node_id(b).await > Some(3));
    assert!(recover(&b.data_dir().join("removed"), "--dry-run").contains("1 instances"));

    // With a quorum of the others, that needs no further start.
    let leader = cluster.leader().await;
    cluster.nodes.swap(0, leader);
    let [_, b, _] = all(&mut cluster);
    let before = node_id(b).await;
    copy_disk(b).await;
    write(b, "more", 5).await;
    put_copy_back(b);
    b.start();
    assert_eq!(ids(b).await.len(), 26);
    assert!(node_id(b).await > before);
}

/// The leader has 20 writes that the others lose while all are down. They go on with `later` writes.
async fn contradicted_node_stays_stopped(later: usize, flags: &str, is_removed: bool) {
    let mut cluster = founders(&format!("{PATIENT} --replace-lost --when-removed rejoin {flags}")).await;
    let [a, b, c] = all(&mut cluster);
    copy_disk(b).await;
    c.kill9();
    write(a, "acknowledged", 20).await;
    // The next entry stores the commit of the last write.
    a.api.register("first", TTL_MS).await;
    let member = format!("/api/cluster/members/{}", node_id(a).await.unwrap());
    a.kill9();
    put_copy_back(b);
    // What the next leader knows must come from its disk.
    for count in [later, 0] {
        for node in [&mut *b, &mut *c] {
            if node.is_running() {
                node.kill9();
            }
            node.start();
        }
        write(c, "later", count).await;
    }
    if is_removed {
        c.api.delete(&member).await.ok();
    }
    assert!(ends(a, ONLY_COPY).await);
    assert!(!ends(a, ONLY_COPY).await);
    assert_eq!(ids(b).await.len(), 1 + later);
    let plan = recover(&a.data_dir(), "--dry-run");
    assert!(plan.contains("21 instances") && plan.contains("warning"), "{plan}");
}

#[tokio::test]
async fn p2_node_stops_at_a_leader_with_a_shorter_log() {
    contradicted_node_stays_stopped(2, "", false).await;
}

#[tokio::test]
async fn p2_node_stops_at_a_leader_with_a_longer_log() {
    contradicted_node_stays_stopped(40, "", false).await;
}

#[tokio::test]
async fn p2_node_stops_before_a_snapshot_replaces_its_writes() {
    contradicted_node_stays_stopped(100, "--snapshot-entries 10 --log-entries-kept 1", false).await;
}

#[tokio::test]
async fn p2_removed_node_keeps_writes_that_its_cluster_lacks() {
    contradicted_node_stays_stopped(40, "", true).await;
}

/// Copies the directories of the running nodes in turn, with two writes before each. So the last node has the newest
/// copy. Then stops all nodes, and puts the copies back.
async fn machines_from_snapshots(flags: &str) -> Cluster {
    let mut cluster = founders(flags).await;
    for (index, node) in cluster.nodes.iter().enumerate() {
        write(node, &format!("before-{index}"), 2).await;
        node.stop();
        succeeds(Command::new("cp").arg("-a").arg(node.data_dir()).arg(snapshot(node)));
        node.cont();
    }
    write(&cluster.nodes[0], "after", 1).await;
    put_snapshots_back(&mut cluster);
    cluster
}

fn snapshot(node: &Node) -> std::path::PathBuf {
    node.data_dir().with_extension("snapshot")
}

fn put_snapshots_back(cluster: &mut Cluster) {
    cluster.nodes.iter_mut().filter(|node| node.is_running()).for_each(Node::kill9);
    for node in &cluster.nodes {
        fs::remove_dir_all(node.data_dir()).unwrap();
        succeeds(Command::new("cp").arg("-a").arg(snapshot(node)).arg(node.data_dir()));
    }
}

/// The steps 2 to 5 of "Snapshots of all machines" in `docs/operate/disks.md`.
async fn recover_from_the_newest_snapshot(cluster: &mut Cluster) {
    cluster.nodes.sort_by_cached_key(|node| {
        let plan = recover(&node.data_dir(), "--dry-run");
        let number =
            |name| plan.split_once(name).unwrap().1.split([' ', ':']).next().unwrap().parse::<u64>().unwrap();
        (number("cluster time "), number("log index "))
    });
    let [a, b, newest] = all(cluster);
    recover(&newest.data_dir(), "--yes");
    newest.start();
    for node in [a, b] {
        fs::rename(node.data_dir(), node.data_dir().with_extension("aside")).unwrap();
        node.start();
    }
    let wait = "cluster wait --ready --voters 3 --timeout 90s --endpoint";
    succeeds(rollcall().args(wait.split(' ')).arg(newest.client_address()));

    for node in &cluster.nodes {
        let kept = ["before-0-0", "before-0-1", "before-1-0", "before-1-1", "before-2-0", "before-2-1", "first"];
        assert_eq!(ids(node).await, kept);
        assert_ne!(node.api.status().await.unwrap()["epoch"], 0);
    }
    write(&cluster.nodes[0], "then", 1).await;
    cluster.assert_equal_digests().await;
}

#[tokio::test]
async fn p6_snapshots_of_all_machines_keep_all_of_the_newest() {
    recover_from_the_newest_snapshot(&mut machines_from_snapshots("").await).await;
}

#[tokio::test]
async fn p6_snapshots_of_all_machines_serve_again_after_the_newest_node_stopped() {
    let mut cluster = machines_from_snapshots("--replace-lost --when-removed rejoin").await;
    let [a, b, newest] = all(&mut cluster);
    a.start();
    b.start();
    write(b, "later", 5).await;
    newest.start();
    // After an election between the snapshots, the node may only notice that its state differs.
    let notices = || [ONLY_COPY, "differs from a peer's"].iter().any(|text| newest.log().contains(text));
    wait_until("the node notices the conflict", DEADLINE, || async { notices().then_some(()) }).await;
    succeeds(
        rollcall()
            .args(["cluster", "backup", "--endpoint", &b.client_address()])
            .arg(b.data_dir().with_extension("backup")),
    );
    put_snapshots_back(&mut cluster);
    recover_from_the_newest_snapshot(&mut cluster).await;
}

/// A sole voter on an old copy wins the same term again, so its entries have the ids of those that it lost. Its learner
/// has these, and is stopped.
async fn voter_that_repeats_its_term() -> Cluster {
    let mut cluster = Cluster::start(1).await;
    cluster.add_learner().await;
    let [voter, learner] = all(&mut cluster);
    copy_disk(voter).await;
    write(voter, "lost", 5).await;
    assert_eq!(ids(learner).await.len(), 5);
    assert!(!learner.log().contains("differs"));
    learner.kill9();
    put_copy_back(voter);
    voter.start();
    cluster
}

#[tokio::test]
async fn p2_node_stops_at_a_leader_that_lacks_entries_of_its_own_term() {
    let mut cluster = voter_that_repeats_its_term().await;
    assert!(ends(&mut cluster.nodes[1], ONLY_COPY).await);
}

#[tokio::test]
async fn p2_different_digests_are_reported_and_stop_no_node() {
    let mut cluster = voter_that_repeats_its_term().await;
    let [voter, learner] = all(&mut cluster);
    write(voter, "other", 8).await;
    learner.start();
    assert_ne!(ids(learner).await, ids(voter).await);
    let reports = async |node: &Node, count| {
        wait_until("the metric shows it", DEADLINE, || async {
            (node.api.metric("rollcall_digest_mismatches").await == Some(count)).then_some(())
        })
        .await;
        let warnings = node.api.get("/readyz?verbose").await.ok()["warnings"].to_string();
        assert_eq!(warnings.contains("state_differs"), count > 0, "{warnings}");
    };
    for node in [&*voter, &*learner] {
        reports(node, 1).await;
        assert!(node.log().contains("differs from a peer's"));
    }
    let doctor = rollcall().args(["cluster", "doctor", "--endpoint", &voter.client_address()]).output().unwrap();
    let text = String::from_utf8_lossy(&doctor.stdout);
    assert!(text.lines().any(|line| line.starts_with("critical") && line.contains("differs from node 2")), "{text}");

    voter.api.delete("/api/cluster/members/2").await.ok();
    reports(voter, 0).await;
}

/// No leader knows what the node had acknowledged, and the others have all of it.
#[tokio::test]
async fn p1_old_copy_that_catches_up_applies_its_own_writes() {
    let mut cluster = founders("").await;
    let [a, b, c] = all(&mut cluster);
    copy_disk(b).await;
    write(b, "before", 1).await;
    assert_eq!(ids(a).await, ids(c).await);
    put_copy_back(b);
    a.kill9();
    c.kill9();
    for node in [&mut *a, &mut *b, &mut *c] {
        node.start();
    }
    write(b, "after", 1).await;
    assert_eq!(ids(a).await, ["after-0", "before-0", "first"]);
}

#[tokio::test]
async fn p17_identity_without_its_stores_does_not_start() {
    let mut cluster = founders("--replace-lost").await;
    cluster.nodes.iter_mut().for_each(Node::kill9);
    for node in &mut cluster.nodes {
        for stores in [&["log", "state"][..], &["log"], &["state"]] {
            let data = node.data_dir();
            for store in stores {
                fs::rename(data.join(store), data.with_extension(store)).unwrap();
                fs::create_dir(data.join(store)).unwrap();
            }
            assert!(!ends(node, "has lost its data").await);
            // This fails if the node has created a file there.
            for store in stores {
                fs::rename(data.with_extension(store), data.join(store)).unwrap();
            }
        }
    }
    cluster.nodes.iter_mut().for_each(Node::start);
    assert_eq!(ids(&cluster.nodes[0]).await, ["first"]);
}

#[tokio::test]
async fn interrupted_first_start_continues() {
    let identity = Identity { cluster_id: ClusterId(7), node_id: 1, removed: false };
    let begin = async |node: &Node| DataDir::lock(node.data_dir()).unwrap().write_identity(identity).unwrap();
    let cluster = Cluster::start_from_data(begin).await;
    assert_eq!(cluster.nodes[0].api.status().await.unwrap()["cluster_id"], ClusterId(7).to_string());
}

#[tokio::test]
async fn p1_disks_can_be_replaced_in_turn_by_readiness() {
    let mut cluster = founders("--replace-lost --learner-stable-ms 1500").await;
    for node in cluster.nodes.iter_mut().rev() {
        node.kill9();
        fs::remove_dir_all(node.data_dir()).unwrap();
        node.start();
        node.ready(DEADLINE).await;
    }
    write(&cluster.nodes[0], "then", 1).await;
    assert_eq!(ids(&cluster.nodes[1]).await, ["first", "then-0"]);
}

#[tokio::test]
async fn p13_data_of_a_later_level_is_not_called_damaged() {
    let mut cluster = Cluster::start(1).await;
    let [node] = all(&mut cluster);
    node.kill9();
    let mut member = Member::default();
    member.feature_level.0 = 99;
    let position = Some((1u64, 1u64, 1u64));
    let header = (position, position, vec![vec![1u64]], BTreeMap::from([(1u64, member)]), "new");
    let (options, path) = (rocksdb::Options::default(), node.data_dir().join("state/1"));
    let db = rocksdb::DB::open_cf(&options, &path, rocksdb::DB::list_cf(&options, &path).unwrap()).unwrap();
    let meta = db.cf_handle("meta").unwrap();
    db.put_cf(meta, "header", codec::encode_record(Kind::StateHeader, b"header", &header)).unwrap();
    db.flush_cf(meta).unwrap();
    drop(db);
    assert!(!ends(node, "but its cluster is at 99").await);
}
