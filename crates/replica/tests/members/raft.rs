//! What members rely on in openraft. A new version of it can change each of these.

use futures_util::future::join_all;

use super::*;

/// No timeout causes an election, or ends a wait. The members end with the test.
async fn patient_members(dir: &TempDir) -> (Network, [Replica; 3]) {
    let network = Network { election_timeout_ms: Some(150_000), ..Network::default() };
    let members = network.start_three(dir).await;
    same_digests(&members.each_ref()).await;
    (network, members)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn second_attempt_of_a_takeover_still_ends_the_lease() {
    let dir = TempDir::new().unwrap();
    let (network, [_, b, c]) = patient_members(&dir).await;
    // The waits of a takeover grow with the election timeout, so only the voter keeps the long one.
    drop(b);
    network.end("b").await;
    let b = Network { election_timeout_ms: None, ..network.clone() }.resume(&dir, "b").await;
    network.cut("c");
    b.submit(register("x", "http://x"), soon()).await.unwrap();
    network.cut("a");
    network.members.lock().remove("a");
    network.cut.lock().remove("c");
    network.votes_to_lose.store(1, SeqCst);
    b.contact_lost();
    until("the successor to lead", || async { c.leader() == Some(b.node_id()) }).await;
    assert_eq!(network.votes_to_lose.load(SeqCst), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_learns_a_commit_from_the_answer_to_its_batch() {
    let dir = TempDir::new().unwrap();
    let (network, [_, b, _]) = patient_members(&dir).await;
    // So the entry is not committed yet when it is sent.
    network.cut("c");
    network.large_appends_only.lock().insert("b".to_owned());
    b.submit(large("x"), soon()).await.unwrap();
    assert!(shows(&b, "x"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replication_goes_on_when_appends_are_left_out() {
    let dir = TempDir::new().unwrap();
    let (_network, [a, b, c]) = patient_members(&dir).await;
    // With so many in an entry, the leader leaves out appends that only report a commit.
    let write = async |writer| {
        for n in 0..10 {
            a.submit(register(&format!("x{writer}-{n}"), "http://x"), soon()).await.unwrap();
        }
    };
    join_all((0..64).map(write)).await;
    same_digests(&[&a, &b, &c]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn answer_that_takes_longer_than_the_heartbeat_interval_confirms_the_leader() {
    let dir = TempDir::new().unwrap();
    let (network, [a, ..]) = patient_members(&dir).await;
    *network.append_delay.lock() = Some(Duration::from_millis(350));
    for _ in 0..3 {
        a.barrier(LINEARIZABLE, soon()).await.unwrap();
    }
}
