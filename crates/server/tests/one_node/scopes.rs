//! Scopes in tokens, and what the registry remembers for them. `teams` tries each protocol.

use reqwest::Method;
use serde_json::{Value, json};

use crate::auth::{ask, get, make_token, post, start_with_auth};
use crate::node::{Answer, Node, answer};

async fn token_for(node: &Node, admin: &str, role: &str, service: &str) -> String {
    make_token(node, admin, json!({"role": role, "tenant": "default", "exact_services": [service]})).await
}

async fn put(node: &Node, token: &str, path: &str, body: Value) -> u16 {
    answer(node.request(Method::PUT, path).bearer_auth(token).json(&body)).await.status
}

async fn register(node: &Node, token: &str, name: &str) -> Answer {
    let body = json!({"id": "a", "name": name, "url": "http://a", "ttl_ms": 600_000});
    post(node, token, "/api/services/register", &body).await
}

#[tokio::test]
async fn exact_scope_shows_as_a_limit_and_cannot_be_widened() {
    let (node, admin) = start_with_auth().await;
    let cart = token_for(&node, &admin, "admin", "cart").await;
    let made = post(&node, &cart, "/api/tokens", &json!({"role": "agent", "exact_services": ["cart"]})).await;
    assert_eq!([&made.body["services"], &made.body["exact_services"]], [&json!(["cart"]); 2], "{made:?}");
    for (terms, status, cause) in [
        (json!({"role": "agent", "services": ["cart"]}), 403, "scope of services"),
        (json!({"role": "agent", "exact_services": ["cart"], "capabilities": ["pay"]}), 403, "scope of capabilities"),
        (json!({"role": "agent", "exact_services": ["cart*"]}), 400, "whole name"),
    ] {
        let refused = post(&node, &cart, "/api/tokens", &terms).await;
        assert!(refused.status == status && refused.body.to_string().contains(cause), "{refused:?}");
    }
    assert_eq!(put(&node, &cart, "/api/access", json!({"mode": "open"})).await, 403);
}

#[tokio::test]
async fn prefix_does_not_give_the_dns_label_before_it() {
    let (node, admin) = start_with_auth().await;
    let token = make_token(&node, &admin, json!({"role": "agent", "tenant": "default", "services": ["cart-"]})).await;
    for (name, status) in [("cart-", 403), ("cart-_", 403), ("cart-1", 201)] {
        assert_eq!(register(&node, &token, name).await.status, status, "{name}");
    }
}

#[tokio::test]
async fn scope_of_capabilities_confines_by_itself() {
    let (node, admin) = start_with_auth().await;
    let terms = json!({"role": "admin", "tenant": "default", "capabilities": ["refund.*"]});
    let token = make_token(&node, &admin, terms).await;
    for (capability, status) in [("refund.", 403), ("refund.part", 201)] {
        let body = json!({"name": "web", "url": "http://a", "capabilities": [capability]});
        assert_eq!(post(&node, &token, "/api/services/register", &body).await.status, status, "{capability}");
    }
    assert_eq!(put(&node, &token, "/api/access", json!({"mode": "open"})).await, 403);
}

#[tokio::test]
async fn strict_mode_ends_no_lease() {
    let (node, admin) = start_with_auth().await;
    let agent = token_for(&node, &admin, "agent", "web").await;
    let body = json!({"id": "a", "name": "web", "url": "http://a", "capabilities": ["search"]});
    let register = async || post(&node, &agent, "/api/services/register", &body).await.status;
    assert_eq!(put(&node, &admin, "/api/access", json!({"mode": "open"})).await, 200);
    assert_eq!(register().await, 201);
    assert_eq!(ask(&node, &admin, Method::DELETE, "/api/access").await.body, json!({"mode": "strict"}));
    assert_eq!(get(&node, &agent, "/api/access").await.body, json!({"mode": "strict"}));
    assert_eq!(post(&node, &agent, "/api/services/a/heartbeat", &json!({})).await.status, 200);
    assert_eq!(ask(&node, &agent, Method::DELETE, "/api/services/a").await.status, 200);
    assert_eq!(register().await, 403);
}

#[tokio::test]
async fn operators_order_waits_for_its_own_service() {
    let (node, admin) = start_with_auth().await;
    let cart = token_for(&node, &admin, "operator", "cart").await;
    assert_eq!(register(&node, &cart, "cart").await.status, 201);
    assert_eq!(put(&node, &cart, "/api/services/a/maintenance", json!({})).await, 200);
    for (name, status) in [("payments", "active"), ("cart", "maintenance")] {
        assert_eq!(ask(&node, &admin, Method::DELETE, "/api/services/a").await.status, 200);
        assert_eq!(register(&node, &admin, name).await.body["service"]["status"], status, "{name}");
    }
}

#[tokio::test]
async fn definition_belongs_to_the_scope_that_made_it() {
    let (node, admin) = start_with_auth().await;
    let token = async |service: &str| token_for(&node, &admin, "agent", service).await;
    let (cart, next_of_cart, mail) = (token("cart").await, token("cart").await, token("mail").await);
    let define = async |token: &str, name: &str, description: &str| {
        let event = json!({"eventName": name, "topic": "action-requests", "description": description});
        post(&node, token, "/v1/events", &json!({"event": event})).await.status
    };
    for (token, name, description, status) in [
        (&cart, "ordered", "1", 200),
        (&mail, "ordered", "1", 200),
        (&mail, "ordered", "2", 403),
        (&next_of_cart, "ordered", "2", 200),
        // A team takes back what is named after its service.
        (&cart, "mail.sent", "1", 200),
        (&mail, "mail.sent", "2", 200),
        (&cart, "mail.sent", "3", 403),
    ] {
        assert_eq!(define(token, name, description).await, status, "{name} {description}");
    }
    assert_eq!(ask(&node, &admin, Method::DELETE, "/v1/events/ordered").await.status, 204);
    assert_eq!([define(&admin, "ordered", "3").await, define(&cart, "ordered", "4").await], [200, 403]);
}
