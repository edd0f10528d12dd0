//! How tokens begin and end, and what an identity provider's tokens may do.

use reqwest::Method;
use rollcall_server::{ADMIN_TOKEN, RESET_REQUEST, Settings};
use serde_json::{Value, json};

use crate::auth::{ask, assert_refused, get, id_of, make_token, post, start_with_auth, start_with_auth_and, web};
use crate::node::{Node, answer};

const SECRET: &str = "dev-identity-signing-key";

#[tokio::test]
async fn expired_or_revoked_token_is_refused() {
    let (node, admin) = start_with_auth().await;
    let token = make_token(&node, &admin, json!({ "role": "reader", "ttl_ms": 1_000 })).await;
    node.until("the token expires", async || get(&node, &token, "/api/services").await.code() == "token_expired")
        .await;
    let token = make_token(&node, &admin, json!({ "role": "reader" })).await;
    assert_eq!(get(&node, &token, "/api/services").await.status, 200);
    let path = format!("/api/tokens/{}", id_of(&token));
    assert_eq!(ask(&node, &admin, Method::DELETE, &path).await.body, json!({ "id": id_of(&token), "revoked": true }));
    assert_refused(&get(&node, &token, "/api/services").await, 401, "token_revoked");
    // Revoking again succeeds, and a revoked token cannot be rotated.
    assert_eq!(ask(&node, &admin, Method::DELETE, &path).await.status, 200);
    assert_refused(&post(&node, &admin, &format!("{path}/rotate"), &json!({})).await, 409, "token_over");
    // Both secrets work during the overlap.
    let token = make_token(&node, &admin, json!({ "role": "reader" })).await;
    let path = format!("/api/tokens/{}/rotate", id_of(&token));
    let rotated = post(&node, &admin, &path, &json!({ "overlap_ms": 1_000 })).await;
    assert_eq!(get(&node, rotated.body["token"].as_str().unwrap(), "/api/services").await.status, 200);
    node.until("the old secret expires", async || {
        get(&node, &token, "/api/services").await.code() == "token_expired"
    })
    .await;
    let listed = get(&node, &admin, "/api/tokens").await;
    let statuses: Vec<_> = listed.body["tokens"].as_array().unwrap().iter().map(|token| &token["status"]).collect();
    for status in ["active", "expired", "revoked"] {
        assert!(statuses.contains(&&json!(status)), "{statuses:?}");
    }
}

#[tokio::test]
async fn stream_ends_with_its_token() {
    let (node, admin) = start_with_auth_and(Settings { metrics_open: Some(true), ..Settings::default() }).await;
    let revoke = async |token: &str| {
        let revoked = ask(&node, &admin, Method::DELETE, &format!("/api/tokens/{}", id_of(token))).await;
        assert_eq!(revoked.status, 200);
    };
    let token = make_token(&node, &admin, json!({ "role": "reader" })).await;
    let mut events = node.request(Method::GET, "/api/services/watch").bearer_auth(&token).send().await.unwrap();
    assert!(events.chunk().await.unwrap().is_some(), "the stream begins");
    let poll = tokio::spawn(
        node.request(Method::GET, "/api/services?after_revision=0&wait_ms=300000").bearer_auth(&token).send(),
    );
    node.until("the poll waits beside the stream", async || node.metric("rollcall_watchers").await == 2).await;
    revoke(&token).await;
    while events.chunk().await.unwrap().is_some() {}
    assert_eq!(poll.await.unwrap().unwrap().status(), 200, "a long poll ends early");

    // The same holds for a token that expires.
    let token = make_token(&node, &admin, json!({ "role": "reader", "ttl_ms": 2_000 })).await;
    let mut events = node.request(Method::GET, "/api/services/watch").bearer_auth(&token).send().await.unwrap();
    while events.chunk().await.unwrap().is_some() {}
}

#[tokio::test]
async fn busy_stream_ends_with_its_token() {
    let (node, admin) = start_with_auth().await;
    // These are more events than the connection can buffer.
    for n in 0..400 {
        let metadata = json!({ "p": "x".repeat(60_000) });
        let body = json!({ "id": format!("big-{n}"), "name": "big", "url": "http://h", "metadata": metadata });
        assert_eq!(post(&node, &admin, "/api/services/register", &body).await.status, 201);
    }
    let token = make_token(&node, &admin, json!({ "role": "reader" })).await;
    let watch = |query| node.request(Method::GET, &format!("/api/services/watch{query}")).bearer_auth(&token).send();
    let (mut events, idle) = (watch("").await.unwrap(), watch("?name=none").await.unwrap());
    assert!(events.chunk().await.unwrap().is_some(), "the stream begins");
    let revoked = ask(&node, &admin, Method::DELETE, &format!("/api/tokens/{}", id_of(&token))).await;
    assert_eq!(revoked.status, 200);
    idle.text().await.expect("it ends");
    assert!(!events.text().await.unwrap().contains("event: synced"), "the stream ended only after all events");
}

#[tokio::test]
async fn admin_cannot_grant_more_than_its_own_rights() {
    let (node, admin) = start_with_auth().await;
    let of_red = make_token(&node, &admin, json!({ "role": "admin", "tenant": "red" })).await;
    let blue = make_token(&node, &admin, json!({ "role": "agent", "tenant": "blue" })).await;
    let ask_for = async |token: &str, properties: Value| post(&node, token, "/api/tokens", &properties).await;
    // The default tenant is the administrator's own.
    let own = ask_for(&of_red, json!({ "role": "reader" })).await;
    assert_eq!((own.status, &own.body["tenant"]), (201, &json!("red")));
    assert_eq!(own.body["created_by"], format!("token:{}", id_of(&of_red)));
    for tenant in ["blue", "*"] {
        assert_refused(&ask_for(&of_red, json!({ "role": "reader", "tenant": tenant })).await, 403, "forbidden");
    }
    let listed = get(&node, &of_red, "/api/tokens").await;
    assert!(listed.body["tokens"].as_array().unwrap().iter().all(|token| token["tenant"] == "red"), "{listed:?}");
    for other in [&blue, &admin] {
        let path = format!("/api/tokens/{}", id_of(other));
        assert_refused(&ask(&node, &of_red, Method::DELETE, &path).await, 404, "token_not_found");
        assert_refused(&post(&node, &of_red, &format!("{path}/rotate"), &json!({})).await, 404, "token_not_found");
    }
    // The same holds for scopes.
    let narrow = json!({ "role": "admin", "tenant": "red", "services": ["web"], "verbs": ["administer", "read"] });
    let narrow = make_token(&node, &admin, narrow).await;
    assert_refused(&ask_for(&narrow, json!({ "role": "agent", "services": ["*"] })).await, 403, "forbidden");
    assert_refused(&ask_for(&narrow, json!({ "role": "agent", "services": ["web"] })).await, 403, "forbidden");
    let within = json!({ "role": "agent", "services": ["web-1"], "verbs": ["read"] });
    assert_eq!(ask_for(&narrow, within).await.status, 201);
    assert_refused(
        &post(&node, &narrow, &format!("/api/tokens/{}/rotate", id_of(&of_red)), &json!({})).await,
        403,
        "forbidden",
    );
}

#[tokio::test]
async fn token_request_names_every_fault() {
    let (node, admin) = start_with_auth().await;
    let faulty = json!({ "tenant": "a b", "role": "root", "services": [""], "verbs": ["fly"], "ttl_ms": 1,
        "description": "x".repeat(257), "more": 1 });
    let faulty = post(&node, &admin, "/api/tokens", &faulty).await;
    assert_eq!(faulty.status, 400);
    assert_eq!(faulty.faults(), ["tenant", "role", "services[0]", "verbs[0]", "ttl_ms", "description", "more"]);
    assert_eq!(post(&node, &admin, "/api/tokens", &json!({})).await.faults(), ["role"]);
    assert_eq!(ask(&node, &admin, Method::DELETE, "/api/tokens/xyz").await.faults(), ["id"]);
    assert_refused(&ask(&node, &admin, Method::DELETE, "/api/tokens/00000000000000ff").await, 404, "token_not_found");
}

fn jwt(claims: &Value) -> String {
    let key = jsonwebtoken::EncodingKey::from_secret(SECRET.as_bytes()).expect("a secret");
    jsonwebtoken::encode(&jsonwebtoken::Header::default(), claims, &key).expect("a token")
}

#[tokio::test]
async fn json_web_token_works_on_every_route() {
    let settings = Settings { jwt_secret: Some(SECRET.to_owned().into()), ..Settings::default() };
    let (node, admin) = start_with_auth_and(settings).await;
    let exp = jsonwebtoken::get_current_timestamp() + 600;
    let claims = |sub: &str, role: &str| json!({ "exp": exp, "tenant_id": "acme", "sub": sub, "role": role });
    let (one, other) = (jwt(&claims("one", "agent")), jwt(&claims("other", "agent")));
    let refused = post(&node, &one, "/api/services/register", &web("a")).await;
    assert!(refused.body.to_string().contains("rollcall tenant create acme --open"), "{refused:?}");
    crate::auth::create_tenant(&node, &admin, json!({ "name": "acme", "mode": "open" })).await;
    assert_eq!(post(&node, &one, "/api/services/register", &web("a")).await.status, 201);
    assert_refused(&post(&node, &other, "/api/services/a/heartbeat", &json!({})).await, 403, "forbidden");
    // Another token of the same subject is the same principal.
    let again = jwt(&json!({ "exp": exp + 1, "tenant_id": "acme", "sub": "one", "role": "agent" }));
    assert_eq!(post(&node, &again, "/api/services/a/heartbeat", &json!({})).await.status, 200);
    assert_eq!(get(&node, &jwt(&claims("x", "reader")), "/api/services").await.body["total_count"], 1);
    assert_refused(&get(&node, &one, "/api/tokens").await, 403, "forbidden");
    assert_eq!(get(&node, &jwt(&claims("x", "admin")), "/api/tokens").await.body, json!({ "tokens": [] }));
    let all = jwt(&json!({ "exp": exp, "tenant_id": "*", "sub": "o", "role": "operator" }));
    assert_eq!(get(&node, &all, "/metrics").await.status, 200);
    let other_tenant = node.request(Method::GET, "/api/services").header("x-tenant-id", "red").bearer_auth(&one);
    assert_refused(&answer(other_tenant).await, 403, "forbidden");
    assert_eq!(get(&node, &one, "/v1/agents").await.status, 200);

    // A missing or forged signature, the algorithms `none` and HS512, an expired token, and no token at all.
    let good = claims("one", "admin");
    let (head, _) = one.rsplit_once('.').unwrap();
    let (_, payload) =
        jwt(&good).split_once('.').map(|(a, b)| (a.to_owned(), b.rsplit_once('.').unwrap().0.to_owned())).unwrap();
    let none = format!("eyJhbGciOiJub25lIiwidHlwIjoiSldUIn0.{payload}.");
    let key = jsonwebtoken::EncodingKey::from_secret(b"another secret of theirs").expect("a secret");
    let forged = jsonwebtoken::encode(&jsonwebtoken::Header::default(), &good, &key).unwrap();
    let header = jsonwebtoken::Header::new(jsonwebtoken::Algorithm::HS512);
    let key = jsonwebtoken::EncodingKey::from_secret(SECRET.as_bytes()).expect("a secret");
    let hs512 = jsonwebtoken::encode(&header, &good, &key).unwrap();
    let over = jwt(&json!({ "exp": exp - 700, "tenant_id": "acme", "role": "admin" }));
    for token in [format!("{head}."), head.to_owned(), none, forged, hs512, over, "x.y.z".to_owned()] {
        let refused = get(&node, &token, "/api/services").await;
        assert_eq!(refused.status, 401, "{token}");
    }

    // The stream ends a minute after `exp`, because the node allows that much clock difference.
    let short =
        jwt(&json!({ "exp": jsonwebtoken::get_current_timestamp() - 55, "tenant_id": "acme", "role": "reader" }));
    let mut events = node.request(Method::GET, "/api/services/watch").bearer_auth(&short).send().await.unwrap();
    assert_eq!(events.status(), 200);
    while events.chunk().await.unwrap().is_some() {}
    drop(admin);
}

#[tokio::test]
async fn first_token_is_made_once_and_can_be_reset() {
    let dir = tempfile::tempdir().unwrap();
    let settings = || Settings { auth: Some(true), ..Node::founder() };
    let mut node = Node::serve(dir.path(), settings()).await;
    let first = node.admin_token().await;
    node.stop().await.unwrap();
    let node = Node::serve(dir.path(), settings()).await;
    let listed = get(&node, &first, "/api/tokens").await;
    assert_eq!(listed.body["tokens"].as_array().unwrap().len(), 1, "the restart made no second token");

    std::fs::write(dir.path().join(RESET_REQUEST), "").unwrap();
    node.until("the node handles the request", async || !dir.path().join(RESET_REQUEST).exists()).await;
    let path = dir.path().join(ADMIN_TOKEN);
    let second = std::fs::read_to_string(&path).unwrap();
    let mode = std::os::unix::fs::PermissionsExt::mode(&std::fs::metadata(&path).unwrap().permissions());
    assert_eq!(mode & 0o777, 0o600);
    assert_refused(&get(&node, &first, "/api/tokens").await, 401, "token_revoked");
    let listed = get(&node, &second, "/api/tokens").await;
    assert_eq!(listed.body["tokens"].as_array().unwrap().len(), 2);
    node.until("the list shows the last use", async || {
        let listed = get(&node, &second, "/api/tokens").await;
        listed.body["tokens"].as_array().unwrap().iter().any(|token| token["last_used_at"].is_string())
    })
    .await;
}

#[tokio::test]
async fn token_made_without_auth_works_with_auth() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::serve(dir.path(), Node::founder()).await;
    let made = node.post("/api/tokens", &json!({ "role": "admin", "tenant": "*" })).await;
    assert_eq!((made.status, &made.body["created_by"]), (201, &Value::Null));
    let admin = made.body["token"].as_str().unwrap().to_owned();
    // A private instance that was registered without a token is hidden from all agents afterwards.
    let (shared, mut hidden) = (web("a"), web("hidden"));
    hidden["visibility"] = json!("private");
    for service in [shared.clone(), hidden] {
        assert_eq!(node.register(service).await.status, 201);
    }
    node.stop().await.unwrap();
    let node = Node::serve(dir.path(), Settings { auth: Some(true), ..Settings::default() }).await;
    assert_refused(&node.get("/api/services").await, 401, "token_missing");
    assert_eq!(get(&node, &admin, "/api/services").await.body["total_count"], 2);
    // An instance without an owner belongs to the agent that registers it next.
    let agent = async || make_token(&node, &admin, json!({ "role": "agent", "tenant": "default" })).await;
    let (one, other) = (agent().await, agent().await);
    assert_eq!(post(&node, &other, "/api/services/a/heartbeat", &json!({})).await.status, 200);
    assert_refused(&post(&node, &other, "/api/services/hidden/heartbeat", &json!({})).await, 404, "lease_not_found");
    assert_eq!(post(&node, &one, "/api/services/register", &shared).await.status, 200);
    assert_refused(&post(&node, &other, "/api/services/a/heartbeat", &json!({})).await, 403, "forbidden");
}
