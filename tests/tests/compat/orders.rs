//! Stored data that no recorded answer shows: services that are down, orders for instances that register later, and
//! orders that have not reached every instance.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use reqwest::Method;
use rollcall_tests::faults::{Disk, Libraries};
use rollcall_tests::{Api, Cluster, Node, rollcall, wait_until};
use serde_json::{Value, json};

use crate::answers::Rules;
use crate::command_line::run;
use crate::release::{Release, ReleaseData};
use crate::releases::SINCE_0_5;

const DEADLINE: Duration = Duration::from_secs(60);

#[tokio::test]
async fn down_services_and_orders_are_kept() {
    for &release in SINCE_0_5 {
        assert_kept(release).await;
    }
}

/// The claims share their clusters, because only one test can answer at the stored addresses.
async fn assert_kept(release: Release) {
    let data = ReleaseData::unpack(release).await;
    let solo = start_an_hour_after_the_recording(&data, &["solo"]).await;
    assert_services_are_down(&solo.nodes[0].api, &data.expected, "solo").await;
    drop(solo);

    let cluster = start_an_hour_after_the_recording(&data, &["trio-1", "trio-2", "trio-3"]).await;
    cluster.catch_up().await;
    for node in &cluster.nodes {
        assert_services_are_down(&node.api, &data.expected, "trio").await;
    }
    assert_orders_cover_new_instances(&cluster.nodes[0].api, &data.expected).await;
    cluster.assert_equal_digests().await;
}

/// A service is down for at most a day of the wall clock, so these nodes get the clock of the day of their data.
async fn start_an_hour_after_the_recording(data: &ReleaseData, names: &[&str]) -> Cluster {
    let now_s = SystemTime::now().duration_since(UNIX_EPOCH).expect("a time after 1970").as_secs().cast_signed();
    let offset_s = data.expected["made_at_s"].as_i64().expect("a number") + 3_600 - now_s;
    let directory = tempfile::tempdir().expect("a temporary directory");
    let with_clock = |name: &&str| {
        let node = data.node_at_stored_address(name, directory.path());
        let disk = Disk::new(Libraries::build(), &node.data_dir());
        disk.set_clock(offset_s);
        node.with_environment(&disk.environment())
    };
    let nodes = names.iter().map(with_clock).collect();
    Cluster::resume(directory, nodes).await
}

/// The recorded lists lack the service `dismissed`. They have `again`, which failed after its dismissal.
async fn assert_services_are_down(api: &Api, expected: &Value, cluster: &str) {
    let lists = expected["clusters"][cluster]["down"].as_array().expect("a list");
    assert!(!lists.is_empty(), "{cluster} has no recorded list");
    for list in lists {
        let tenant = text(&list["tenant"]);
        let found = api.clone().with_tenant(tenant).get(text(&list["path"])).await.ok();
        let differences = Rules::new(expected).differences(&list["body"], &found);
        assert!(differences.is_empty(), "{tenant} of {cluster}: {differences:?}");
    }
    // The recorded metrics lack this series, because it ends after a day too. Without tokens, it is not shown.
    if cluster == "trio" {
        let answer = api.request(Method::GET, "/metrics").send().await.expect("metrics");
        let metrics = answer.text().await.expect("metrics are text");
        assert!(metrics.contains(r#"rollcall_service_down{tenant="a-down",service="again"} 1"#));
    }
}

async fn assert_orders_cover_new_instances(api: &Api, expected: &Value) {
    let [nobody, mock] = ["nobody", "mock"].map(|place| format!("http://{}", text(&expected["place"][place])));
    for (tenant, name, url, version, status) in [
        // One order covers a host, and another some versions of a service.
        ("a-future", "any", &nobody, "1.0.0", "maintenance"),
        ("a-future", "later", &mock, "2.3.0", "maintenance"),
        ("a-future", "later", &mock, "3.0.0", "active"),
        // The maintenance of a machine covers its address.
        ("a-resting", "any", &nobody, "1.0.0", "maintenance"),
        // An older form of that order does not.
        ("o-machines", "any", &mock, "1.0.0", "active"),
    ] {
        let api = api.clone().with_tenant(tenant);
        let id = format!("new-{version}");
        let registration = json!({"id": id, "name": name, "url": url, "version": version, "ttl_ms": 600_000});
        api.post("/api/services/register", &registration).await.ok();
        assert_eq!(status_of(&api, &id).await, status, "{id} of {tenant}");
    }
    let api = api.clone().with_tenant("o-machines");
    assert_eq!(status_of(&api, "o-resting").await, "maintenance");
    assert_eq!(status_of(&api, "o-uncovered").await, "active");
}

async fn status_of(api: &Api, id: &str) -> Value {
    api.get(&format!("/api/services/{id}?consistency=linearizable")).await.ok()["status"].clone()
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a text")
}

/// One backup was taken while an order was given, and the other while it was lifted. It had changed only some instances.
#[tokio::test]
async fn interrupted_sweeps_reach_all_instances_after_a_restore() {
    for &release in SINCE_0_5 {
        tokio::join!(finish_sweep(release, "giving.backup"), finish_sweep(release, "lifting.backup"));
    }
}

async fn finish_sweep(release: Release, backup: &str) {
    let sweeps = release.json("expected.json")["sweeps"].take();
    let directory = tempfile::tempdir().expect("a temporary directory");
    release.unpack("sweeps.tar.gz", directory.path());
    let node = Node::new(directory.path(), "node", Vec::new());
    let file = directory.path().join(backup);
    run(rollcall().args(["cluster", "restore"]).arg(file).arg("--data-dir").arg(node.data_dir()));
    let cluster = Cluster::resume(directory, vec![node]).await;
    let api = &cluster.nodes[0].api;
    let status = text(&sweeps[backup]["status"]);
    let path = format!("/api/services?name=many&status={status}&limit=1");
    wait_until(&format!("all instances of {backup} have the status {status}"), DEADLINE, || async {
        (api.get(&path).await.ok()["total_count"] == sweeps[backup]["instances"]).then_some(())
    })
    .await;
}
