//! A cluster of the previous release's Compose file upgrades with its names and volumes. Each file works with each image.

use rollcall_tests::Compose;
use serde_json::Value;

use crate::release::previous_program;
use crate::releases::LAST_RELEASE;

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
async fn compose_cluster_of_the_previous_release_upgrades_with_its_volumes() {
    let released_file = format!("tests/tests/compat/compose-{}.yml", LAST_RELEASE.short_version());
    let Some(program) = previous_program("the upgrade of a Compose cluster") else { return };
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
    let backup = ["exec", &compose.container(1), "rollcall", "cluster", "backup", "/backups/upgraded.backup"];
    compose.docker.docker(&backup);

    // The released file also founds a cluster with the current image.
    compose.run("docker compose down -v");
    compose.use_file(&released_file);
    compose.run("docker compose up -d");
    assert_ne!(identities(&compose).await, before);
}
