//! Search by task in the native API and the Rust SDK.

use std::collections::BTreeSet;

use reqwest::Method;
use rollcall_api::PickStrategy;
use rollcall_client::{Client, DiscoverQuery, PickQuery};
use serde_json::{Value, json};

use crate::node::{Answer, Node, answer};

const SEARCH: &str = "/api/services?task=refund+my+last+invoice";

async fn register(node: &Node, id: &str, skill: &str, zone: &str, status: &str) {
    let body = json!({"id": id, "name": id.split('-').next(), "url": "http://a", "ttl_ms": 600_000, "status": status,
        "capabilities": ["send_mail", skill], "locality": {"region": "eu", "zone": zone}, "metadata": {"rack": zone}});
    assert_eq!(node.register(body).await.status, 201);
}

async fn populated() -> Node {
    let node = Node::start().await;
    register(&node, "archive", "print_invoice", "a", "active").await;
    register(&node, "office-1", "refund_invoice", "a", "active").await;
    register(&node, "office-2", "refund_invoice", "b", "active").await;
    register(&node, "office-3", "refund_invoice", "b", "error").await;
    register(&node, "weather", "forecast", "a", "active").await;
    node
}

fn ids(found: &Answer) -> Vec<&str> {
    let services = found.body["services"].as_array().unwrap_or_else(|| panic!("{found:?}"));
    services.iter().map(|service| service["id"].as_str().expect("an id")).collect()
}

#[tokio::test]
async fn task_combines_with_filters_and_ranks() {
    let node = populated().await;
    for (more, expected) in [
        ("", &["office-1", "office-2", "archive"][..]),
        ("&zone=a", &["office-1", "archive"]),
        ("&selector=rack%3Db", &["office-2"]),
        ("&q=arch", &["archive"]),
        ("&capabilities=forecast", &[]),
        ("&status=error", &["office-3"]),
        ("&requester_region=eu&requester_zone=b", &["office-2", "office-1", "archive"]),
        ("&name=archive&after_revision=1&wait_ms=50&include_federated=true", &["archive"]),
    ] {
        let found = node.get(&format!("{SEARCH}{more}")).await;
        assert_eq!((&ids(&found)[..], &found.body["total_count"]), (expected, &json!(expected.len())), "{more}");
    }
    let found = node.get(&format!("{SEARCH}&explain=true")).await.body;
    let (best, worst) = (&found["services"][0], &found["services"][2]);
    assert_eq!(best["matched_skills"], json!(["refund_invoice"]));
    assert!(best["score"].as_u64() > worst["score"].as_u64() && best["rank"].is_object(), "{found}");
    assert_eq!((&found["search"]["by"], &found["search"]["reason"]), (&json!("words"), &json!("no_model")));
}

#[tokio::test]
async fn search_never_gets_the_answer_to_another_request() {
    let node = populated().await;
    for _ in 0..5 {
        let (plain, refund, forecast, foreign) = tokio::join!(
            node.get("/api/services?status=active,degraded"),
            node.get(SEARCH),
            node.get("/api/services?task=forecast"),
            answer(node.request(Method::GET, SEARCH).header("x-tenant-id", "other")),
        );
        assert_eq!([&plain, &refund, &forecast, &foreign].map(|found| ids(found).len()), [4, 3, 1, 0]);
        assert_eq!((plain.body.get("search"), plain.body["services"][0].get("score")), (None, None));
    }
    node.delete("/api/services/office-1").await;
    assert_eq!(ids(&node.get(SEARCH).await), ["office-2", "archive"]);
}

#[tokio::test]
async fn pages_show_the_revision_of_the_first() {
    let node = populated().await;
    let first = node.get(&format!("{SEARCH}&limit=1")).await;
    let cursor = first.body["next_cursor"].as_str().expect("a cursor");
    node.delete("/api/services/office-2").await;
    register(&node, "office-0", "refund_invoice", "a", "active").await;
    let rest = node.get(&format!("{SEARCH}&cursor={cursor}")).await;
    assert_eq!([ids(&first), ids(&rest)].concat(), ["office-1", "office-2", "archive"]);
    assert_eq!((&rest.body["next_cursor"], rest.revision()), (&Value::Null, first.revision()));
    for other in ["/api/services?task=mail", "/api/services?limit=1", &format!("{SEARCH}&zone=a")] {
        assert_eq!(node.get(&format!("{other}&cursor={cursor}")).await.code(), "bad_cursor", "{other}");
    }
}

#[tokio::test]
async fn cursor_expires_if_other_results_come_first() {
    let node = populated().await;
    let near = format!("{SEARCH}&limit=1&requester_id=caller");
    let first = node.get(&near).await;
    register(&node, "caller", "ask", "b", "active").await;
    let next = node.get(&format!("{near}&cursor={}", first.body["next_cursor"].as_str().expect("a cursor"))).await;
    assert_eq!((next.status, next.code()), (410, "cursor_expired"));
}

#[tokio::test]
async fn sdk_searches_and_picks_among_the_best() {
    let node = populated().await;
    let client = Client::builder().endpoints([node.base.clone()]).build().unwrap();
    let found = client.instances_for("refund_invoice", &DiscoverQuery::default()).await.unwrap();
    assert_eq!((&*found.services[0].id, found.services[0].score), ("office-1", Some(100)));
    let query = PickQuery { strategy: Some(PickStrategy::RoundRobin), ..PickQuery::default() };
    let mut turns = BTreeSet::new();
    for _ in 0..4 {
        let picked = client.picker(&query).pick_for("refund an invoice").await.unwrap();
        assert_eq!((picked.candidates, &*picked.search.unwrap().by), (2, "words"));
        assert_eq!(picked.service.matched_skills.unwrap(), ["refund_invoice"]);
        turns.insert(picked.service.id);
    }
    assert_eq!(Vec::from_iter(turns), ["office-1", "office-2"]);
    let nobody = client.picker(&PickQuery::default()).pick_for("cook dinner").await.unwrap_err();
    assert_eq!(nobody.code(), Some("nobody_fits"));
}

#[tokio::test]
async fn task_is_refused_where_it_cannot_work() {
    let node = Node::start().await;
    for (path, sentence) in [
        ("services?task=+", "task must not be empty"),
        ("services/pick?task=", "task must not be empty"),
        ("services?task=a&task=b", "task must not be given twice"),
        (&format!("services?task={}", "x".repeat(1_025)), "task has 1025 bytes"),
        ("services?task=a&sort=id", "sort must be rank or absent"),
        ("services/watch?task=a", "task works only with"),
        ("groups?task=a", "task works only with"),
        ("changes?task=a", "task works only with"),
    ] {
        let refused = node.get(&format!("/api/{path}")).await;
        assert_eq!(refused.status, 400, "{path}");
        assert!(refused.body["detail"].as_str().is_some_and(|detail| detail.starts_with(sentence)), "{refused:?}");
    }
}
