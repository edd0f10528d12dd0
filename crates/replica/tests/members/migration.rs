//! Clusters below the feature level of the previous release.

use rollcall_replica::{Failure, StartError};

use super::upgrade::try_start;
use super::*;

/// The level of a program from before the previous release.
const OLD: FeatureLevel = FEATURE_LEVEL_MIN.previous();

async fn start_old_cluster(dir: &TempDir) -> Network {
    let network = Network::default();
    network.feature_levels.lock().extend(["a", "b", "c"].map(|name| (name.to_owned(), OLD)));
    let [a, b, c] = network.start_three(dir).await;
    same_digests(&[&a, &b, &c]).await;
    network
}

async fn resume_at(network: &Network, dir: &TempDir, name: &str, level: FeatureLevel) -> Replica {
    network.feature_levels.lock().insert(name.to_owned(), level);
    network.resume(dir, name).await
}

async fn end_all(network: &Network) {
    let members = std::mem::take(&mut *network.members.lock());
    for member in members.into_values() {
        member.halt().await;
    }
}

async fn until_ready(member: &Replica) {
    until("a member that is ready", || async { member.readiness().iter().all(|check| check.ok) }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn p13_new_node_ends_beside_an_older_one_and_the_cluster_keeps_its_level() {
    let dir = TempDir::new().unwrap();
    let network = start_old_cluster(&dir).await;
    network.end("c").await;
    network.feature_levels.lock().remove("c");
    let join = StartMode::Join { peers: vec!["a".to_owned()], token: None };
    for (name, start) in [("c", StartMode::Wait(PendingNode::default())), ("d", join)] {
        let refused = try_start(&network, &dir, name, start).await;
        assert!(matches!(&refused, StartError::OlderNode(older) if older.level == OLD), "{refused}");
        for way in ["stop all nodes", &format!("one node after the other to {PREVIOUS_RELEASE}")] {
            assert!(refused.to_string().contains(way), "{refused}");
        }
    }

    // This time, the older node starts after the new one, and gives it a quorum.
    end_all(&network).await;
    let a = resume_at(&network, &dir, "a", FEATURE_LEVEL).await;
    drop(resume_at(&network, &dir, "b", OLD).await);
    let failure = a.failed().await;
    assert!(matches!(&failure, Failure::OlderNode(older) if older.address == "b"), "{failure}");
    drop(a);
    network.end("a").await;

    for name in ["a", "c"] {
        let member = resume_at(&network, &dir, name, OLD).await;
        until_ready(&member).await;
        let status = member.status().await;
        assert_eq!((status.feature_level, status.members.len()), (OLD, 3));
    }
    end_all(&network).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn quorum_of_new_nodes_raises_the_level_to_that_of_the_previous_release_and_no_further() {
    let dir = TempDir::new().unwrap();
    let network = start_old_cluster(&dir).await;
    end_all(&network).await;
    let a = resume_at(&network, &dir, "a", FEATURE_LEVEL).await;
    assert_eq!(a.submit(register("x", "http://x"), soon()).await.unwrap_err(), SubmitError::Migrating);
    assert!(a.readiness().iter().any(|check| check.name == "feature_level" && !check.ok));

    let b = resume_at(&network, &dir, "b", FEATURE_LEVEL).await;
    for member in [&a, &b] {
        until_ready(member).await;
        member.submit(register("x", "http://x"), soon()).await.unwrap();
    }

    // An older node that was down keeps no new one from starting.
    drop(resume_at(&network, &dir, "c", OLD).await);
    drop(b);
    network.end("b").await;
    let b = resume_at(&network, &dir, "b", FEATURE_LEVEL).await;
    until_ready(&b).await;
    network.end("c").await;

    let c = resume_at(&network, &dir, "c", FEATURE_LEVEL).await;
    until_ready(&c).await;
    same_digests(&[&a, &b, &c]).await;
    for member in [&a, &b, &c] {
        assert_eq!(member.feature_level(), FEATURE_LEVEL_MIN);
        assert!(member.registry().read(State::has_check_rules));
    }
    end_all(&network).await;
}
