//! Alerts reach every receiver, also when a leader dies or another receiver hangs.

use std::collections::BTreeSet;
use std::time::Duration;

use reqwest::Method;
use rollcall_tests::{Api, Cluster, WebhookReceiver, WebhookRequest, wait_until};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

const DEADLINE: Duration = Duration::from_secs(120);
const SECRET: &str = "a secret of some length";

async fn put(api: &Api, path: &str, body: &Value) -> Value {
    api.send(api.request(Method::PUT, path).json(body)).await.expect("an answer").ok()
}

async fn heartbeat(api: &Api, id: &str, status: &str) {
    api.post(&format!("/api/services/{id}/heartbeat"), &json!({ "status": status })).await.ok();
}

fn sha256(parts: &[&[u8]]) -> Vec<u8> {
    let mut hash = Sha256::new();
    parts.iter().for_each(|part| hash.update(part));
    hash.finalize().to_vec()
}

/// HMAC of RFC 2104, with SHA-256.
fn hmac(secret: &str, message: &[u8]) -> String {
    let mut key = [0; 64];
    key[..secret.len()].copy_from_slice(secret.as_bytes());
    let pad = |with: u8| key.map(|byte| byte ^ with);
    let inner = sha256(&[&pad(0x36), message]);
    sha256(&[&pad(0x5c), &inner]).iter().map(|byte| format!("{byte:02x}")).collect()
}

fn check_signature(request: &WebhookRequest) {
    let timestamp = &request.headers["rollcall-timestamp"];
    let message = [timestamp.as_bytes(), b".", &request.body].concat();
    assert_eq!(request.headers["rollcall-signature"], format!("v1={}", hmac(SECRET, &message)));
    assert_eq!(request.headers["content-type"], "application/json");
}

/// All alerts that the receiver has accepted, in order: the id of each alert, and its instance and kind.
fn accepted(receiver: &WebhookReceiver) -> Vec<(String, String)> {
    let accepted = receiver.requests().into_iter().filter(|request| request.status == 200);
    let mut alerts = Vec::new();
    for request in accepted {
        check_signature(&request);
        for alert in request.json()["alerts"].as_array().expect("a list of alerts") {
            let text = |member: &str| alert[member].as_str().unwrap_or("-").to_owned();
            alerts.push((text("id"), format!("{} {}", text("service_id"), text("kind"))));
        }
    }
    alerts
}

/// As [`accepted`], without repetitions.
fn distinct(receiver: &WebhookReceiver) -> Vec<String> {
    let mut seen = BTreeSet::new();
    accepted(receiver).into_iter().filter(|(id, _)| seen.insert(id.clone())).map(|(_, what)| what).collect()
}

async fn wait_for_alerts(receiver: &WebhookReceiver, expected: &[&str]) {
    wait_until(&format!("the receiver accepts {expected:?}"), DEADLINE, || async {
        let distinct = distinct(receiver);
        assert!(distinct.len() <= expected.len(), "{distinct:?}");
        (distinct == expected).then_some(())
    })
    .await;
}

/// The last function kills nodes.
#[tokio::test]
async fn alerts_reach_every_receiver() {
    let mut cluster = Cluster::start_with(3, &["--alert-allow", "127.0.0.0/8"]).await;
    alertmanager_receives_expiry_recovery_and_protection(&cluster).await;
    alerts_survive_killed_leaders_and_hanging_receivers(&mut cluster).await;
}

async fn alerts_survive_killed_leaders_and_hanging_receivers(cluster: &mut Cluster) {
    let api_of = |cluster: &Cluster, node: usize| cluster.nodes[node].api.clone().with_tenant("survivors");
    let (pager, hanging) = (WebhookReceiver::start(500).await, WebhookReceiver::start_hanging().await);
    let follower = cluster.follower().await;
    let api = api_of(cluster, follower);
    for (name, receiver) in [("pager", &pager), ("hanging", &hanging)] {
        let target = json!({"url": receiver.url(), "secret": SECRET, "interval_ms": 0});
        put(&api, &format!("/api/alerts/{name}"), &target).await;
    }
    for n in 0..20 {
        api.register(&format!("a{n}"), 600_000).await;
    }
    heartbeat(&api, "a1", "degraded").await;
    wait_until("both receivers have a request", DEADLINE, || async {
        (!pager.requests().is_empty() && !hanging.requests().is_empty()).then_some(())
    })
    .await;

    // The leader dies before any receiver accepts an alert. The next leader must send the same alerts.
    let leader = cluster.leader().await;
    cluster.nodes[leader].kill9();
    let survivor = (0..3).find(|n| *n != leader).expect("three nodes");
    let api = api_of(cluster, survivor);
    heartbeat(&api, "a2", "error").await;
    heartbeat(&api, "a1", "active").await;
    pager.set_status(200);
    wait_for_alerts(&pager, &["a1 degraded", "a2 error", "a1 recovered"]).await;

    // After the progress is replicated, the next leader repeats no alert.
    wait_until("the progress is replicated", DEADLINE, || async {
        let targets = api.get("/api/alerts").await.ok();
        let pager = targets["targets"].as_array()?.iter().find(|target| target["name"] == "pager")?.clone();
        let revision = api.get("/api/services/a1").await.ok()["revision"].as_u64()?;
        (pager["told_revision"].as_u64()? >= revision).then_some(())
    })
    .await;
    cluster.nodes[leader].start();
    cluster.ready().await;
    let count = accepted(&pager).len();
    let leader = cluster.leader().await;
    cluster.nodes[leader].kill9();
    let api = api_of(cluster, (leader + 1) % 3);
    api.delete("/api/services/a2").await.ok();
    wait_for_alerts(&pager, &["a1 degraded", "a2 error", "a1 recovered", "a2 removed"]).await;
    assert_eq!(accepted(&pager).len(), count + 1, "{:?}", accepted(&pager));

    // The hanging receiver delays neither heartbeats nor the alerts of others.
    // If each heartbeat waited for its timeout of 10 s, together they would miss the deadline.
    let heartbeats = async {
        for n in 3..20 {
            heartbeat(&api, &format!("a{n}"), "degraded").await;
        }
    };
    tokio::time::timeout(DEADLINE, heartbeats).await.expect("no heartbeat waits for the hanging receiver");
    wait_until("all alerts are accepted", DEADLINE, || async { (distinct(&pager).len() == 21).then_some(()) }).await;
    assert!(hanging.requests().iter().all(|request| request.status == 0));
}

async fn alertmanager_receives_expiry_recovery_and_protection(cluster: &Cluster) {
    let (pager, manager) = (WebhookReceiver::start(200).await, WebhookReceiver::start(200).await);
    let api = cluster.nodes[0].api.clone();
    let target = json!({"url": pager.url(), "secret": SECRET, "interval_ms": 0});
    put(&api, "/api/alerts/pager", &target).await;
    let target = json!({"url": manager.url(), "secret": SECRET, "format": "alertmanager", "interval_ms": 0});
    put(&api, "/api/alerts/manager", &target).await;
    api.register("web-1", 1_000).await;
    let mut expected = vec!["web-1 expired", "service:web offline"];
    wait_for_alerts(&pager, &expected).await;
    api.register("web-1", 600_000).await;
    expected.extend(["web-1 recovered", "service:web recovered"]);
    wait_for_alerts(&pager, &expected).await;

    let rule = json!({"share": 0.5, "window_ms": 5_000, "release_per_minute": 1, "leases_min": 2});
    put(&api, "/api/protection", &rule).await;
    let leases = [api.register("b", 3_000).await, api.register("c", 3_000).await];
    expected.push("- protection_begun");
    wait_for_alerts(&pager, &expected).await;
    wait_until("protection has ended", DEADLINE, || async {
        api.post("/api/heartbeats", &json!({ "leases": leases })).await.ok();
        let last = distinct(&pager).pop()?;
        (last == "- protection_ended").then_some(())
    })
    .await;

    let brief = |alert: &Value| {
        let ends = if alert.get("endsAt").is_some() { "ends" } else { "begins" };
        format!("{} {ends}", alert["labels"]["alertname"].as_str().unwrap_or_default())
    };
    // The node repeats each alert after a minute.
    let distinct_alerts = || {
        let (mut distinct, mut seen): (Vec<Value>, BTreeSet<String>) = Default::default();
        for request in manager.requests() {
            check_signature(&request);
            let alerts = request.json().as_array().expect("a list").clone();
            distinct.extend(alerts.into_iter().filter(|alert| seen.insert(brief(alert))));
        }
        distinct
    };
    wait_until("Alertmanager has all alerts", DEADLINE, || async {
        api.post("/api/heartbeats", &json!({ "leases": leases })).await.ok();
        (distinct_alerts().len() >= 6).then_some(())
    })
    .await;
    let all = distinct_alerts();
    let expected = [
        "RollcallExpired begins",
        "RollcallServiceDown begins",
        "RollcallExpired ends",
        "RollcallServiceDown ends",
        "RollcallProtection begins",
        "RollcallProtection ends",
    ];
    assert_eq!(all.iter().map(brief).collect::<Vec<_>>(), expected, "{all:?}");
    let id = all[1]["labels"]["cluster_id"].as_str().expect("the cluster's id");
    let labels = json!({
        "alertname": "RollcallServiceDown", "service": "web", "severity": "critical", "tenant": "default",
        "cluster": id, "cluster_id": id,
    });
    assert_eq!(all[1]["labels"], labels);
    assert_eq!(all[0]["labels"], all[2]["labels"], "Alertmanager matches the end of an alert by its labels");
    assert_eq!((&all[0]["labels"]["instance"], &all[0]["labels"]["service"]), (&json!("web-1"), &json!("web")));

    // Each node can send a test alert. An address that is not allowed is refused.
    let tested = cluster.nodes[2].api.post("/api/alerts/pager/test", &json!(null)).await.ok();
    assert_eq!((&tested["delivered"], &tested["status"]), (&json!(true), &json!(200)));
    pager.set_status(503);
    let tested = cluster.nodes[1].api.post("/api/alerts/pager/test", &json!(null)).await.ok();
    assert_eq!((&tested["delivered"], &tested["error"]), (&json!(false), &json!("answered 503")));
    let other = tokio::net::TcpListener::bind("[::1]:0").await.expect("a free port");
    let bad = json!({"url": format!("http://{}/", other.local_addr().expect("an address"))});
    let refused = api.send(api.request(Method::PUT, "/api/alerts/other").json(&bad)).await.expect("an answer");
    assert_eq!((refused.status, &refused.body["errors"][0]["field"]), (400, &json!("url")));

    // A former leader no longer counts targets.
    api.post("/api/cluster/leader", &json!({})).await.ok();
    wait_until("only the new leader counts both targets", DEADLINE, || async {
        let mut targets = Vec::new();
        for node in &cluster.nodes {
            targets.push(node.api.metric("rollcall_alert_targets").await?);
        }
        targets.sort_unstable();
        (targets == [0, 0, 2]).then_some(())
    })
    .await;
    // The receivers end now, and later ones can get their ports.
    for target in ["pager", "manager"] {
        api.delete(&format!("/api/alerts/{target}")).await.ok();
    }
}
