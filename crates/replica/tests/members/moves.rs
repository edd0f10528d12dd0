//! Members whose addresses change.

use super::operate::{objection, operate};
use super::*;
use rollcall_replica::{Objection, OperateError, Operation, OperationOptions};

async fn peer_address(member: &Replica, node_id: u64) -> String {
    let members = member.status().await.members;
    members.into_iter().find(|member| member.node_id == node_id).expect("a member").peer_address
}

fn relocate(node: &Replica, peer_address: &str) -> Operation {
    Operation::Relocate { node_id: node.node_id(), peer_address: peer_address.to_owned(), api_address: None }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn restarted_member_announces_its_new_address() {
    let (dir, network) = (TempDir::new().unwrap(), Network::default());
    let [a, b, c] = network.start_three(&dir).await;
    let ids = [a.node_id(), b.node_id(), c.node_id()];
    drop((a, b, c));
    // First a follower, then the leader.
    for (name, id) in [("c", ids[2]), ("a", ids[0])] {
        let elsewhere = format!("{name}-elsewhere");
        network.end(name).await;
        network.moved.lock().insert(name.to_owned(), elsewhere.clone());
        let moved = network.resume(&dir, name).await;
        let members: Vec<Replica> = network.members.lock().values().cloned().collect();
        assert_eq!(members.len(), 3);
        for member in &members {
            until("all members to know the new address", || async { peer_address(member, id).await == elsewhere })
                .await;
            until("all members to reach it", || async { member.status().await.members.iter().all(|m| m.reachable) })
                .await;
        }
        moved.submit(register(&format!("by-{name}"), "http://x"), soon()).await.unwrap();
        same_digests(&members.iter().collect::<Vec<_>>()).await;
    }
    // A member does not announce values that the membership already has.
    let members: Vec<Replica> = network.members.lock().values().cloned().collect();
    let before = members[0].status().await.membership_index;
    drop(members);
    network.end("b").await;
    let b = network.resume(&dir, "b").await;
    until("the member to be current", || async { b.readiness().iter().all(|check| check.ok) }).await;
    b.submit(register("after", "http://x"), soon()).await.unwrap();
    assert_eq!(b.status().await.membership_index, before);
    let members = network.members.lock().clone();
    for member in members.into_values() {
        member.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn p13_an_address_is_believed_only_if_the_member_answers_there_and_nowhere_else() {
    let (dir, network) = (TempDir::new().unwrap(), Network::default());
    let [a, b, c] = network.start_three(&dir).await;
    let before = a.status().await.membership_index;
    assert_eq!(objection(operate(&b, relocate(&c, "nowhere")).await), Objection::NodeUnreachable);
    assert_eq!(objection(operate(&b, relocate(&c, "b")).await), Objection::AlreadyMember);
    let foreign = network.start(&dir, "foreign", StartMode::Bootstrap).await;
    assert_eq!(objection(operate(&b, relocate(&c, "foreign")).await), Objection::NodeUnreachable);

    // A second process runs on a copy of the directory, as after cloning a machine.
    network.loses_comparisons.store(true, SeqCst);
    let id = c.node_id();
    drop(c);
    network.end("c").await;
    let copied = std::process::Command::new("cp")
        .arg("-r")
        .args([dir.path().join("c"), dir.path().join("copy")])
        .status()
        .expect("cp runs");
    assert!(copied.success());
    let c = network.resume(&dir, "c").await;
    let copy = network.resume(&dir, "copy").await;
    assert_eq!(copy.node_id(), id);
    assert_eq!(objection(operate(&a, relocate(&c, "copy")).await), Objection::ForeignNode);
    assert_eq!(a.status().await.membership_index, before);
    network.end("copy").await;

    // The copy runs alone, after the cluster has written more entries.
    a.submit(register("later", "http://x"), soon()).await.unwrap();
    until("the member to catch up", || async { shows(&c, "later") }).await;
    until("the leader to know how far the member is", || async {
        let followers = [&a, &b].map(|member| member.observe().followers);
        followers.iter().flatten().any(|follower| follower.node_id == id && follower.lag_entries == 0)
    })
    .await;
    drop((c, copy));
    network.end("c").await;
    let copy = network.resume(&dir, "copy").await;
    match operate(&a, relocate(&copy, "copy")).await {
        Err(OperateError::Refused { objection: Objection::ForeignNode, reason }) => {
            assert!(reason.contains("an older copy of its directory"), "{reason}");
        }
        other => panic!("{other:?}"),
    }
    network.loses_comparisons.store(false, SeqCst);
    let failure = tokio::time::timeout(Duration::from_secs(60), copy.failed()).await.expect("the copy stops itself");
    assert!(failure.to_string().contains("the disk lost data"), "{failure}");
    drop(copy);
    network.end("copy").await;
    let c = network.resume(&dir, "c").await;

    // The same process has a second name. After a restart it would still announce the old one.
    network.members.lock().insert("alias".to_owned(), b.clone());
    operate(&a, relocate(&b, "alias")).await.unwrap();
    network.members.lock().remove("b");
    a.submit(register("x", "http://x"), soon()).await.unwrap();
    until("the member to catch up", || async { shows(&b, "x") }).await;
    assert_eq!(peer_address(&b, b.node_id()).await, "alias");
    same_digests(&[&a, &b, &c]).await;
    for member in [&a, &b, &c, &foreign] {
        member.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn relocation_completes_after_its_caller_gave_up() {
    let (dir, network) = (TempDir::new().unwrap(), Network::default());
    let [a, b, c] = network.start_three(&dir).await;
    let (mut address, mut names) = ("b".to_owned(), (1..).map(|number| format!("alias-{number}")));
    until("a relocation with an unknown outcome", || {
        // On a busy machine, a relocation may be done before its caller looks at the clock. Then the next one starts there.
        network.unresponsive.lock().insert(std::mem::replace(&mut address, names.next().expect("endless")));
        network.members.lock().insert(address.clone(), b.clone());
        // Shorter than the two timeouts at the old address: one before the change and one during it.
        let deadline = Instant::now() + Duration::from_millis(900);
        let moved = a.operate(relocate(&b, &address), OperationOptions::default(), deadline);
        async { matches!(moved.await, Err(OperateError::Unknown { .. })) }
    })
    .await;
    until("the change to be committed", || async { peer_address(&c, b.node_id()).await == address }).await;
    a.submit(register("x", "http://x"), soon()).await.unwrap();
    until("the member to catch up", || async { shows(&b, "x") }).await;
    same_digests(&[&a, &b, &c]).await;
    for member in [&a, &b, &c] {
        member.shutdown().await;
    }
}

/// There is no quorum without the member that has moved. Only the other one can lead, because its log is longer.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn one_of_two_voters_moves() {
    let (dir, network) = (TempDir::new().unwrap(), Network::default());
    let a = network.start(&dir, "a", StartMode::Bootstrap).await;
    let b = network.start(&dir, "b", StartMode::Join { peers: vec!["a".to_owned()], token: None }).await;
    until("two voters", || async { b.status().await.members.iter().filter(|member| member.voter).count() == 2 })
        .await;
    until("the founder to lead", || async { b.status().await.leader_id == Some(1) }).await;
    network.cut("b");
    let alone = a.submit(register("alone", "http://x"), Instant::now() + Duration::from_millis(500)).await;
    assert!(alone.is_err());
    let ids = [("b", b.node_id()), ("a", a.node_id())];
    drop((a, b));
    for (name, id) in ids {
        network.end(name).await;
        network.heal();
        let elsewhere = format!("{name}-elsewhere");
        network.moved.lock().insert(name.to_owned(), elsewhere.clone());
        let moved = network.resume(&dir, name).await;
        let members: Vec<Replica> = network.members.lock().values().cloned().collect();
        for member in &members {
            until("both to know the new address", || async { peer_address(member, id).await == elsewhere }).await;
            until("both to reach it", || async { member.status().await.members.iter().all(|m| m.reachable) }).await;
        }
        moved.submit(register(&format!("by-{name}"), "http://x"), soon()).await.unwrap();
        same_digests(&members.iter().collect::<Vec<_>>()).await;
    }
    let members = network.members.lock().clone();
    for member in members.into_values() {
        member.shutdown().await;
    }
}
