//! A cluster of a release's Compose file upgrades with its names and volumes. Each file works with each image.

use rollcall_tests::{Compose, Missing, skip};
use serde_json::Value;

use crate::release::Release;
use crate::releases::{V0_2, V0_3, V0_4, V0_5};

/// The cluster and the id of each node, once all are ready.
async fn identities(compose: &Compose) -> Vec<(Value, Value)> {
    compose.ready().await;
    let mut identities = Vec::new();
    for api in &compose.apis {
        let status = api.status().await.expect("a status");
        identities.push((status["cluster_id"].clone(), status["node_id"].clone()));
    }
    identities
}

#[tokio::test]
async fn compose_cluster_of_0_2_upgrades_with_its_volumes() {
    upgrade(V0_2).await;
}

#[tokio::test]
async fn compose_cluster_of_0_3_upgrades_with_its_volumes() {
    upgrade(V0_3).await;
}

#[tokio::test]
async fn compose_cluster_of_0_4_upgrades_with_its_volumes() {
    upgrade(V0_4).await;
}

#[tokio::test]
async fn compose_cluster_of_0_5_upgrades_with_its_volumes() {
    upgrade(V0_5).await;
}

async fn upgrade(release: Release) {
    let released_file = format!("tests/tests/compat/compose-{}.yml", release.short_version());
    let program = match release.program() {
        Ok(program) => program,
        Err(reason) => return skip("the upgrade of a Compose cluster", Missing::Release(reason)),
    };
    let Some(compose) = Compose::prepare("upgrade", &released_file) else { return };
    let released_image = compose.docker.build_image(&program, "released");
    compose.run(&format!("ROLLCALL_IMAGE={released_image} docker compose up -d"));
    let before = identities(&compose).await;
    compose.apis[0].register("web-1", 600_000).await;

    // The released file with the current image, and then the current file with the released image, as in a rollback.
    compose.run("docker compose up -d node1");
    compose.use_file("docker-compose.yml");
    compose.run(&format!("ROLLCALL_IMAGE={released_image} docker compose up -d node2"));
    assert_eq!(identities(&compose).await, before);

    compose.run("docker compose up -d");
    assert_eq!(identities(&compose).await, before);
    for index in 0..3 {
        compose.wait_for_instances(index, &["web-1"]).await;
    }
    // The image of 0.2 had no such directory when it got the volume.
    let backup = ["exec", &compose.container(1), "rollcall", "cluster", "backup", "/backups/upgraded.backup"];
    compose.docker.docker(&backup);

    // The released file also founds a cluster with the current image.
    compose.run("docker compose down -v");
    compose.use_file(&released_file);
    compose.run("docker compose up -d");
    assert_ne!(identities(&compose).await, before);
}
