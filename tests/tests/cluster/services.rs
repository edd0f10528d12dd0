//! A service that dies, and a host with very many instances, on three nodes.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use reqwest::Method;
use rollcall_tests::{Api, Cluster, WebhookReceiver, wait_for, wait_until};
use serde_json::{Value, json};

const DEADLINE: Duration = Duration::from_secs(120);

/// Repeats a request whose deadline has passed, as a client does.
async fn send(api: &Api, method: Method, path: &str, body: Value) -> Value {
    let attempt =
        || async { api.send(api.request(method.clone(), path).json(&body)).await.ok().filter(|it| it.status < 500) };
    wait_until(path, DEADLINE, attempt).await.ok()
}

async fn register(api: &Api, id: &str, name: &str, ttl_ms: u32) {
    let instance = json!({"id": id, "name": name, "url": "http://10.0.0.7:80", "ttl_ms": ttl_ms});
    send(api, Method::POST, "/api/services/register", instance).await;
}

async fn down(api: &Api) -> Vec<Value> {
    let answer = api.get("/api/down?consistency=linearizable").await.ok();
    answer["services"].as_array().expect("a list").iter().map(|it| it["name"].clone()).collect()
}

#[tokio::test]
async fn dead_service_has_one_alert_that_outlasts_a_restart_and_ends_at_its_return() {
    let mut cluster = Cluster::start_with(3, &["--alert-allow", "127.0.0.0/8"]).await;
    let (api, pager) = (cluster.nodes[0].api.clone(), WebhookReceiver::start(200).await);
    send(&api, Method::PUT, "/api/alerts/pager", json!({"url": pager.url()})).await;
    let hears = async |service: &str, kinds: &[&str]| {
        let heard = || async {
            let all = pager.requests().into_iter().flat_map(|it| it.json()["alerts"].as_array().unwrap().clone());
            let mut own: Vec<_> =
                all.filter(|it| it["about"] == "service" && it["service_name"] == service).collect();
            own.dedup_by_key(|it| it["id"].clone());
            own.iter().map(|it| it["kind"].as_str().unwrap()).eq(kinds.iter().copied()).then_some(())
        };
        wait_until(&format!("{service} causes {kinds:?}"), DEADLINE, heard).await;
    };
    for (id, name, ttl_ms) in [("m1", "mailer", 3_000), ("m2", "mailer", 1_000), ("j", "job", 1_000)] {
        register(&api, id, name, ttl_ms).await;
    }
    hears("mailer", &["offline"]).await;
    hears("job", &["offline"]).await;
    api.delete("/api/down/job").await.ok();
    cluster.restart_all().await;
    for node in &cluster.nodes {
        assert_eq!(down(&node.api).await, ["mailer"]);
    }
    register(&api, "m3", "mailer", 600_000).await;
    hears("mailer", &["offline", "recovered"]).await;
    hears("job", &["offline", "removed"]).await;
    assert!(down(&api).await.is_empty());
}

#[tokio::test]
async fn order_for_ten_thousand_instances_expires_no_lease() {
    let cluster = Cluster::start(3).await;
    let api = &cluster.nodes[cluster.follower().await].api;
    stream::iter(0..10_000)
        .for_each_concurrent(128, async |n| register(api, &format!("i{n}"), "web", 3_600_000).await)
        .await;
    register(api, "brief", "web", 3_000).await;
    let heartbeats = async {
        loop {
            api.post("/api/services/brief/heartbeat", &json!({})).await.ok();
            wait_for(Duration::from_millis(200)).await;
        }
    };
    let orders = async {
        for path in ["/api/orders/maintenance", "/api/orders/drain"] {
            for (method, out) in [(Method::PUT, 10_001), (Method::DELETE, 0)] {
                let outcome = send(api, method, path, json!({"host": "10.0.0.7", "force": true})).await;
                assert_eq!([&outcome["instances"], &outcome["out_of_service"]], [10_001, out], "{path}");
            }
        }
    };
    tokio::select! {
        () = heartbeats => {}
        () = orders => {}
    }
    cluster.assert_equal_digests().await;
}
