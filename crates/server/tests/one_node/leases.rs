//! Reports and removals for many leases by one request.

use std::collections::BTreeSet;

use reqwest::Method;
use serde_json::{Value, json};

use crate::auth::{make_token, start_with_auth};
use crate::node::{Answer, Node, answer};
use crate::observability::Lines;

const HEARTBEATS: &str = "/api/heartbeats";
const DEREGISTRATIONS: &str = "/api/deregistrations";

async fn register(node: &Node, id: &str, url: &str) -> u64 {
    let registered = node.register(json!({"id": id, "name": "n", "url": url, "ttl_ms": 600_000})).await;
    registered.body["lease"]["id"].as_u64().expect("a lease")
}

async fn post_as(node: &Node, token: &str, path: &str, body: &Value) -> Answer {
    answer(node.request(Method::POST, path).bearer_auth(token).json(body)).await
}

#[tokio::test]
async fn one_request_renews_leases_and_delivers_reports() {
    let node = Node::start().await;
    let old = register(&node, "a", "http://old").await;
    let (a, b) = (register(&node, "a", "http://a").await, register(&node, "b", "http://b").await);
    let c = register(&node, "c", "http://c").await;
    let reports = json!([
        {"lease_id": b, "status": "degraded", "metadata": {"load": 0.5}},
        {"lease_id": c, "metadata": {"load": 0.1}},
        {"lease_id": old, "status": "error"},
        {"lease_id": 999_999, "status": "error"},
    ]);
    let answered = node.post(HEARTBEATS, &json!({"leases": [a, b], "reports": reports})).await;
    assert_eq!(answered.body, json!({"renewed": 3, "not_found": [999_999], "superseded": [old]}));
    assert_eq!(answered.revision(), c + 2, "two instances have changed");
    let shown = async |id: &str| {
        let found = node.get(&format!("/api/services/{id}")).await.body;
        (found["status"].clone(), found["metadata"].clone(), found["lease"]["id"].as_u64())
    };
    assert_eq!(shown("a").await, (json!("active"), json!({}), Some(a)));
    assert_eq!(shown("b").await, (json!("degraded"), json!({"load": 0.5}), Some(b)));
    assert_eq!(shown("c").await, (json!("active"), json!({"load": 0.1}), Some(c)));

    // The same reports again change nothing.
    let again = node.post(HEARTBEATS, &json!({"reports": [{"lease_id": b, "status": "degraded"}]})).await;
    assert_eq!((&again.body["renewed"], again.revision()), (&json!(1), answered.revision()));
}

#[tokio::test]
async fn refused_report_still_renews_its_lease() {
    let node = Node::start().await;
    let (a, b) = (register(&node, "a", "http://a").await, register(&node, "b", "http://b").await);
    let report = |lease: u64, key: &str| json!({"lease_id": lease, "metadata": {key: "x".repeat(40_000)}});
    let first = node.post(HEARTBEATS, &json!({"reports": [report(a, "one")]})).await;
    assert_eq!(first.body, json!({"renewed": 1, "not_found": [], "superseded": []}));
    let second = node.post(HEARTBEATS, &json!({"leases": [], "reports": [report(a, "two"), report(b, "two")]})).await;
    assert_eq!(second.body["renewed"], 2, "{second:?}");
    let refused = second.body["refused"].as_array().expect("a list");
    assert_eq!((refused.len(), &refused[0]["lease_id"]), (1, &json!(a)));
    assert_eq!(refused[0]["code"], "metadata_too_large");
    assert!(node.get("/api/services/a").await.body["metadata"].get("two").is_none());
    assert!(node.get("/api/services/b").await.body["metadata"].get("two").is_some());

    // It would exceed a log entry.
    let huge = json!({"lease_id": b, "metadata": {"three": "x".repeat(2 << 20)}});
    let third = node.post(HEARTBEATS, &json!({"leases": [a], "reports": [huge]})).await;
    assert_eq!((&third.body["renewed"], &third.body["refused"][0]["lease_id"]), (&json!(2), &json!(b)));
}

#[tokio::test]
async fn heartbeat_renews_a_lease_only_under_the_id_and_tenant_of_its_holder() {
    let node = Node::start().await;
    register(&node, "a", "http://a").await;
    let of_b = json!({"lease_id": register(&node, "b", "http://b").await});
    for id in ["a", "unknown"] {
        let refused = node.post(&format!("/api/services/{id}/heartbeat"), &of_b).await;
        assert_eq!((refused.status, refused.code()), (404, "lease_not_found"), "{id}");
    }
    let other_tenant = node.request(Method::POST, "/api/services/b/heartbeat").header("X-Tenant-ID", "other");
    let refused = answer(other_tenant.json(&of_b)).await;
    assert_eq!((refused.status, refused.code()), (404, "lease_not_found"));
    assert_eq!(node.post("/api/services/b/heartbeat", &of_b).await.status, 200);
}

#[tokio::test]
async fn one_request_removes_many_instances() {
    let node = Node::start().await;
    let old = register(&node, "kept", "http://old").await;
    register(&node, "kept", "http://new").await;
    let mut leases = Vec::new();
    for n in 0..20 {
        leases.push(register(&node, &format!("i{n}"), "http://a").await);
    }
    let asked = [leases.clone(), vec![old, 999_999, leases[0]]].concat();
    let gone = node.post(DEREGISTRATIONS, &json!({ "leases": asked })).await;
    assert_eq!(gone.body, json!({"deregistered": 20, "not_found": [999_999], "superseded": [old]}));
    let left = node.get(&format!("/api/services?min_revision={}", gone.revision())).await;
    assert_eq!((&left.body["total_count"], &left.body["services"][0]["id"]), (&json!(1), &json!("kept")));
    assert_eq!(left.revision(), gone.revision(), "the answer names the last removal");

    let again = node.post(DEREGISTRATIONS, &json!({ "leases": leases })).await;
    assert_eq!(again.body, json!({"deregistered": 0, "not_found": leases, "superseded": []}));
    let other_tenant = node.request(Method::POST, DEREGISTRATIONS).header("X-Tenant-ID", "other");
    let kept = node.get("/api/services/kept").await.body["lease"]["id"].clone();
    let refused = answer(other_tenant.json(&json!({"leases": [kept]}))).await;
    assert_eq!(refused.body, json!({"deregistered": 0, "not_found": [kept], "superseded": []}));
    let faulty = node.post(DEREGISTRATIONS, &json!({"leases": [-1], "ids": []})).await;
    assert_eq!((faulty.status, faulty.faults()), (400, vec!["leases[0]", "ids"]));
}

/// There, the same numbers can be the leases of other instances.
#[tokio::test]
async fn leases_of_another_cluster_are_refused_as_a_whole() {
    let node = Node::start().await;
    let lease = register(&node, "a", "http://a").await;
    let before = node.get("/api/services/a").await;
    let own = before.header("rollcall-cluster");
    let ask = async |path: &str, body: &Value, cluster: &str| {
        answer(node.request(Method::POST, path).header("Rollcall-Cluster", cluster).json(body)).await
    };
    let (report, leases) = (json!({"reports": [{"lease_id": lease, "status": "error"}]}), json!({"leases": [lease]}));
    let longer = format!("{own}0");
    for other in ["", &own[1..], longer.as_str()] {
        for (path, body) in [(HEARTBEATS, &report), (DEREGISTRATIONS, &leases)] {
            let refused = ask(path, body, other).await;
            assert_eq!((refused.status, refused.code()), (421, "other_cluster"), "{path}: {refused:?}");
            let detail = refused.body["detail"].as_str().unwrap_or_default();
            assert!(detail.contains(&format!("{own:?}")) && detail.contains(&format!("{other:?}")), "{detail}");
        }
    }
    let after = node.get("/api/services/a").await;
    assert_eq!((after.status, after.revision()), (200, before.revision()), "a refused request changed something");
    assert_eq!(ask(HEARTBEATS, &report, own).await.body["renewed"], 1);
    assert_eq!(ask(DEREGISTRATIONS, &leases, own).await.body["deregistered"], 1);
}

#[tokio::test]
async fn batches_need_the_same_rights_as_single_requests() {
    let (node, admin) = start_with_auth().await;
    let agent = async |verbs: Value| {
        make_token(&node, &admin, json!({"role": "agent", "tenant": "acme", "verbs": verbs})).await
    };
    let (one, other) = (agent(json!(null)).await, agent(json!(null)).await);
    let registered = async |token: &str, id: &str, visibility: &str| {
        let body = json!({"id": id, "name": "n", "url": "http://a", "visibility": visibility});
        let registered = post_as(&node, token, "/api/services/register", &body).await;
        registered.body["lease"]["id"].as_u64().expect("a lease")
    };
    let shown = registered(&one, "shown", "internal").await;
    let hidden = registered(&one, "hidden", "private").await;
    let own = registered(&other, "own", "private").await;

    let reports = json!([{"lease_id": shown, "status": "error"}, {"lease_id": own, "status": "error"}]);
    let reported = post_as(&node, &other, HEARTBEATS, &json!({"leases": [hidden], "reports": reports})).await;
    assert_eq!(reported.body, json!({"renewed": 1, "not_found": [shown, hidden], "superseded": []}));

    let gone = post_as(&node, &other, DEREGISTRATIONS, &json!({"leases": [shown, hidden, own]})).await;
    assert_eq!((&gone.body["deregistered"], &gone.body["not_found"]), (&json!(1), &json!([hidden])));
    let refused = &gone.body["refused"];
    assert_eq!((&refused[0]["lease_id"], &refused[0]["code"]), (&json!(shown), &json!("forbidden")));
    assert!(refused[0]["detail"].as_str().is_some_and(|detail| detail.contains("`operator`")), "{refused}");

    let reporter = agent(json!(["heartbeat"])).await;
    let refused = post_as(&node, &reporter, DEREGISTRATIONS, &json!({"leases": [shown]})).await;
    assert_eq!((refused.status, refused.code()), (403, "forbidden"));
    let gone = post_as(&node, &one, DEREGISTRATIONS, &json!({"leases": [shown, hidden]})).await;
    assert_eq!(gone.body["deregistered"], 2);
}

#[tokio::test]
async fn audit_log_has_each_removal_of_a_batch() {
    let lines = Lines::default();
    let writer = lines.clone();
    // The subscriber is for this thread only. The node runs on it too.
    let subscriber = tracing_subscriber::fmt().json().with_writer(move || writer.clone()).finish();
    let _here = tracing::subscriber::set_default(subscriber);
    let node = Node::start().await;
    let leases = [register(&node, "a", "http://a").await, register(&node, "b", "http://b").await, 999_999];
    let request = node.request(Method::POST, DEREGISTRATIONS).header("X-Request-ID", "r-1");
    assert_eq!(answer(request.json(&json!({ "leases": leases }))).await.body["deregistered"], 2);
    let audited = lines.all().into_iter().filter(|line| line["target"] == "audit");
    let removed = audited.map(|line| line["fields"].clone()).filter(|fields| fields["request_id"] == "r-1");
    let removed: BTreeSet<_> = removed.map(|fields| format!("{} {}", fields["action"], fields["id"])).collect();
    assert_eq!(removed, BTreeSet::from([r#""deregister" "a""#.to_owned(), r#""deregister" "b""#.to_owned()]));
}
