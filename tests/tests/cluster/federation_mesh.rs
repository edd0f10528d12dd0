//! Three federated clusters of three nodes. `scripts/long/federation-soak` runs longer tests, with 100,000 instances.

use std::time::Duration;

use reqwest::Method;
use rollcall_tests::mesh::{Mesh, NAMES, federated_instances, public_instance, register_all, wait_until_synced};
use rollcall_tests::{Api, Clients, Cluster, wait_for, wait_until};
use serde_json::{Value, json};

const DEADLINE: Duration = Duration::from_secs(120);

const EAST: usize = 0;
const WEST: usize = 1;
const NORTH: usize = 2;

const ISOLATION: Duration = Duration::from_secs(5);

/// The interval between two writes of a client.
const PAUSE: Duration = Duration::from_millis(100);

async fn register(api: &Api, id: &str) {
    api.post("/api/services/register", &public_instance(id, "http://1")).await.ok();
}

/// How many instances of other clusters a tenant sees.
async fn federated_count_of_tenant(api: &Api, tenant: &str) -> Value {
    let request = api.request(Method::GET, "/api/services?include_federated=true").header("x-tenant-id", tenant);
    api.send(request).await.expect("an answer").ok()["federated_count"].clone()
}

/// The last function removes peers.
#[tokio::test]
async fn three_clusters_stay_in_sync() {
    let mut mesh = Mesh::start().await;
    isolated_cluster_serves_its_clients_and_syncs_later(&mut mesh).await;
    changes_reach_all_peers_and_are_not_forwarded(&mesh).await;
}

async fn changes_reach_all_peers_and_are_not_forwarded(mesh: &Mesh) {
    const KINDS: [&str; 3] = ["stays", "changes", "goes"];
    // Three instances are registered at each node. Later, one is changed at the next node, and one is removed at the
    // third.
    for (cluster, name) in mesh.clusters.iter().zip(NAMES) {
        for (index, node) in cluster.nodes.iter().enumerate() {
            for what in KINDS {
                register(&node.api, &format!("{name}-{index}-{what}")).await;
            }
            // This tenant is not shared with other clusters.
            let own = node.api.request(Method::POST, "/api/services/register").header("x-tenant-id", "own");
            let own = own.json(&public_instance(&format!("{name}-{index}-own"), "http://1"));
            node.api.send(own).await.expect("an answer").ok();
        }
    }
    mesh.wait_until_all_synced(DEADLINE).await;
    for (cluster, name) in mesh.clusters.iter().zip(NAMES) {
        for index in 0..cluster.nodes.len() {
            let at = |step: usize| &cluster.nodes[(index + step) % cluster.nodes.len()].api;
            let path = format!("/api/services/{name}-{index}-changes/heartbeat");
            at(1).post(&path, &json!({ "status": "degraded" })).await.ok();
            at(2).delete(&format!("/api/services/{name}-{index}-goes")).await.ok();
        }
    }
    mesh.wait_until_all_synced(DEADLINE).await;
    for node in mesh.clusters.iter().flat_map(|cluster| &cluster.nodes) {
        let mut all = federated_instances(&node.api).await.expect("an answer");
        all.retain(|id, _| KINDS.iter().any(|what| id.ends_with(*what)));
        assert_eq!(all.len(), 12);
        assert_eq!(all.values().filter(|instance| instance.status == "degraded").count(), 6);
        // Instances of the private tenant reach no other cluster: neither in this tenant nor in the shared one.
        assert_eq!(federated_count_of_tenant(&node.api, "own").await, 0);
    }

    // East and west are no longer connected. North resyncs east, but must not forward the instances of west.
    mesh.remove_peer(EAST, WEST).await;
    mesh.remove_peer(NORTH, EAST).await;
    mesh.add_peer(NORTH, EAST).await;
    register(&mesh.clusters[WEST].nodes[0].api, "west-later").await;
    let [east, west, north] = &mesh.clusters[..] else { unreachable!("there are three") };
    wait_until_synced(north, &[("east", east), ("west", west)], DEADLINE).await;
    register(&north.nodes[0].api, "north-later").await;
    wait_until_synced(east, &[("north", north)], DEADLINE).await;
    for cluster in &mesh.clusters {
        cluster.assert_equal_digests().await;
    }
}

/// How many instances the peers of a cluster have refused, and how many it has refused itself.
async fn refused(cluster: &Cluster) -> u64 {
    let count = || async {
        let leader = cluster.leader().await;
        let status = cluster.nodes[leader].api.get("/api/federation").await.ok();
        let peers = status["peers"].as_array()?.iter();
        peers.map(|peer| Some(peer["sending"]["refused"].as_u64()? + peer["receiving"]["lacking"].as_u64()?)).sum()
    };
    wait_until("the leader shows its peers", DEADLINE, count).await
}

async fn isolated_cluster_serves_its_clients_and_syncs_later(mesh: &mut Mesh) {
    for (cluster, name) in mesh.clusters.iter().zip(NAMES) {
        register_all(cluster, (0..50).map(|n| format!("{name}-{n:02}")), "http://1").await;
    }
    mesh.wait_until_all_synced(DEADLINE).await;
    let clients: Vec<Clients> = mesh
        .clusters
        .iter()
        .zip(NAMES)
        .map(|(cluster, name)| Clients::start(cluster, name, "public", PAUSE))
        .collect();
    mesh.isolate(NORTH);
    for (cluster, name) in mesh.clusters.iter().zip(NAMES) {
        register_all(cluster, (0..10).map(|n| format!("{name}-{n:02}")), "http://2").await;
        register_all(cluster, (50..55).map(|n| format!("{name}-{n:02}")), "http://2").await;
        for n in 10..20 {
            cluster.nodes[n % 3].api.delete(&format!("/api/services/{name}-{n:02}")).await.ok();
        }
    }
    wait_for(ISOLATION).await;
    // The other two clusters stay in sync.
    let (east, west) = (&mesh.clusters[EAST], &mesh.clusters[WEST]);
    register(&east.nodes[1].api, "east-meanwhile").await;
    let is_known =
        || async { federated_instances(&west.nodes[2].api).await?.contains_key("east-meanwhile").then_some(()) };
    wait_until("west knows the new instance of east", DEADLINE, is_known).await;
    let north = federated_instances(&mesh.clusters[NORTH].nodes[0].api).await.expect("an answer");
    assert!(north.contains_key("east-10") && !north.contains_key("east-meanwhile"), "north was not isolated");
    for clients in clients {
        let stats = clients.stop().await;
        assert!(stats.failures.is_empty(), "{:?}", stats.failures);
        assert!(!stats.writes.is_empty(), "a cluster got no writes");
    }

    // After the isolation, a new leader of north continues where the old one stopped.
    let leader = mesh.clusters[NORTH].leader().await;
    mesh.clusters[NORTH].nodes[leader].kill9();
    mesh.restore();
    mesh.wait_until_all_synced(DEADLINE).await;
    mesh.clusters[NORTH].nodes[leader].start();
    mesh.clusters[NORTH].ready().await;
    // Changes arrive once, even if connections break during their transfer.
    for n in 0..10 {
        for (cluster, name) in mesh.clusters.iter().zip(NAMES) {
            register_all(cluster, (20..30).map(|k| format!("{name}-{k:02}")), &format!("http://{n}")).await;
        }
        mesh.drop_connections();
    }
    mesh.wait_until_all_synced(DEADLINE).await;
    for cluster in &mesh.clusters {
        assert_eq!(refused(cluster).await, 0, "an instance was refused");
        cluster.assert_equal_digests().await;
    }
}
