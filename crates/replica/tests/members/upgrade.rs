//! Members with different feature levels.

use rollcall_registry::{AccessMode, State, TenancyCommand};
use rollcall_replica::{Objection, OperateError, Operation, OperationOptions, StartError, UnfinishedUpgrade};

use super::operate::{objection, operate};
use super::*;

/// A command that the older programs of this test cannot read.
fn newer() -> Command {
    Command::Tenancy(TenancyCommand::CreateTenant(tenant(), AccessMode::Strict))
}

pub(super) async fn try_start(network: &Network, dir: &TempDir, name: &str, start: StartMode) -> StartError {
    let endpoint = Endpoint { network: network.clone(), from: name.to_owned() };
    Replica::start(network.options(dir, name, start, false), endpoint)
        .await
        .map(drop)
        .expect_err("the program is too old")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn p13_no_member_writes_what_another_cannot_read() {
    let (dir, network) = (TempDir::new().unwrap(), Network::default());
    let new = newer().feature_level();
    let old = new.previous();
    network.feature_levels.lock().extend(["a", "b", "c"].map(|name| (name.to_owned(), old)));
    let [a, b, c] = network.start_three(&dir).await;
    let restart = async |member: Replica, name: &str, level| {
        drop(member);
        network.end(name).await;
        network.feature_levels.lock().insert(name.to_owned(), level);
        network.resume(&dir, name).await
    };
    let (a, b) = (restart(a, "a", new).await, restart(b, "b", new).await);
    for member in [&a, &b, &c] {
        until("all programs to answer", || async {
            let levels: Vec<_> = member.status().await.members.into_iter().map(|each| each.feature_level).collect();
            levels == [new, new, old]
        })
        .await;
        let refused = member.submit(newer(), soon()).await.unwrap_err();
        assert_eq!(refused, SubmitError::FeatureLevel { needed: new, cluster: old });
        assert!(!refused.may_have_been_applied(), "{refused}");
        assert!(refused.to_string().contains("`rollcall cluster upgrade --finish`"), "{refused}");
        member.submit(register("x", "http://x"), soon()).await.expect("all members know this command");
        assert!(!member.registry().read(State::has_tenant_rules), "the leader wrote what a member cannot read");
    }
    let old_member = format!("node {} runs version test, which supports feature level {old}", c.node_id());
    // On a busy machine, a member may not answer in time. That is another refusal.
    until("a refusal that names the old member", || async {
        match operate(&b, Operation::FinishUpgrade).await {
            Err(OperateError::Refused { objection: Objection::FeatureLevel, reason }) => reason.contains(&old_member),
            Err(_) => false,
            Ok(_) => panic!("the upgrade was finished with an old member"),
        }
    })
    .await;

    // All programs are new. Until the operator finishes the upgrade, each member can still go back.
    let c = restart(c, "c", new).await;
    let b = restart(b, "b", old).await;
    let b = restart(b, "b", new).await;
    let finishable = Some(UnfinishedUpgrade { feature_level: new, waits_for: Vec::new() });
    for member in [&a, &b, &c] {
        until("an upgrade that can be finished", || async {
            let status = member.status().await;
            assert_eq!(status.feature_level, old, "the level rose by itself");
            status.unfinished_upgrade() == finishable
        })
        .await;
    }
    let plan = OperationOptions { dry_run: true, ..OperationOptions::default() };
    until("a dry run", || async { b.operate(Operation::FinishUpgrade, plan, soon()).await.is_ok() }).await;
    assert!(b.submit(newer(), soon()).await.is_err(), "a dry run finished the upgrade");
    until("the end of the upgrade", || async { operate(&b, Operation::FinishUpgrade).await.is_ok() }).await;
    b.submit(newer(), soon()).await.expect("the member that took the request knows the new level");
    for member in [&a, &b, &c] {
        until("the cluster to have the level", || async { member.status().await.feature_level == new }).await;
        member.submit(newer(), soon()).await.unwrap();
        assert!(member.registry().read(State::has_tenant_rules));
    }
    // To finish it again changes nothing.
    let before = a.status().await.membership_index;
    assert_eq!(operate(&a, Operation::FinishUpgrade).await.unwrap().membership_index, before);
    same_digests(&[&a, &b, &c]).await;

    // From now on the cluster refuses older programs, whether they join, are added or restart.
    network.feature_levels.lock().extend(["c", "d", "e"].map(|name| (name.to_owned(), old)));
    let before = a.status().await.membership_index;
    let join = StartMode::Join { peers: vec!["b".to_owned()], token: None };
    let refused = try_start(&network, &dir, "d", join).await;
    assert!(
        matches!(&refused, StartError::JoinRefused { reason, .. } if reason.contains(&format!("level {old}"))),
        "{refused}"
    );
    let pending = PendingNode::default();
    network.pending_nodes.lock().insert("e".to_owned(), pending.clone());
    let waiting = tokio::spawn({
        let (network, path) = (network.clone(), dir.path().to_owned());
        let mut options = network.options(&dir, "e", StartMode::Wait(pending), false);
        options.data_dir = path.join("e");
        async move { Replica::start(options, Endpoint { network, from: "e".to_owned() }).await.map(drop) }
    });
    let add = || Operation::Add { peer_address: "e".to_owned(), api_address: None, learner: false };
    until("the node to wait and be refused", || async {
        objection(operate(&a, add()).await) == Objection::FeatureLevel
    })
    .await;
    waiting.abort();
    assert_eq!(a.status().await.membership_index, before);
    // A program finds the level in the checkpoint, which a node writes a moment after the rise. A backup waits for one.
    drop(c.backup().await.unwrap());
    drop(c);
    network.end("c").await;
    let refused = try_start(&network, &dir, "c", StartMode::Wait(PendingNode::default())).await;
    assert!(matches!(refused, StartError::TooOld { own, .. } if own == old), "{refused}");
    for member in [&a, &b] {
        member.shutdown().await;
    }
}
