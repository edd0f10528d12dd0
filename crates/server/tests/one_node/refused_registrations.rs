//! A refused registration leaves a trace in the log, and in a list for operators.

use reqwest::Method;
use serde_json::{Value, json};
use tracing::subscriber::DefaultGuard;

use crate::auth::{get, make_token, post, start_with_auth, web};
use crate::node::{Node, answer};
use crate::observability::Lines;

const LIST: &str = "/api/cluster/refused-registrations";
const MESSAGE: &str = "a registration was refused";

fn capture_log() -> (Lines, DefaultGuard) {
    let lines = Lines::default();
    let writer = lines.clone();
    let subscriber = tracing_subscriber::fmt().json().with_writer(move || writer.clone()).finish();
    (lines, tracing::subscriber::set_default(subscriber))
}

/// The service and the error code of each entry, the oldest first.
fn listed(list: &Value) -> Vec<String> {
    let refusals = list["refusals"].as_array().expect("refusals").iter().rev();
    refusals.map(summary).collect()
}

fn summary(refusal: &Value) -> String {
    let text = |member: &str| refusal[member].as_str().unwrap_or("-");
    format!("{} {}", text("service"), text("code"))
}

#[tokio::test]
async fn refusal_of_each_protocol_names_service_client_and_reason() {
    let (lines, _capturing) = capture_log();
    let node = Node::start().await;
    // Without `check_allow`, the node refuses a check of its own address too.
    let check = json!({"HTTP": format!("{}/livez", node.base), "Interval": "10s"});
    let by_consul = json!({"Check": check, "Name": "orders", "Port": 80});
    let instance =
        json!({"app": "PAY", "hostName": "h", "ipAddr": "10.0.0.1", "leaseInfo": {"durationInSecs": 90_000}});
    for (method, path, body) in [
        (Method::PUT, "/v1/agent/service/register", by_consul.clone()),
        (Method::PUT, "/v1/agent/service/register", by_consul),
        (Method::PUT, "/v1/catalog/register", json!({"Service": {"Service": "db"}})),
        (Method::POST, "/ns/shop/eureka/apps/PAY", json!({"instance": instance})),
        (Method::POST, "/api/services/register", json!({"name": "web"})),
        (Method::POST, "/a2a/agents", json!({"name": "Weather Agent"})),
        (Method::POST, "/v1/agents", json!({"agent": {"name": "planner"}})),
        (Method::POST, "/agents", json!({"name": "linked"})),
    ] {
        let refused = answer(node.request(method, path).header("user-agent", "a test").json(&body)).await;
        assert!(matches!(refused.status, 400 | 422), "{path}: {refused:?}");
    }
    // Neither a race nor the error of another request is a refused registration.
    assert_eq!(node.register(web("a")).await.status, 201);
    let late = node.request(Method::POST, "/api/services/register").header("if-none-match", "*").json(&web("a"));
    assert_eq!(answer(late).await.status, 412);
    assert_eq!(node.post("/api/services/a/heartbeat", &json!({"status": 1})).await.status, 400);

    let list = node.get(LIST).await.body;
    let services = ["db", "PAY", "web", "Weather Agent", "planner", "linked"];
    assert_eq!(listed(&list)[0], "orders check_refused");
    assert_eq!(listed(&list)[1..], services.map(|service| format!("{service} invalid_request")));
    assert_eq!((&list["refusals"][6]["count"], &list["refusals"][4]["tenant"]), (&json!(2), &json!("shop")));
    assert_eq!(node.metric("rollcall_refused_registrations_total").await, 8);
    let logged = lines.with_message(MESSAGE);
    assert_eq!(logged.iter().map(summary).collect::<Vec<_>>(), listed(&list));
    assert_eq!((&logged[0]["client"], &logged[0]["user_agent"]), (&json!("127.0.0.1"), &json!("a test")));
    assert!(logged[0]["reason"].to_string().contains("check_allow"), "{}", logged[0]);
}

#[tokio::test]
async fn p10_refusals_for_tokens_and_quotas_are_shown_only_to_operators_of_all_tenants() {
    let (node, admin) = start_with_auth().await;
    let named = |name: &str| json!({"name": name, "url": "http://a"});
    let scoped = make_token(&node, &admin, json!({"role": "agent", "tenant": "default", "services": ["web"]})).await;
    assert_eq!(node.register(named("anonymous")).await.status, 401);
    assert_eq!(post(&node, "rctoken-1-2", "/api/services/register", &named("forged")).await.status, 401);
    assert_eq!(post(&node, &scoped, "/api/services/register", &named("db")).await.status, 403);
    let quota = node.request(Method::PUT, "/api/quota").bearer_auth(&admin).json(&json!({"registrations": 1}));
    assert_eq!(answer(quota).await.status, 200);
    assert_eq!(post(&node, &scoped, "/api/services/register", &web("a")).await.status, 201);
    assert_eq!(post(&node, &scoped, "/api/services/register", &web("b")).await.status, 429);

    let expected = ["anonymous token_missing", "forged token_invalid", "db forbidden", "web quota_exceeded"];
    assert_eq!(listed(&get(&node, &admin, LIST).await.body), expected);
    for rights in [json!({"role": "admin", "tenant": "default"}), json!({"role": "reader", "tenant": "*"})] {
        let token = make_token(&node, &admin, rights).await;
        assert_eq!(get(&node, &token, LIST).await.status, 403);
    }
}

#[tokio::test]
async fn trace_has_no_secret_and_only_short_texts_without_control_characters() {
    let (lines, _capturing) = capture_log();
    let node = Node::start().await;
    // The node may not read this address, and tells the client so with the whole URL.
    let with_key = format!("{}/mcp?code=hunter2", node.base);
    let refused = node.post("/api/sources", &json!({"name": "web", "mcp": with_key})).await;
    assert!(refused.status == 400 && refused.body["detail"].to_string().contains("hunter2"), "{refused:?}");
    let odd_name = format!("a\n\u{1b}[2J{}", "x".repeat(5_000));
    let odd = node.request(Method::PUT, "/v1/agent/service/register?token=hunter2").json(&json!({"Name": odd_name}));
    assert_eq!(answer(odd).await.status, 400);

    let (list, logged) = (node.get(LIST).await.body, lines.with_message(MESSAGE));
    let shown_name = format!("a\\n\\u{{1b}}[2J{}…", "x".repeat(122));
    assert_eq!([&list["refusals"][0]["service"], &logged[1]["service"]], [&json!(shown_name); 2]);
    let whole_trace = json!([list, lines.all()]).to_string();
    assert!(!whole_trace.contains("hunter2"), "{whole_trace}");
}
