//! Join tokens, and nodes that are refused.

use rollcall_replica::{JoinSecret, Operation, OperationOptions, StartError};

use super::*;

/// Creates a token at a member, and returns its text.
async fn token(member: &Replica, learners_only: bool, ttl_ms: u64, uses_max: Option<u32>) -> String {
    let secret = JoinSecret::generate();
    let (id, digest) = (secret.id(), secret.digest());
    let create = JoinTokenCommand::Create { id, secret: digest, learners_only, ttl_ms, uses_max };
    let applied = member.submit(Command::JoinToken(create), soon()).await.expect("a token");
    assert!(matches!(applied.outcome, Outcome::JoinToken(_)), "{applied:?}");
    secret.text().to_string()
}

/// Tries to join at `a`, and returns why it was refused.
async fn refused(network: &Network, dir: &TempDir, token: Option<&str>) -> String {
    let start = StartMode::Join { peers: vec!["a".to_owned()], token: token.map(str::to_owned) };
    let endpoint = Endpoint { network: network.clone(), from: "x".to_owned() };
    match Replica::start(network.options(dir, "x", start, false), endpoint).await.map(drop) {
        Err(StartError::JoinRefused { reason, .. }) => reason,
        other => panic!("not refused: {other:?}"),
    }
}

async fn join(network: &Network, dir: &TempDir, name: &str, token: Option<&str>, learner: bool) -> Replica {
    let start = StartMode::Join { peers: vec!["a".to_owned()], token: token.map(str::to_owned) };
    network.start_as(dir, name, start, learner).await
}

fn uses(member: &Replica) -> Vec<u32> {
    member.registry().read(|state| state.join_tokens().map(|token| token.uses).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn p13_node_with_a_bad_token_is_refused_and_nothing_changes() {
    let (dir, network) = (TempDir::new().unwrap(), Network::default());
    let a = network.start(&dir, "a", StartMode::Bootstrap).await;
    let good = token(&a, false, 600_000, Some(1)).await;
    let learners = token(&a, true, 600_000, None).await;
    let revoked = token(&a, false, 600_000, None).await;
    let id = JoinSecret::parse(&revoked).unwrap().id();
    a.submit(Command::JoinToken(JoinTokenCommand::Revoke { id }), soon()).await.unwrap();
    // Created last, because creating a token removes those that have expired.
    let stale = token(&a, false, 1, None).await;
    until("a moment to pass", || async { a.cluster_time().0 > 100 }).await;

    let wrong = format!("{}{}", &good[..good.len() - 4], if good.ends_with("0000") { "1111" } else { "0000" });
    let before = (a.status().await.membership_index, a.registry().applied_index());
    for (bad, why) in [
        ("nonsense", "no join token"),
        (wrong.as_str(), "is not known"),
        (revoked.as_str(), "is not known"),
        (stale.as_str(), "has expired"),
        (learners.as_str(), "admits learners only"),
    ] {
        let reason = refused(&network, &dir, Some(bad)).await;
        assert!(reason.contains(why) && reason.contains(';'), "{bad}: {reason}");
        assert!(!reason.contains("node 1"), "it reveals a member: {reason}");
    }
    // No log entry was written, so refused nodes cannot fill the log.
    assert_eq!((a.status().await.membership_index, a.registry().applied_index()), before);

    // The directory of a refused node has no identity, so the node can join with a valid token.
    let x = join(&network, &dir, "x", Some(&good), false).await;
    until("the new member to vote", || async {
        x.status().await.members.iter().filter(|member| member.voter).count() == 2
    })
    .await;
    let l = join(&network, &dir, "l", Some(&learners), true).await;
    until("all members to know both uses", || async {
        [&a, &x, &l].iter().all(|member| uses(member).iter().sum::<u32>() == 2)
    })
    .await;
    // The token was for one node.
    let used = join(&network, &dir, "y", None, false).await;
    used.shutdown().await;
    let start = StartMode::Join { peers: vec!["a".to_owned()], token: Some(good) };
    let endpoint = Endpoint { network: network.clone(), from: "z".to_owned() };
    let again = Replica::start(network.options(&dir, "z", start, false), endpoint).await.map(drop);
    let reason = format!("{again:?}");
    assert!(matches!(again, Err(StartError::JoinRefused { .. })) && reason.contains("1 nodes"), "{reason}");
    same_digests(&[&a, &x, &l]).await;
    for member in [&a, &x, &l] {
        member.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn p13_node_without_a_required_token_is_refused() {
    let (dir, network) = (TempDir::new().unwrap(), Network { join_token_required: true, ..Network::default() });
    let a = network.start(&dir, "a", StartMode::Bootstrap).await;
    let before = a.status().await.membership_index;
    assert!(refused(&network, &dir, None).await.contains("without a join token"));
    assert_eq!(a.status().await.membership_index, before);
    // A node that an operator adds needs no token.
    let (d, ()) = tokio::join!(network.start_waiting(&dir, "d"), async {
        let add =
            || rollcall_replica::Operation::Add { peer_address: "d".to_owned(), api_address: None, learner: false };
        until("the node is added", || async { a.operate(add(), Default::default(), soon()).await.is_ok() }).await;
    });
    let token = token(&d, false, 600_000, Some(1)).await;
    let x = join(&network, &dir, "x", Some(&token), false).await;
    until("three voters", || async { x.status().await.members.iter().filter(|member| member.voter).count() == 3 })
        .await;
    for member in [&a, &d, &x] {
        member.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn p13_only_a_node_of_another_cluster_is_refused() {
    let (dir, network) = (TempDir::new().unwrap(), Network::default());
    let [a, b, c] = network.start_three(&dir).await;
    let join = |peer: &str| StartMode::Join { peers: vec![peer.to_owned()], token: None };
    let x = network.start(&dir, "x", StartMode::Bootstrap).await;
    network.end("x").await;
    let endpoint = Endpoint { network: network.clone(), from: "x".to_owned() };
    match Replica::start(network.options(&dir, "x", join("b"), false), endpoint).await.map(drop) {
        Err(StartError::OtherCluster { own, other, .. }) => {
            assert_eq!((own, other), (x.cluster_id(), b.cluster_id()));
        }
        other => panic!("not refused: {other:?}"),
    }

    // The founder lost its disk. It founds a new cluster at an address that the others know as a member's.
    network.end("a").await;
    network.moved.lock().insert("anew".to_owned(), "a".to_owned());
    let anew = network.start(&dir, "anew", StartMode::Bootstrap).await;
    assert_ne!(anew.cluster_id(), b.cluster_id());
    let comes_back = async || {
        network.end("c").await;
        let c_again = network.start(&dir, "c", join("a")).await;
        assert_eq!((c_again.cluster_id(), c_again.node_id()), (b.cluster_id(), c.node_id()));
        until("a quorum of the old cluster", || async { c_again.readiness().iter().all(|check| check.ok) }).await;
        c_again
    };
    drop(comes_back().await);
    // The same when the others no longer know a member there.
    b.operate(Operation::Remove { node_id: a.node_id() }, OperationOptions::default(), soon()).await.unwrap();
    let c_again = comes_back().await;
    for member in [&anew, &b, &c_again] {
        member.shutdown().await;
    }
}
