//! A node keeps DNS answers and gives them again. They follow each change at once.

use std::net::SocketAddr;

use domain::base::iana::{OptRcode, Rtype};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use reqwest::Method;
use rollcall_registry::TenantId;
use serde_json::{Value, json};

use crate::agent::{Agent, Behavior};
use crate::dns_client::{Response, by_udp, settings, start};
use crate::node::{Node, answer};

const NAME: &str = "web.service.rollcall.internal";

/// The second answer is one that the node kept, unless it cannot keep any.
async fn found(dns: SocketAddr) -> Vec<String> {
    let first = by_udp(dns, NAME, Rtype::A).await;
    let second = by_udp(dns, NAME, Rtype::A).await;
    assert_eq!((first.code, &first.answers), (second.code, &second.answers));
    second.answers
}

/// How many answers the node has given again.
async fn shared(node: &Node) -> u64 {
    node.metric("rollcall_answers_shared_total").await
}

async fn register(node: &Node, id: &str, url: &str, more: Value) {
    let mut body = json!({ "id": id, "name": "web", "url": url, "ttl_ms": 60_000 });
    more.as_object().into_iter().flatten().for_each(|(key, value)| body[key] = value.clone());
    let registered = node.register(body).await;
    assert!(registered.status < 300, "{registered:?}");
}

async fn order(node: &Node, method: Method, path: &str) {
    let ordered = answer(node.request(method, path)).await;
    assert_eq!(ordered.status, 200, "{ordered:?}");
}

async fn until_one_is_left(node: &Node, dns: SocketAddr) {
    node.until("one is left", async || by_udp(dns, NAME, Rtype::A).await.answers == ["A 10.0.0.3"]).await;
}

#[tokio::test]
async fn kept_dns_answer_follows_each_change() {
    let mut settings = settings();
    settings.check_allow = Some(vec!["127.0.0.0/8".parse().expect("a network")]);
    let node = Node::start_with(settings).await;
    let dns = node.dns.expect("the node has a DNS port");
    register(&node, "a", "http://10.0.0.1", json!({})).await;
    assert_eq!(found(dns).await, ["A 10.0.0.1"]);
    let before = shared(&node).await;
    for _ in 0..10 {
        assert_eq!(by_udp(dns, "wEb.serVice.rollcall.internal", Rtype::A).await.answers, ["A 10.0.0.1"]);
    }
    assert_eq!(shared(&node).await, before + 10, "the node searches no instances for these");

    register(&node, "b", "http://10.0.0.2", json!({})).await;
    assert_eq!(found(dns).await, ["A 10.0.0.1", "A 10.0.0.2"]);
    register(&node, "a", "http://10.0.0.3", json!({})).await;
    assert_eq!(found(dns).await, ["A 10.0.0.2", "A 10.0.0.3"]);

    for (status, expected) in [("degraded", &["A 10.0.0.2"][..]), ("active", &["A 10.0.0.2", "A 10.0.0.3"])] {
        let reported = node.post("/api/services/a/heartbeat", &json!({ "status": status })).await;
        assert_eq!(reported.status, 200, "{reported:?}");
        assert_eq!(found(dns).await, expected, "{status}");
    }
    for path in ["/api/services/b/maintenance", "/api/services/b/drain"] {
        order(&node, Method::PUT, path).await;
        assert_eq!(found(dns).await, ["A 10.0.0.3"], "{path}");
        order(&node, Method::DELETE, path).await;
        assert_eq!(found(dns).await, ["A 10.0.0.2", "A 10.0.0.3"], "{path}");
    }
    register(&node, "b", "http://10.0.0.2", json!({ "name": "db" })).await;
    assert_eq!(found(dns).await, ["A 10.0.0.3"], "the instance left the service");

    // Its lease ends without another request.
    register(&node, "c", "http://10.0.0.4", json!({ "ttl_ms": 8_000 })).await;
    assert_eq!(found(dns).await, ["A 10.0.0.3", "A 10.0.0.4"]);
    until_one_is_left(&node, dns).await;

    let agent = Agent::start(Behavior::Code(200)).await;
    let check = json!({
        "path": "/health", "interval_ms": 1_000, "timeout_ms": 5_000, "passes_needed": 1, "failures_needed": 1,
    });
    register(&node, "d", &agent.url(), json!({ "health_check": check })).await;
    assert_eq!(found(dns).await, ["A 10.0.0.3", "A 127.0.0.1"]);
    agent.set(Behavior::Code(503));
    until_one_is_left(&node, dns).await;

    assert_eq!(node.delete("/api/services/a").await.status, 200);
    node.delete("/api/services/d").await;
    assert!(by_udp(dns, NAME, Rtype::A).await.is_no_name());
    node.stop().await.expect("the node stops cleanly");
}

/// Agents that send heartbeats often have leases shorter than the configured TTL.
#[tokio::test]
async fn dns_answer_with_a_shortened_ttl_is_kept_too() {
    let mut settings = settings();
    settings.protocols.dns.dns_ttl_s = Some(60);
    let node = Node::start_with(settings).await;
    let dns = node.dns.expect("the node has a DNS port");
    register(&node, "a", "http://10.0.0.1", json!({ "ttl_ms": 50_000 })).await;
    let before = shared(&node).await;
    node.until("the node gives an answer again", async || {
        let answer = by_udp(dns, NAME, Rtype::A).await;
        assert!(answer.answers == ["A 10.0.0.1"] && answer.ttls_s[0] <= 50, "{answer:?}");
        shared(&node).await > before
    })
    .await;
}

#[tokio::test]
async fn p10_kept_dns_answer_follows_visibility() {
    let mut settings = settings();
    settings.auth = Some(true);
    settings.protocols.dns.dns_tenants = Some(vec![TenantId::parse("default").expect("a tenant")]);
    let mut node = Node::start_with(settings).await;
    let (dns, admin) = (node.dns.expect("the node has a DNS port"), node.admin_token().await);
    for (visibility, expected) in
        [("public", Some("A 10.0.0.1")), ("private", None), ("internal", Some("A 10.0.0.1")), ("restricted", None)]
    {
        let body = json!({ "id": "a", "name": "web", "url": "http://10.0.0.1", "visibility": visibility });
        let request = node.request(Method::POST, "/api/services/register").bearer_auth(&admin);
        let registered = answer(request.json(&body)).await;
        assert!(registered.status < 300, "{registered:?}");
        assert_eq!(found(dns).await.first().map(String::as_str), expected, "{visibility}");
    }
}

/// Each kept answer counts as a request.
#[tokio::test]
async fn kept_dns_answer_follows_the_quota() {
    let (node, dns) = start().await;
    register(&node, "a", "http://10.0.0.1", json!({})).await;
    assert_eq!(found(dns).await, ["A 10.0.0.1"]);
    let limited = answer(node.request(Method::PUT, "/api/quota").json(&json!({ "requests_per_second": 1 }))).await;
    assert_eq!(limited.status, 200, "{limited:?}");
    node.until("the quota is used up", async || {
        let refused = by_udp(dns, NAME, Rtype::A).await;
        (refused.code, refused.reason) == (OptRcode::REFUSED, Some(0))
    })
    .await;
}

#[tokio::test]
async fn callers_without_a_token_do_not_use_up_the_quota() {
    let mut settings = settings();
    settings.protocols.dns.dns_tenants = Some(vec![TenantId::parse("default").expect("a tenant")]);
    let (node, admin) = crate::auth::start_with_auth_and(settings).await;
    let dns = node.dns.expect("the node has a DNS port");
    let quota = node.request(Method::PUT, "/api/quota").json(&json!({ "requests_per_second": 1 }));
    assert_eq!(answer(quota.bearer_auth(&admin)).await.status, 200);
    node.until("HTTP is refused", async || node.get("/.well-known/ard.json").await.status == 429).await;
    node.until("DNS is refused", async || by_udp(dns, NAME, Rtype::A).await.code == OptRcode::REFUSED).await;
    let registered = crate::auth::post(&node, &admin, "/api/services/register", &crate::auth::web("a")).await;
    assert_eq!(registered.status, 201, "{registered:?}");
}

/// Without a leader, a node answers from its own state. After a restart, it does not know whether that is right.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn p14_kept_dns_answer_outlasts_the_leader_but_not_the_node() {
    let (founder, dir) = (Node::start().await, tempfile::tempdir().expect("a directory"));
    let mut joins = settings();
    (joins.bootstrap, joins.join) = (None, Some(vec![founder.peer_address.clone()]));
    let node = Node::serve(dir.path(), joins).await;
    let dns = node.dns.expect("the node has a DNS port");
    register(&node, "a", "http://10.0.0.1", json!({ "ttl_ms": 600_000 })).await;
    assert_eq!(found(dns).await, ["A 10.0.0.1"]);
    founder.stop().await.expect("the node stops cleanly");
    node.until("there is no leader", async || {
        assert_eq!(found(dns).await, ["A 10.0.0.1"]);
        node.get("/api/cluster/status").await.body["leader_id"].is_null()
    })
    .await;
    assert_eq!(found(dns).await, ["A 10.0.0.1"]);
    node.stop().await.expect("the node stops cleanly");

    let mut alone = settings();
    alone.bootstrap = None;
    let node = Node::spawn(dir.path(), alone).await;
    let dns = node.dns.expect("the node has a DNS port");
    node.until("the node has started", async || node.get("/api/cluster/status").await.status == 200).await;
    let refused = by_udp(dns, NAME, Rtype::A).await;
    assert_eq!((refused.code, refused.reason), (OptRcode::REFUSED, Some(14)));
}

/// What an answer says, apart from its question.
fn content(response: Response) -> (OptRcode, Vec<String>, Vec<String>, Vec<u32>) {
    (response.code, response.answers, response.additional, response.ttls_s)
}

/// A change of a random instance, as method, path and body.
fn random_change(random: &mut SmallRng) -> (Method, String, Value) {
    const URLS: [&str; 7] = [
        "http://10.0.0.1:80",
        "http://10.0.0.1:81",
        "http://10.0.0.2:80",
        "grpc://10.0.0.3",
        "https://[fd00::7]",
        "http://web.example:80",
        "soorma:x",
    ];
    let id = random.random_range(0..6_u32);
    let path = format!("/api/services/{id}");
    match random.random_range(0..8_u32) {
        0 => (Method::DELETE, path, Value::Null),
        1 => (Method::PUT, format!("{path}/maintenance"), json!({})),
        2 => (Method::DELETE, format!("{path}/maintenance"), Value::Null),
        3 => {
            let status = ["active", "degraded", "error"][random.random_range(0..3_usize)];
            (Method::POST, format!("{path}/heartbeat"), json!({ "status": status }))
        }
        _ => {
            let name = ["web", "Web", "_web", "db"][random.random_range(0..4_usize)];
            let (url, weight) = (URLS[random.random_range(0..URLS.len())], random.random_range(0..3_u32));
            let body = json!({ "id": id.to_string(), "name": name, "url": url, "weight": weight, "ttl_ms": 600_000 });
            (Method::POST, "/api/services/register".to_owned(), body)
        }
    }
}

/// The node has kept no answer for a new spelling of a name, so it searches.
#[tokio::test]
async fn kept_dns_answers_equal_new_ones() {
    const STEPS: u32 = 150;
    let seed: u64 = std::env::var("ROLLCALL_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    let replay = format!("replay with ROLLCALL_SEED={seed}");
    let (mut random, (node, dns)) = (SmallRng::seed_from_u64(seed), start().await);
    for step in 0..STEPS {
        let (method, path, body) = random_change(&mut random);
        let request = node.request(method.clone(), &path);
        let changed = answer(if body.is_null() { request } else { request.json(&body) }).await;
        assert!([200, 201, 404].contains(&changed.status), "{method} {path} {body}: {changed:?}; {replay}");
        // Both characters count as blanks at the end of a name.
        let ending: String = (0..8).map(|bit| if (step >> bit) & 1 == 0 { '-' } else { '_' }).collect();
        for record_type in [Rtype::A, Rtype::AAAA, Rtype::SRV] {
            let kept = content(by_udp(dns, NAME, record_type).await);
            let new = by_udp(dns, &format!("web{ending}.service.rollcall.internal"), record_type).await;
            assert_eq!(kept, content(new), "{record_type} in step {step} after {method} {path} {body}; {replay}");
        }
    }
    assert!(shared(&node).await > 0, "{replay}");
}
