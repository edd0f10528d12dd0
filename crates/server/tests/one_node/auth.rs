//! Access rights on a node that requires tokens.

use reqwest::{Method, RequestBuilder};
use rollcall_registry::TenantId;
use rollcall_server::Settings;
use serde_json::{Value, json};

use crate::node::{Answer, Node, answer};
use crate::openapi;

/// Returns a node that requires tokens, and the first administrator's token.
pub(crate) async fn start_with_auth() -> (Node, String) {
    start_with_auth_and(Settings::default()).await
}

pub(crate) async fn start_with_auth_and(settings: Settings) -> (Node, String) {
    let mut node = Node::start_with(Settings { auth: Some(true), ..settings.over(Node::founder()) }).await;
    let admin = node.admin_token().await;
    (node, admin)
}

pub(crate) async fn ask(node: &Node, token: &str, method: Method, path: &str) -> Answer {
    answer(node.request(method, path).bearer_auth(token)).await
}

pub(crate) async fn get(node: &Node, token: &str, path: &str) -> Answer {
    ask(node, token, Method::GET, path).await
}

pub(crate) async fn post(node: &Node, token: &str, path: &str, body: &Value) -> Answer {
    answer(node.request(Method::POST, path).bearer_auth(token).json(body)).await
}

pub(crate) async fn create_tenant(node: &Node, admin: &str, tenant: Value) {
    let created = post(node, admin, "/api/tenants", &tenant).await;
    assert_eq!(created.status, 200, "{created:?}");
}

/// Makes a token with these properties, and its tenant. An agent whose services they do not name gets all.
pub(crate) async fn make_token(node: &Node, admin: &str, mut properties: Value) -> String {
    if let Some(name) = properties["tenant"].as_str().filter(|name| !["*", "default"].contains(name)) {
        create_tenant(node, admin, json!({ "name": name })).await;
    }
    if properties["role"] == "agent" && properties["services"].is_null() && properties["exact_services"].is_null() {
        properties["services"] = json!(["*"]);
    }
    let made = post(node, admin, "/api/tokens", &properties).await;
    assert_eq!(made.status, 201, "{made:?}");
    assert_eq!(made.header("cache-control"), "no-store");
    made.body["token"].as_str().expect("a token").to_owned()
}

pub(crate) fn id_of(token: &str) -> &str {
    token.split('-').nth(1).expect("prefix, id and secret")
}

pub(crate) fn web(id: &str) -> Value {
    json!({ "id": id, "name": "web", "url": format!("http://{id}"), "ttl_ms": 60_000 })
}

#[track_caller]
pub(crate) fn assert_refused(answer: &Answer, status: u16, code: &str) {
    assert_eq!((answer.status, answer.code()), (status, code), "{answer:?}");
}

/// Every operation in the API document, with values for its path parameters.
pub(crate) fn operations() -> Vec<(Method, String)> {
    let mut operations = Vec::new();
    for (path, item) in openapi::document()["paths"].as_object().expect("paths") {
        let path = path.replace("{id}", "0000000000000001").replace("{version}", "1");
        let path = path.replace("{tenant}", "default").replace("{file}", "style.css");
        for method in item.as_object().expect("operations").keys() {
            let method = Method::from_bytes(method.to_uppercase().as_bytes()).expect("a method");
            operations.push((method, path.clone()));
        }
    }
    operations
}

const OPEN: &[&str] = &[
    "/",
    "/docs",
    "/pages/style.css",
    "/docs/pages/style.css",
    "/healthz",
    "/ns/default/healthz",
    "/health",
    "/livez",
    "/readyz",
    "/ns/default/readyz",
    "/openapi.json",
    "/.well-known/ard.json",
    "/ns/default/.well-known/ard.json",
    "/.well-known/ai-catalog.json",
    "/ns/default/.well-known/ai-catalog.json",
    "/v1/status/leader",
    "/v1/status/peers",
    "/v1/catalog/datacenters",
    "/ns/default/v1/status/leader",
    "/ns/default/v1/status/peers",
    "/ns/default/v1/catalog/datacenters",
];

#[tokio::test]
async fn only_probes_and_pages_need_no_token() {
    let (node, _) = start_with_auth().await;
    let mut closed = 0;
    for (method, path) in operations() {
        let missing = answer(node.request(method.clone(), &path)).await;
        if path.starts_with("/klp/") {
            // Messages of other clusters need no token, but this node knows no other cluster.
            assert_eq!(missing.code(), "unknown_peer", "{method} {path}");
            continue;
        }
        if OPEN.contains(&path.as_str()) {
            assert_eq!(missing.status, 200, "{method} {path}");
            continue;
        }
        closed += 1;
        if ["/v1/agent/", "/v1/catalog/", "/v1/health/"].iter().any(|consul| path.contains(consul)) {
            // Clients of this protocol would misunderstand 401.
            assert_eq!(missing.status, 403, "{method} {path}");
            continue;
        }
        assert_eq!(missing.status, 401, "{method} {path}");
        assert_eq!(missing.header("www-authenticate"), "Bearer realm=\"rollcall\"", "{method} {path}");
        let wrong = ask(&node, "rctoken-0000000000000001-00", method.clone(), &path).await;
        assert_eq!(wrong.status, 401, "{method} {path}");
        assert_eq!(wrong.header("www-authenticate"), "Bearer realm=\"rollcall\", error=\"invalid_token\"");
    }
    assert!(closed > 30, "only {closed} operations need a token");
    assert_refused(&node.get("/api/services").await, 401, "token_missing");
    assert_refused(&node.get("/nowhere").await, 401, "token_missing");
    // Other protocols have their own error formats.
    assert_eq!(node.get("/v1/agents").await.body, json!({ "detail": "Missing bearer token" }));
    let agents = node.request(Method::GET, "/agents").header("x-protolink-request-id", "r7");
    assert_eq!(answer(agents).await.header("x-protolink-request-id"), "r7");
    for credentials in ["Basic eDp5", "Bearer", "Bearer ", "ApiKey x"] {
        let request = node.request(Method::GET, "/api/services").header("authorization", credentials);
        assert_refused(&answer(request).await, 401, "token_missing");
    }
    let twice = node.request(Method::GET, "/api/services").bearer_auth("a").bearer_auth("b");
    assert_refused(&answer(twice).await, 401, "token_missing");
}

#[tokio::test]
async fn token_with_one_wrong_digit_is_invalid() {
    let (node, admin) = start_with_auth().await;
    assert_eq!(get(&node, &admin, "/api/tokens").await.status, 200);
    let last = if admin.ends_with('0') { "1" } else { "0" };
    let nearly = format!("{}{last}", &admin[..admin.len() - 1]);
    assert_refused(&get(&node, &nearly, "/api/tokens").await, 401, "token_invalid");
    assert_refused(&get(&node, &admin.replace("rctoken", "rcjoin"), "/api/tokens").await, 401, "token_invalid");
    let shown = get(&node, &admin, "/api/tokens").await;
    let secret = admin.rsplit('-').next().unwrap();
    assert!(!shown.body.to_string().contains(secret), "the list has no secrets");
    assert_eq!(shown.body["tokens"][0]["role"], "admin");
    assert_eq!(shown.body["tokens"][0]["tenant"], "*");
}

#[tokio::test]
async fn role_limits_what_a_token_may_do() {
    let (node, admin) = start_with_auth().await;
    let of =
        async |role: &str, tenant: &str| make_token(&node, &admin, json!({ "role": role, "tenant": tenant })).await;
    let (reader, agent) = (of("reader", "acme").await, of("agent", "acme").await);
    let (operator, operators) = (of("operator", "acme").await, of("operator", "*").await);

    assert_refused(&post(&node, &reader, "/api/services/register", &web("a")).await, 403, "forbidden");
    assert_eq!(post(&node, &agent, "/api/services/register", &web("a")).await.status, 201);
    assert_eq!(get(&node, &reader, "/api/services").await.body["total_count"], 1);
    assert_eq!(get(&node, &reader, "/api/cluster/status").await.status, 200);
    let digest = get(&node, &reader, "/api/cluster/digest").await;
    assert_refused(&digest, 403, "forbidden");
    assert_eq!(
        digest.body["detail"],
        "this needs the role `reader` over all tenants with the verb `read`; the token has `reader` for tenant `acme`"
    );
    assert_refused(&post(&node, &agent, "/api/cluster/leader", &json!({})).await, 403, "forbidden");
    assert_refused(&post(&node, &operator, "/api/cluster/leader", &json!({})).await, 403, "forbidden");
    assert_ne!(post(&node, &operators, "/api/cluster/leader", &json!({})).await.status, 403);
    assert_refused(&get(&node, &operators, "/api/tokens").await, 403, "forbidden");
    assert_refused(&get(&node, &operators, "/api/cluster/backup").await, 403, "forbidden");
    assert_eq!(get(&node, &admin, "/api/cluster/backup").await.status, 200);
    assert_refused(&get(&node, &operator, "/metrics").await, 403, "forbidden");
    assert_eq!(get(&node, &operators, "/metrics").await.status, 200);
    // An operator may change what others registered.
    let heartbeat = post(&node, &operator, "/api/services/a/heartbeat", &json!({ "status": "maintenance" })).await;
    assert_eq!(heartbeat.status, 200, "{heartbeat:?}");
    assert_eq!(ask(&node, &operator, Method::DELETE, "/api/services/a").await.status, 200);
}

#[tokio::test]
async fn p10_a_token_is_for_its_own_tenant() {
    let (node, admin) = start_with_auth().await;
    let agent = async |tenant: &str| make_token(&node, &admin, json!({ "role": "agent", "tenant": tenant })).await;
    let (red, blue) = (agent("red").await, agent("blue").await);
    let mut leases = Vec::new();
    for id in ["a", "b", "c"] {
        let registered = post(&node, &red, "/api/services/register", &web(id)).await;
        leases.push(registered.body["lease"]["id"].as_u64().unwrap());
    }
    // A client that names another tenant is refused before any lookup.
    for (method, path) in [
        (Method::GET, "/api/services"),
        (Method::GET, "/api/services/a"),
        (Method::GET, "/api/services/watch"),
        (Method::DELETE, "/api/services/a"),
        (Method::GET, "/agents"),
        (Method::GET, "/ns/red/agents"),
        (Method::GET, "/v1/agents"),
        (Method::GET, "/status"),
    ] {
        let named = |request: RequestBuilder| match path.starts_with("/ns/") {
            true => request,
            false => request.header("x-tenant-id", "red"),
        };
        let answered = answer(named(node.request(method.clone(), path)).bearer_auth(&blue)).await;
        assert_eq!(answered.status, 403, "{method} {path}: {answered:?}");
    }
    assert_eq!(get(&node, &blue, "/ns/blue/agents").await.status, 200);
    // A client that names no tenant gets that of its token.
    let found = get(&node, &blue, "/api/services").await;
    assert_eq!((found.body["total_count"].as_u64(), &found.body["services"]), (Some(0), &json!([])));
    assert_refused(&get(&node, &blue, "/api/services/a").await, 404, "not_found");
    assert_refused(&ask(&node, &blue, Method::DELETE, "/api/services/a").await, 404, "not_found");
    assert_refused(&post(&node, &blue, "/api/services/a/heartbeat", &json!({})).await, 404, "lease_not_found");
    let renewed = post(&node, &blue, "/api/heartbeats", &json!({ "leases": leases })).await;
    assert_eq!(renewed.body, json!({ "renewed": 0, "not_found": leases, "superseded": [] }));
    assert_eq!(get(&node, &blue, "/agents").await.body, json!([]));
    assert_eq!(get(&node, &blue, "/v1/agents").await.body["count"], 0);
    // Cursors and resume points of one tenant do not work for another.
    let page = get(&node, &red, "/api/services?limit=1").await;
    let cursor = page.body["next_cursor"].as_str().expect("more than a page");
    assert_eq!(get(&node, &red, &format!("/api/services?limit=1&cursor={cursor}")).await.status, 200);
    assert_refused(&get(&node, &blue, &format!("/api/services?limit=1&cursor={cursor}")).await, 400, "bad_cursor");
    let poll = get(&node, &blue, "/api/services?after_revision=0&wait_ms=1").await;
    assert_eq!(poll.body["total_count"], 0);
    // A token for all tenants selects one by header. Otherwise it gets `default`.
    assert_eq!(get(&node, &admin, "/api/services").await.body["total_count"], 0);
    let meant = node.request(Method::GET, "/api/services").header("x-tenant-id", "red").bearer_auth(&admin);
    assert_eq!(answer(meant).await.body["total_count"], 3);
}

#[tokio::test]
async fn administrator_of_all_tenants_manages_tokens_without_the_default_tenant() {
    let tenants = Some(vec![TenantId::parse("staging").unwrap()]);
    let (node, admin) = start_with_auth_and(Settings { tenants, ..Settings::default() }).await;
    let agent = make_token(&node, &admin, json!({ "role": "agent", "tenant": "staging" })).await;
    assert_eq!(post(&node, &agent, "/api/services/register", &web("web-1")).await.status, 201);
    assert_eq!(get(&node, &admin, "/api/tokens").await.status, 200);
    assert_eq!(ask(&node, &admin, Method::DELETE, &format!("/api/tokens/{}", id_of(&agent))).await.status, 200);

    assert_refused(&get(&node, &admin, "/api/services").await, 403, "unknown_tenant");
    for (path, body) in
        [("/api/tokens", json!({ "role": "admin", "tenant": "other" })), ("/api/tenants", json!({ "name": "other" }))]
    {
        assert_refused(&post(&node, &admin, path, &body).await, 403, "unknown_tenant");
    }
}

#[tokio::test]
async fn agent_changes_only_its_own_registrations() {
    let (node, admin) = start_with_auth().await;
    let agent = async || make_token(&node, &admin, json!({ "role": "agent", "tenant": "acme" })).await;
    let (one, other) = (agent().await, agent().await);
    let registered = post(&node, &one, "/api/services/register", &web("a")).await;
    let lease = registered.body["lease"]["id"].as_u64().unwrap();
    assert!(!registered.body.to_string().contains(id_of(&one)), "the response hides the token that registered it");
    let taken = json!({ "id": "a", "name": "web", "url": "http://elsewhere" });
    assert_refused(&post(&node, &other, "/api/services/register", &taken).await, 403, "forbidden");
    assert_refused(&post(&node, &other, "/api/services/register", &web("a")).await, 403, "forbidden");
    assert_refused(&post(&node, &other, "/api/services/a/heartbeat", &json!({})).await, 403, "forbidden");
    assert_refused(
        &post(&node, &other, "/api/services/a/heartbeat", &json!({ "status": "error" })).await,
        403,
        "forbidden",
    );
    assert_refused(&ask(&node, &other, Method::DELETE, "/api/services/a").await, 403, "forbidden");
    let renewed = post(&node, &other, "/api/heartbeats", &json!({ "leases": [lease] })).await;
    assert_eq!(renewed.body, json!({ "renewed": 0, "not_found": [lease], "superseded": [] }));
    let own = post(&node, &other, "/api/services/register", &web("b")).await.body["lease"]["id"].as_u64().unwrap();
    let renewed = post(&node, &other, "/api/heartbeats", &json!({ "leases": [lease, own] })).await;
    assert_eq!(renewed.body, json!({ "renewed": 1, "not_found": [lease], "superseded": [] }));

    let renewed = post(&node, &one, "/api/heartbeats", &json!({ "leases": [lease] })).await;
    assert_eq!(renewed.body["renewed"], 1);
    // The agent still owns its registrations after the token got a new secret.
    let rotated = post(&node, &admin, &format!("/api/tokens/{}/rotate", id_of(&one)), &json!({})).await;
    let again = rotated.body["token"].as_str().unwrap();
    assert_eq!(id_of(again), id_of(&one));
    assert_refused(&post(&node, &one, "/api/services/a/heartbeat", &json!({})).await, 401, "token_expired");
    assert_eq!(post(&node, again, "/api/services/a/heartbeat", &json!({})).await.status, 200);
    assert_eq!(post(&node, again, "/api/services/register", &taken).await.status, 200);
    assert_eq!(ask(&node, again, Method::DELETE, "/api/services/a").await.status, 200);
}

#[tokio::test]
async fn protolink_and_soorma_agents_own_their_registrations() {
    let (node, admin) = start_with_auth().await;
    let agent = async || make_token(&node, &admin, json!({ "role": "agent", "tenant": "acme" })).await;
    let (one, other) = (agent().await, agent().await);
    let card = json!({ "name": "w", "description": "d", "url": "http://w" });
    let url = json!({ "agent_url": "http://w" });
    assert_eq!(post(&node, &one, "/agents", &card).await.status, 200);
    assert_eq!(post(&node, &other, "/agents", &card).await.status, 403);
    assert_eq!(post(&node, &other, "/agents/heartbeat", &url).await.status, 403);
    assert_eq!(post(&node, &one, "/agents/heartbeat", &url).await.body["status"], "agent heartbeat recorded");
    let soorma = json!({ "agent": { "agentId": "s", "name": "s", "description": "d", "capabilities": [] } });
    assert_eq!(post(&node, &one, "/v1/agents", &soorma).await.status, 200);
    let refused = post(&node, &other, "/v1/agents", &soorma).await;
    assert_eq!(refused.status, 403);
    assert!(refused.body["detail"].as_str().unwrap().contains("another client registered"), "{refused:?}");
    assert_eq!(ask(&node, &other, Method::PUT, "/v1/agents/s/heartbeat").await.status, 403);
    assert_eq!(ask(&node, &other, Method::DELETE, "/v1/agents/s").await.status, 403);
    assert_eq!(ask(&node, &one, Method::DELETE, "/v1/agents/s").await.status, 204);
}

#[tokio::test]
async fn token_scope_limits_services_and_verbs() {
    let (node, admin) = start_with_auth().await;
    let scoped =
        json!({ "role": "agent", "tenant": "acme", "services": ["web*", "db-"], "verbs": ["register", "read"] });
    let scoped = make_token(&node, &admin, scoped).await;
    let agent = make_token(&node, &admin, json!({ "role": "agent", "tenant": "acme" })).await;
    assert_eq!(post(&node, &agent, "/api/services/register", &web("a")).await.status, 201);
    // A scope of services includes instances that others registered.
    let moved = json!({ "id": "a", "name": "web", "url": "http://moved" });
    assert_eq!(post(&node, &scoped, "/api/services/register", &moved).await.status, 200);
    let mail = json!({ "id": "m", "name": "mail", "url": "http://m" });
    let outside = post(&node, &scoped, "/api/services/register", &mail).await;
    assert_refused(&outside, 403, "forbidden");
    assert_eq!(
        outside.body["detail"],
        "the token's scope allows the services web*, db-*, and `mail` is not one of them"
    );
    assert_eq!(post(&node, &agent, "/api/services/register", &mail).await.status, 201);
    let renamed = json!({ "id": "m", "name": "web", "url": "http://m" });
    assert_refused(&post(&node, &scoped, "/api/services/register", &renamed).await, 403, "forbidden");
    // A scope of verbs excludes all others.
    assert_eq!(get(&node, &scoped, "/api/services").await.status, 200);
    assert_refused(&get(&node, &scoped, "/api/services/watch").await, 403, "forbidden");
    assert_refused(&post(&node, &scoped, "/api/services/a/heartbeat", &json!({})).await, 403, "forbidden");
    assert_refused(&ask(&node, &scoped, Method::DELETE, "/api/services/a").await, 403, "forbidden");
}

#[tokio::test]
async fn operator_token_directs_its_own_tenant() {
    let (node, admin) = start_with_auth().await;
    let agent = make_token(&node, &admin, json!({ "role": "agent", "tenant": "acme" })).await;
    let operator = make_token(&node, &admin, json!({ "role": "operator", "tenant": "acme" })).await;
    let scoped =
        make_token(&node, &admin, json!({ "role": "operator", "tenant": "acme", "services": ["web"] })).await;
    let put = async |token: &str, path: &str, body: Value| {
        answer(node.request(Method::PUT, path).bearer_auth(token).json(&body)).await
    };
    let mail = json!({ "id": "m", "name": "mail", "url": "http://m" });
    assert_eq!(post(&node, &agent, "/api/services/register", &web("a")).await.status, 201);
    assert_eq!(post(&node, &agent, "/api/services/register", &mail).await.status, 201);
    let weights = json!({ "weights": { "trust": 1 } });
    for (path, body) in [
        ("/api/services/a/maintenance", json!({})),
        ("/api/services/a/drain", json!({})),
        ("/api/trust/us", json!({ "trust": 9 })),
        ("/api/ranking", weights.clone()),
    ] {
        assert_refused(&put(&agent, path, body.clone()).await, 403, "forbidden");
        assert_refused(&ask(&node, &agent, Method::DELETE, path).await, 403, "forbidden");
        assert_eq!(put(&operator, path, body).await.status, 200, "{path}");
        assert_eq!(ask(&node, &operator, Method::DELETE, path).await.status, 200, "{path}");
    }
    for path in ["/api/orders", "/api/trust", "/api/ranking", "/api/services/pick"] {
        assert_eq!(get(&node, &agent, path).await.status, 200, "{path}");
    }
    // A token with a service scope may direct only those services, and may change no tenant setting.
    assert_eq!(put(&scoped, "/api/services/a/maintenance", json!({})).await.status, 200);
    assert_refused(&put(&scoped, "/api/services/m/maintenance", json!({})).await, 403, "forbidden");
    assert_refused(&put(&scoped, "/api/services/nobody/drain", json!({})).await, 403, "forbidden");
    assert_refused(&put(&scoped, "/api/trust/us", json!({ "trust": 9 })).await, 403, "forbidden");
    assert_refused(&put(&scoped, "/api/ranking", weights).await, 403, "forbidden");
}

#[tokio::test]
async fn metrics_open_needs_no_token() {
    let (node, _) = start_with_auth_and(Settings { metrics_open: Some(true), ..Settings::default() }).await;
    assert_eq!(node.get("/metrics").await.status, 200);
    assert_eq!(node.get("/api/services").await.status, 401);
}
