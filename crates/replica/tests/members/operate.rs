//! Operators' requests, sent to any member.

use rollcall_replica::{
    Failure, Newcomer, Objection, OperateError, Operation, OperationOptions, OperationReport, StartError,
};
use rollcall_storage::DataDirError;

use super::*;

pub(super) async fn operate(member: &Replica, operation: Operation) -> Result<OperationReport, OperateError> {
    member.operate(operation, OperationOptions::default(), soon()).await
}

fn add(name: &str) -> Operation {
    Operation::Add { peer_address: name.to_owned(), api_address: None, learner: false }
}

pub(super) fn objection(refused: Result<OperationReport, OperateError>) -> Objection {
    match refused {
        Err(OperateError::Refused { objection, .. }) => objection,
        other => panic!("{other:?}"),
    }
}

async fn voters(member: &Replica) -> Vec<u64> {
    let members = member.status().await.members;
    members.into_iter().filter(|member| member.voter).map(|member| member.node_id).collect()
}

async fn removed(member: &Replica) -> bool {
    let failed = tokio::time::timeout(Duration::from_secs(120), member.failed()).await;
    matches!(failed.expect("the member learns of its removal"), Failure::Removed { .. })
}

async fn end(members: &[&Replica]) {
    for member in members {
        member.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn pending_node_is_added_and_votes() {
    let (dir, network) = (TempDir::new().unwrap(), Network::default());
    let [a, b, c] = network.start_three(&dir).await;
    let (d, added) = tokio::join!(network.start_waiting(&dir, "d"), async {
        let plan = OperationOptions { dry_run: true, ..OperationOptions::default() };
        until("a pending node", || async { b.operate(add("d"), plan, soon()).await.is_ok() }).await;
        let would = b.operate(add("d"), plan, soon()).await.unwrap();
        let newcomer = Newcomer { peer_address: "d".to_owned(), learner: false };
        assert_eq!((would.voters.len(), would.newcomer), (3, Some(newcomer)));
        assert_eq!((would.quorum_before, would.quorum, would.warnings.len()), (2, 3, 1));
        assert_eq!(voters(&a).await.len(), 3, "a dry run changed something");
        // Sent to a follower.
        operate(&b, add("d")).await.unwrap()
    });
    assert_eq!(added.node_id, Some(d.node_id()));
    assert_eq!([&a, &b, &c, &d].map(|member| member.node_id()), [1, 2, 3, 4], "numbers that people type");
    assert!(added.warnings[0].starts_with("4 voters tolerate the loss of no more"), "{:?}", added.warnings);
    until("a fourth voter", || async { voters(&d).await.contains(&d.node_id()) }).await;
    same_digests(&[&a, &b, &c, &d]).await;

    let before = a.status().await.membership_index;
    assert_eq!(objection(operate(&c, add("b")).await), Objection::AlreadyMember);
    assert_eq!(objection(operate(&c, add("nobody")).await), Objection::NodeUnreachable);
    let foreign = network.start(&dir, "x", StartMode::Bootstrap).await;
    assert_eq!(objection(operate(&c, add("x")).await), Objection::ForeignNode);
    assert_eq!(a.status().await.membership_index, before);
    end(&[&a, &b, &c, &d, &foreign]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn removed_node_learns_it_from_an_unknown_leader() {
    let (dir, network) = (TempDir::new().unwrap(), Network::default());
    let [a, b, c] = network.start_three(&dir).await;
    network.cut("c");
    let d = network.start(&dir, "d", StartMode::Join { peers: vec!["a".to_owned()], token: None }).await;
    until("a fourth voter", || async { voters(&a).await.contains(&d.node_id()) }).await;
    operate(&a, Operation::Remove { node_id: c.node_id() }).await.unwrap();
    until("the new member to lead", || async {
        // Refused until the new member has caught up.
        let asked = operate(&b, Operation::Transfer { to: Some(d.node_id()) }).await;
        asked.is_ok_and(|done| done.leader_id == d.node_id())
    })
    .await;
    network.heal();
    assert!(removed(&c).await);
    end(&[&a, &b, &c, &d]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn removed_node_is_notified_and_cannot_return() {
    let (dir, network) = (TempDir::new().unwrap(), Network::default());
    let [a, b, c] = network.start_three(&dir).await;
    let plan = OperationOptions { dry_run: true, ..OperationOptions::default() };
    let plan = b.operate(Operation::Remove { node_id: a.node_id() }, plan, soon()).await.unwrap();
    assert_eq!((plan.voters.len(), plan.learners.len()), (2, 0), "{plan:?}");
    // The node is the leader, so it transfers leadership, and the next leader removes it.
    let gone = operate(&b, Operation::Remove { node_id: a.node_id() }).await.unwrap();
    assert_ne!(gone.leader_id, a.node_id());
    assert_eq!(gone.voters.into_iter().collect::<Vec<_>>(), [b.node_id(), c.node_id()]);
    assert!(removed(&a).await);
    end(&[&a]).await;
    let endpoint = Endpoint { network: network.clone(), from: "a".to_owned() };
    match Replica::start(network.options(&dir, "a", StartMode::Bootstrap, false), endpoint).await.map(drop) {
        Err(StartError::DataDir(DataDirError::Removed { .. })) => {}
        other => panic!("{other:?}"),
    }
    assert_eq!(operate(&c, Operation::Remove { node_id: 99 }).await, Err(OperateError::NoSuchNode { node_id: 99 }));
    end(&[&b, &c]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn change_that_costs_the_quorum_is_refused() {
    let (dir, network) = (TempDir::new().unwrap(), Network::default());
    let [a, b, c] = network.start_three(&dir).await;
    network.cut("c");
    for operation in [Operation::Remove { node_id: b.node_id() }, Operation::Demote { node_id: b.node_id() }] {
        let refused = operate(&a, operation.clone()).await;
        assert_eq!(objection(refused), Objection::QuorumAtRisk);
        // A forced dry run warns about the loss and changes nothing.
        let forced = OperationOptions { dry_run: true, force: true, if_membership: None };
        let forced = a.operate(operation, forced, soon()).await.unwrap();
        assert!(forced.warnings.iter().any(|warning| warning.contains("nothing could be written")), "{forced:?}");
    }
    assert_eq!(voters(&a).await.len(), 3);
    // The unreachable member may be removed.
    operate(&b, Operation::Remove { node_id: c.node_id() }).await.unwrap();
    assert_eq!(voters(&a).await, [a.node_id(), b.node_id()]);
    network.heal();
    assert!(removed(&c).await, "the member learns of its removal when it returns");
    end(&[&a, &b, &c]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn concurrent_change_is_refused() {
    let (dir, network) = (TempDir::new().unwrap(), Network::default());
    let [a, b, c] = network.start_three(&dir).await;
    let options =
        OperationOptions { if_membership: Some(a.status().await.membership_index), ..OperationOptions::default() };
    let demote = |node: &Replica| Operation::Demote { node_id: node.node_id() };
    let (one, other) = tokio::join!(b.operate(demote(&c), options, soon()), c.operate(demote(&b), options, soon()));
    let refused: Vec<_> = [one, other].into_iter().filter(Result::is_err).collect();
    assert_eq!(refused.len(), 1, "{refused:?}");
    assert_eq!(objection(refused.into_iter().next().unwrap()), Objection::MembershipChanged);
    assert_eq!(voters(&a).await.len(), 2);
    end(&[&a, &b, &c]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn demoted_voter_stays_a_learner() {
    let (dir, network) = (TempDir::new().unwrap(), Network::default());
    let [a, b, c] = network.start_three(&dir).await;
    operate(&c, Operation::Demote { node_id: c.node_id() }).await.unwrap();
    // Long enough that the leader would promote the learner on its own.
    a.submit(register("x", "http://x"), soon()).await.unwrap();
    until("the learner to catch up", || async { shows(&c, "x") }).await;
    assert_eq!(voters(&a).await, [a.node_id(), b.node_id()]);
    assert!(a.status().await.members.iter().any(|member| member.node_id == c.node_id()));
    let not_a_voter = operate(&a, Operation::Transfer { to: Some(c.node_id()) }).await;
    assert_eq!(objection(not_a_voter), Objection::NotAVoter);
    operate(&b, Operation::Promote { node_id: c.node_id() }).await.unwrap();
    until("three voters", || async { voters(&a).await.len() == 3 }).await;

    // An election may take longer than the request waits.
    until("the new leader", || async {
        let led = operate(&a, Operation::Transfer { to: Some(c.node_id()) }).await;
        led.is_ok_and(|led| led.leader_id == c.node_id())
    })
    .await;
    until("the others to know the new leader", || async { b.status().await.leader_id == Some(c.node_id()) }).await;
    until("another leader", || async {
        let led = operate(&b, Operation::Transfer { to: None }).await;
        led.is_ok_and(|led| led.leader_id != c.node_id())
    })
    .await;
    end(&[&a, &b, &c]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn writes_continue_while_a_successor_catches_up() {
    let (dir, network) = (TempDir::new().unwrap(), Network::default());
    let [a, b, c] = network.start_three(&dir).await;
    network.small_appends_only.lock().insert("b".to_owned());
    a.submit(large("before"), soon()).await.unwrap();
    let transfer = Operation::Transfer { to: Some(b.node_id()) };
    let (led, ()) = tokio::join!(operate(&c, transfer), async {
        for n in 0..20 {
            c.submit(large(&format!("x{n}")), soon()).await.unwrap();
        }
        assert!(a.leader_term().is_some(), "another member was elected meanwhile");
        network.small_appends_only.lock().clear();
    });
    assert_eq!(led.unwrap().leader_id, b.node_id());
    until("the new leader", || async { b.leader_term().is_some() && shows(&b, "x19") }).await;

    // The successor never gets the request, so the leader continues to lead.
    network.loses_transfers.store(true, SeqCst);
    let term = b.leader_term();
    let transfer = Operation::Transfer { to: Some(a.node_id()) };
    assert_eq!(operate(&b, transfer).await, Err(OperateError::Unknown { shortage: None }));
    b.submit(register("after", "http://x"), soon()).await.unwrap();
    assert_eq!(b.leader_term(), term, "another member was elected");
    end(&[&a, &b, &c]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn unreachable_node_is_replaced_in_one_step() {
    let (dir, network) = (TempDir::new().unwrap(), Network::default());
    let [a, b, c] = network.start_three(&dir).await;
    a.submit(register("x", "http://x"), soon()).await.unwrap();
    let replace =
        |name: &str| Operation::Replace { node_id: c.node_id(), peer_address: name.to_owned(), api_address: None };
    assert_eq!(objection(operate(&b, replace("c")).await), Objection::AlreadyMember);
    network.cut("c");
    assert_eq!(objection(operate(&b, replace("c")).await), Objection::NodeUnreachable);
    let (d, ()) = tokio::join!(network.start_waiting(&dir, "d"), async {
        let plan = OperationOptions { dry_run: true, ..OperationOptions::default() };
        until("a pending node", || async { b.operate(replace("d"), plan, soon()).await.is_ok() }).await;
        let would = b.operate(replace("d"), plan, soon()).await.unwrap();
        assert_eq!(would.voters.into_iter().collect::<Vec<_>>(), [a.node_id(), b.node_id()]);
        assert_eq!(would.newcomer, Some(Newcomer { peer_address: "d".to_owned(), learner: false }));
        assert_eq!((would.quorum_before, would.quorum, would.learners.len()), (2, 2, 0));
        until("the replacement", || async { operate(&b, replace("d")).await.is_ok() }).await;
    });
    let expected = [a.node_id(), b.node_id(), d.node_id()];
    until("the new voters", || async { voters(&b).await == expected }).await;
    assert_eq!(b.status().await.members.len(), 3);
    until("the successor to catch up", || async { shows(&d, "x") }).await;
    network.heal();
    assert!(removed(&c).await);
    end(&[&a, &b, &c, &d]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn unreachable_learner_gets_no_vote_despite_force() {
    let (dir, network) = (TempDir::new().unwrap(), Network::default());
    let [a, b, c] = network.start_three(&dir).await;
    let join = StartMode::Join { peers: vec!["a".to_owned()], token: None };
    let l = network.start_as(&dir, "l", join, true).await;
    same_digests(&[&a, &l]).await;
    network.cut("l");
    let forced = OperationOptions { force: true, ..OperationOptions::default() };
    let replace = Operation::Replace { node_id: c.node_id(), peer_address: "l".to_owned(), api_address: None };
    assert_eq!(objection(a.operate(replace, forced, soon()).await), Objection::NodeUnreachable);
    let promote = Operation::Promote { node_id: l.node_id() };
    assert_eq!(objection(a.operate(promote, forced, soon()).await), Objection::NotCaughtUp);
    assert_eq!(voters(&a).await, [a.node_id(), b.node_id(), c.node_id()]);
    network.heal();
    end(&[&a, &b, &c, &l]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn interrupted_replacement_can_be_repeated() {
    let (dir, network) = (TempDir::new().unwrap(), Network::default());
    let [a, b, c] = network.start_three(&dir).await;
    // The membership has a node at this address, but the waiting node never got its id.
    let join = StartMode::Join { peers: vec!["a".to_owned()], token: None };
    let spent = network.start_as(&dir, "d", join, true).await.node_id();
    network.end("d").await;
    let empty = TempDir::new().unwrap();
    let replace = Operation::Replace { node_id: c.node_id(), peer_address: "d".to_owned(), api_address: None };
    let waiting = tokio::time::timeout(Duration::from_secs(120), network.start_waiting(&empty, "d"));
    let (d, ()) = tokio::join!(waiting, async {
        until("the replacement", || async { operate(&b, replace.clone()).await.is_ok() }).await;
    });
    let d = d.expect("the node gets its id");
    assert_ne!(d.node_id(), spent);
    let expected = [a.node_id(), b.node_id(), d.node_id()];
    until("the new voters", || async { voters(&b).await == expected }).await;
    until("the old member to be gone", || async { b.status().await.members.len() == 3 }).await;
    assert!(removed(&c).await);
    end(&[&a, &b, &c, &d]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_voter_can_be_replaced() {
    let (dir, network) = (TempDir::new().unwrap(), Network::default());
    let a = network.start(&dir, "a", StartMode::Bootstrap).await;
    a.submit(register("x", "http://x"), soon()).await.unwrap();
    let replace = Operation::Replace { node_id: a.node_id(), peer_address: "b".to_owned(), api_address: None };
    let (b, ()) = tokio::join!(network.start_waiting(&dir, "b"), async {
        until("the replacement", || async { operate(&a, replace.clone()).await.is_ok() }).await;
    });
    assert!(removed(&a).await);
    until("one member instead of two", || async { b.status().await.members.len() == 1 }).await;
    assert_eq!(voters(&b).await, [b.node_id()]);
    let c = network.start(&dir, "c", StartMode::Join { peers: vec!["b".to_owned()], token: None }).await;
    until("a second voter", || async { voters(&c).await == [b.node_id(), c.node_id()] }).await;
    until("the new member to catch up", || async { shows(&c, "x") }).await;
    end(&[&a, &b, &c]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn voter_without_its_disk_is_added_only_after_its_removal() {
    let (dir, network) = (TempDir::new().unwrap(), Network::default());
    let [a, b, c] = network.start_three(&dir).await;
    network.end("c").await;
    let empty = TempDir::new().unwrap();
    let (anew, ()) = tokio::join!(network.start_waiting(&empty, "c"), async {
        match operate(&a, add("c")).await {
            Err(OperateError::Refused { objection: Objection::AlreadyMember, reason }) => {
                assert!(reason.contains("`rollcall cluster replace c`"), "{reason}");
            }
            other => panic!("{other:?}"),
        }
        operate(&a, Operation::Remove { node_id: c.node_id() }).await.unwrap();
        until("the node is added", || async { operate(&a, add("c")).await.is_ok() }).await;
    });
    until("three voters", || async { voters(&b).await == [a.node_id(), b.node_id(), anew.node_id()] }).await;
    assert_eq!((c.node_id(), anew.node_id()), (3, 4), "the directory of a removed node may come back");
    end(&[&a, &b, &anew]).await;
}

/// Waits until the leader has lost its quorum.
async fn alone(member: &Replica) {
    until("the leader to lose its quorum", || async {
        member.barrier(LINEARIZABLE, Instant::now() + Duration::from_millis(100)).await.is_err()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn change_waits_for_a_quorum_despite_force() {
    let (dir, network) = (TempDir::new().unwrap(), Network::default());
    let [a, b, c] = network.start_three(&dir).await;
    let before = a.status().await.membership_index;
    network.cut("b");
    network.cut("c");
    alone(&a).await;
    let forced = OperationOptions { force: true, ..OperationOptions::default() };
    let remove = Operation::Remove { node_id: c.node_id() };
    let (asked_at, patience) = (Instant::now(), Duration::from_secs(2));
    let answer = a.operate(remove.clone(), forced, asked_at + patience).await;
    assert_eq!(answer, Err(OperateError::NoLeader));
    assert!(asked_at.elapsed() >= patience, "it gave up after {:?}", asked_at.elapsed());
    assert_eq!(a.status().await.membership_index, before, "the change was reported as not made");
    let (answer, ()) = tokio::join!(a.operate(remove, forced, soon()), async {
        network.cut.lock().remove("b");
    });
    assert_eq!(answer.unwrap().voters.into_iter().collect::<Vec<_>>(), [a.node_id(), b.node_id()]);
    network.heal();
    assert!(removed(&c).await);
    end(&[&a, &b, &c]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn forced_change_completes_when_voters_return() {
    let (dir, network) = (TempDir::new().unwrap(), Network::default());
    let [a, b, c] = network.start_three(&dir).await;
    network.cut("c");
    let forced = OperationOptions { force: true, ..OperationOptions::default() };
    let deadline = Instant::now() + Duration::from_secs(5);
    match b.operate(Operation::Remove { node_id: b.node_id() }, forced, deadline).await {
        Err(OperateError::Unknown { shortage: Some(why) }) => {
            assert!(why.contains(&format!("silent: {}", c.node_id())), "{why}");
        }
        other => panic!("{other:?}"),
    }
    network.heal();
    assert!(removed(&b).await, "the second step removes the voter");
    until("the remaining voters", || async { voters(&a).await == [a.node_id(), c.node_id()] }).await;
    a.submit(register("after", "http://x"), soon()).await.unwrap();
    same_digests(&[&a, &c]).await;
    end(&[&a, &b, &c]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn successor_of_a_learner_is_a_learner() {
    let (dir, network) = (TempDir::new().unwrap(), Network::default());
    let a = network.start(&dir, "a", StartMode::Bootstrap).await;
    let join = StartMode::Join { peers: vec!["a".to_owned()], token: None };
    let l = network.start_as(&dir, "l", join, true).await;
    let replace = Operation::Replace { node_id: l.node_id(), peer_address: "m".to_owned(), api_address: None };
    let (m, ()) = tokio::join!(network.start_waiting(&dir, "m"), async {
        until("the replacement", || async { operate(&a, replace.clone()).await.is_ok() }).await;
    });
    assert!(removed(&l).await);
    until("the old learner to be gone", || async { a.status().await.members.len() == 2 }).await;
    a.submit(register("x", "http://x"), soon()).await.unwrap();
    until("the learner to catch up", || async { shows(&m, "x") }).await;
    assert_eq!(voters(&m).await, [a.node_id()]);
    end(&[&a, &l, &m]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn permanent_learner_cannot_replace_a_voter() {
    let (dir, network) = (TempDir::new().unwrap(), Network::default());
    let a = network.start(&dir, "a", StartMode::Bootstrap).await;
    let pending = PendingNode::default();
    network.pending_nodes.lock().insert("l".to_owned(), pending.clone());
    let (l, ()) = tokio::join!(network.start_as(&dir, "l", StartMode::Wait(pending), true), async {
        let plan = OperationOptions { dry_run: true, ..OperationOptions::default() };
        until("a pending node", || async { a.operate(add("l"), plan, soon()).await.is_ok() }).await;
        let replace = Operation::Replace { node_id: a.node_id(), peer_address: "l".to_owned(), api_address: None };
        assert_eq!(objection(operate(&a, replace).await), Objection::NotAVoter);
        operate(&a, add("l")).await.unwrap();
    });
    assert_eq!(voters(&a).await, [a.node_id()]);
    end(&[&a, &l]).await;
}
