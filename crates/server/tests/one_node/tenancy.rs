//! A token gets what was asked for and no more, although the administrator has set nothing.

use reqwest::Method;
use rollcall_server::Settings;
use serde_json::{Value, json};

use crate::auth::{ask, assert_refused, get, id_of, make_token, post, start_with_auth, start_with_auth_and, web};
use crate::node::{Answer, Node, answer};

async fn in_tenant(
    node: &Node,
    token: &str,
    tenant: &str,
    method: Method,
    path: &str,
    body: Option<Value>,
) -> Answer {
    let request = node.request(method, path).bearer_auth(token).header("x-tenant-id", tenant);
    answer(body.iter().fold(request, reqwest::RequestBuilder::json)).await
}

#[tokio::test]
async fn agent_takes_no_other_teams_calls_in_a_new_tenant() {
    let (node, admin) = start_with_auth().await;
    for tenant in ["default", "later"] {
        let blog = json!({ "role": "agent", "tenant": tenant, "exact_services": ["blog"] });
        let blog = make_token(&node, &admin, blog).await;
        for (name, capability, status) in [("payments", "blog", 403), ("blog", "charge", 403), ("blog", "blog", 201)]
        {
            let body = json!({ "id": "a-1", "name": name, "url": "http://a", "capabilities": [capability] });
            let registered = post(&node, &blog, "/api/services/register", &body).await;
            assert_eq!(registered.status, status, "{tenant}: {name} offering {capability}: {registered:?}");
        }
        for limits in [json!({}), json!({ "services": [] }), json!({ "capabilities": ["charge"] })] {
            let mut terms = limits;
            (terms["role"], terms["tenant"]) = (json!("agent"), json!(tenant));
            let refused = post(&node, &admin, "/api/tokens", &terms).await;
            assert_refused(&refused, 400, "invalid_request");
            assert!(refused.body.to_string().contains("--service '*'"), "{refused:?}");
        }
    }
}

#[tokio::test]
async fn p10_token_is_for_all_tenants_only_if_that_is_named() {
    let (node, admin) = start_with_auth().await;
    assert_eq!(post(&node, &admin, "/api/tenants", &json!({ "name": "hr" })).await.status, 200);
    for role in ["reader", "operator", "admin"] {
        let made = post(&node, &admin, "/api/tokens", &json!({ "role": role })).await;
        assert_eq!(made.body["tenant"], "default", "{made:?}");
        let token = made.body["token"].as_str().expect("a token");
        assert_refused(&in_tenant(&node, token, "hr", Method::GET, "/api/services", None).await, 403, "forbidden");
    }
    let made = in_tenant(&node, &admin, "hr", Method::POST, "/api/tokens", Some(json!({ "role": "reader" }))).await;
    assert_eq!(made.body["tenant"], "hr", "{made:?}");
}

#[tokio::test]
async fn mistyped_tenant_is_an_error() {
    let (node, admin) = start_with_auth().await;
    let create = async |body: Value| post(&node, &admin, "/api/tenants", &body).await.body;
    assert_eq!(create(json!({ "name": "shop" })).await, json!({ "name": "shop", "mode": "strict", "changed": true }));
    for (method, path, body) in [
        (Method::POST, "/api/tokens", Some(json!({ "role": "reader" }))),
        (Method::PUT, "/api/access", Some(json!({ "mode": "open" }))),
        (Method::PUT, "/api/quota", Some(json!({ "registrations": 5 }))),
        (Method::POST, "/api/services/register", Some(web("a"))),
        (Method::GET, "/api/services", None),
    ] {
        let refused = in_tenant(&node, &admin, "shpo", method.clone(), path, body.clone()).await;
        assert_refused(&refused, 403, "unknown_tenant");
        assert!(refused.body.to_string().contains("rollcall tenant create shpo"), "{refused:?}");
        assert!(in_tenant(&node, &admin, "shop", method, path, body).await.status < 300, "{path}");
    }
    let terms = json!({ "role": "reader", "tenant": "shpo" });
    assert_refused(&post(&node, &admin, "/api/tokens", &terms).await, 403, "unknown_tenant");
    assert_refused(&ask(&node, &admin, Method::DELETE, "/api/tenants?name=shpo").await, 403, "unknown_tenant");
    assert_eq!(create(json!({ "name": "shop" })).await, json!({ "name": "shop", "mode": "open", "changed": false }));
    assert_eq!(create(json!({ "name": "shop", "mode": "strict" })).await["code"], "tenant_exists");
    assert_refused(&ask(&node, &admin, Method::DELETE, "/api/tenants?name=shop").await, 409, "tenant_in_use");

    create(json!({ "name": "lab" })).await;
    assert_eq!(get(&node, &admin, "/api/tenants").await.body["total_count"], 2);
    assert_eq!(ask(&node, &admin, Method::DELETE, "/api/tenants?name=lab").await.body["changed"], true);
    assert_eq!(get(&node, &admin, "/api/tenants").await.body["total_count"], 1);
}

#[tokio::test]
async fn tenant_of_an_issuers_token_appears_by_use_and_stays() {
    const SECRET: &str = "a secret of this test, long enough";
    let settings = Settings { jwt_secret: Some(SECRET.to_owned().into()), ..Settings::default() };
    let (node, admin) = start_with_auth_and(settings).await;
    let claims =
        json!({ "exp": jsonwebtoken::get_current_timestamp() + 600, "role": "operator", "tenant_id": "shop" });
    let key = jsonwebtoken::EncodingKey::from_secret(SECRET.as_bytes()).expect("a secret");
    let jwt = jsonwebtoken::encode(&jsonwebtoken::Header::default(), &claims, &key).expect("a token");
    assert_eq!(post(&node, &jwt, "/api/services/register", &web("a")).await.status, 201);
    assert_eq!(ask(&node, &jwt, Method::DELETE, "/api/services/a").await.status, 200);
    let access = in_tenant(&node, &admin, "shop", Method::GET, "/api/access", None).await;
    assert_eq!(access.body, json!({ "mode": "strict" }));
}

#[tokio::test]
async fn last_administrator_is_revoked_only_by_force() {
    let (node, admin) = start_with_auth().await;
    let revoke = async |token: &str, query: &str| {
        ask(&node, token, Method::DELETE, &format!("/api/tokens/{}{query}", id_of(token))).await
    };
    assert_refused(&revoke(&admin, "").await, 409, "last_administrator");
    let next = make_token(&node, &admin, json!({ "role": "admin", "tenant": "*" })).await;
    assert_eq!(revoke(&admin, "").await.status, 200);
    assert_refused(&revoke(&next, "?force=false").await, 409, "last_administrator");
    assert_eq!(revoke(&next, "?force=true").await.status, 200);
    assert_refused(&get(&node, &next, "/api/tokens").await, 401, "token_revoked");
}

#[tokio::test]
async fn refusal_names_the_reset_once_the_last_administrator_has_expired() {
    let (node, admin) = start_with_auth().await;
    let brief = make_token(&node, &admin, json!({ "role": "admin", "tenant": "*", "ttl_ms": 1_000 })).await;
    let path = format!("/api/tokens/{}?force=true", id_of(&admin));
    assert_eq!(ask(&node, &admin, Method::DELETE, &path).await.status, 200);
    node.until("the token has expired", async || get(&node, &brief, "/api/tokens").await.status == 401).await;
    let refusal = get(&node, &brief, "/api/tokens").await;
    assert!(refusal.body["detail"].as_str().unwrap().contains("rollcall token reset"), "{}", refusal.body);
}
